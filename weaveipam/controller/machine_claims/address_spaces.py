"""
Determines the address space of a pool object.

Pools in the same address space never assign the same address twice, even if they overlap. Pools in different
spaces are independent. Each address space is a separate network in the daemons.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Mapping
from typing import Literal, TypeAlias

from weaveipam.controller.machine_claims.contract import PoolKey
from weaveipam.core.protocol.values import DEFAULT_NETWORK
from weaveipam.kube.client import Object

ANNOTATION = "weaveipam.io/address-space"
"""
The annotation that selects the address space of a pool object, or of the pools in a namespace.

The value `default` selects the address space of pods and Services.
"""

Separation: TypeAlias = Literal["shared", "namespace", "pool"]
"""How pools without the annotation are separated: one space for all, one per namespace, or one per pool."""

_PREFIX = "machines-"
"""The prefix of the network names, which stops users from selecting a network that has another purpose."""
_PLAIN_NAME = re.compile(r"[a-z0-9]([a-z0-9-]{0,38}[a-z0-9])?")


def network_of(pool: PoolKey, item: Object | None, namespace: Object | None, separation: Separation) -> str:
    """
    Returns the name of the daemons' network in which a pool's addresses are allocated.

    Args:
        pool: The key of the pool. Its namespace is empty if the pool is cluster-scoped.
        item: The pool object, if it exists.
        namespace: The pool's Namespace object, if it is known.
        separation: The controller's setting for pools without the annotation.
    """
    if name := annotated_space_of(item) or annotated_space_of(namespace):
        if name == DEFAULT_NETWORK:
            return DEFAULT_NETWORK
        return _PREFIX + name if _PLAIN_NAME.fullmatch(name) else _hashed_name(name, "annotation", name)
    if separation == "pool":
        return _hashed_name(f"{pool.namespace}-{pool.name}", *pool)
    if separation == "namespace" and pool.namespace:
        return _hashed_name(pool.namespace, "namespace", pool.namespace)
    return DEFAULT_NETWORK


def annotated_space_of(item: Object | None) -> str:
    """Returns the address space in an object's annotation, or an empty string if there is none."""
    annotations: Mapping[str, str] = (item["metadata"].get("annotations") if item else None) or {}
    return annotations.get(ANNOTATION, "")


def _hashed_name(hint: str, *parts: str) -> str:
    """
    Returns a valid network name that people can recognize by `hint`.

    The name is unique for `parts`, and never equals a name that is not hashed.
    """
    digest = hashlib.sha256("\0".join(parts).encode()).hexdigest()[:12]
    return f"{_PREFIX}{'-'.join(re.findall('[a-z0-9]+', hint.lower()))[:28]}_{digest}"
