"""
Decides in which address space a pool object is. Only pools of one space share their addresses.

Each space is a network of the daemons.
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
"""Of a pool object or a namespace: the name of a space. `default` is that of pods and Services."""

Separation: TypeAlias = Literal["shared", "namespace", "pool"]
"""For pools without an annotation: one space for all, one for each namespace, or one for each pool."""

_PREFIX = "machines-"
"""Keeps users from naming a network that has another purpose."""
_PLAIN = re.compile(r"[a-z0-9]([a-z0-9-]{0,38}[a-z0-9])?")


def network_of(pool: PoolKey, item: Object | None, namespace: Object | None, separation: Separation) -> str:
    """
    The network of the daemons for the addresses of a pool.

    Args:
        pool: A pool of the whole cluster has no namespace.
        item: Its object, if that exists.
        namespace: The object of its namespace, if that is known.
        separation: The option of the controller.
    """
    if name := annotated(item) or annotated(namespace):
        if name == DEFAULT_NETWORK:
            return DEFAULT_NETWORK
        return _PREFIX + name if _PLAIN.fullmatch(name) else _hashed(name, "annotation", name)
    if separation == "pool":
        return _hashed(f"{pool.namespace}-{pool.name}", *pool)
    if separation == "namespace" and pool.namespace:
        return _hashed(pool.namespace, "namespace", pool.namespace)
    return DEFAULT_NETWORK


def annotated(item: Object | None) -> str:
    """The space that an object names; empty if there is none."""
    annotations: Mapping[str, str] = (item["metadata"].get("annotations") if item else None) or {}
    return annotations.get(ANNOTATION, "")


def _hashed(hint: str, *parts: str) -> str:
    """A valid name that people can recognise. It differs for other parts, and from all plain names."""
    digest = hashlib.sha256("\0".join(parts).encode()).hexdigest()[:12]
    return f"{_PREFIX}{'-'.join(re.findall('[a-z0-9]+', hint.lower()))[:28]}_{digest}"
