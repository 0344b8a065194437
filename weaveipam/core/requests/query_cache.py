"""
Caches the queries that `resolve` derives from requests, for as long as the pools do not change.

Most requests resolve to the same queries, such as those of all pods in a network. Without the cache, each
request would have to examine every pool.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Mapping
from typing import TypeVar

from weaveipam.core.access import NAMESPACE_LABEL, POD_NAME_LABEL, POD_NAMESPACE_LABEL
from weaveipam.core.protocol.requests.allocation import NOBODY, PoolChoice, Subject
from weaveipam.core.protocol.selectors import parse_selector
from weaveipam.core.state.pools import Pools

CACHED_MAX = 1024
"""The most entries for one set of pools. Adding another entry clears the cache."""

_T = TypeVar("_T")


def cached(pools: Pools, key: Hashable, compute: Callable[[], _T]) -> _T:
    """Returns the cached result of `compute`, which must depend only on `pools` and `key` and not be None."""
    value: _T | None = pools.cache.get(key)
    if value is None:
        value = compute()
        if len(pools.cache) >= CACHED_MAX:
            pools.cache.clear()
        pools.cache[key] = value
    return value


def cache_key(request: PoolChoice, pools: Pools, node_labels: Mapping[str, str] | None) -> Hashable:
    """Returns a key that only requests with the same queries share. It omits irrelevant names and labels."""
    network = request.network
    has_names = cached(pools, ("preallocations", network), lambda: _has_preallocations(pools, network))
    labels = cached(pools, ("labels", network), lambda: _selector_keys(pools, network))
    node = None if node_labels is None else frozenset(node_labels.items())
    subject = bool(request.subject.name), _label_values(request.subject, labels)
    return request._replace(name=request.name if has_names else "", subject=NOBODY), subject, node


def _selective_pools(pools: Pools, network: str) -> list[str]:
    """Returns a network's pools that have preallocations, or selectors for pods or namespaces."""
    return [name for name in pools.client_dependent if pools.serves(network, name)]


def _has_preallocations(pools: Pools, network: str) -> bool:
    return any(pools[name].preallocations for name in _selective_pools(pools, network))


def _selector_keys(pools: Pools, network: str) -> frozenset[str]:
    """Returns the keys of the namespace and pod labels by which a network's pools select."""
    keys: set[str] = set()
    for name in _selective_pools(pools, network):
        for text in (pools[name].namespace_selector, pools[name].pod_selector):
            try:
                keys.update(requirement.key for requirement in parse_selector(text).requirements if text)
            except ValueError:  # the syntax of a later release, so this pool selects no pod
                continue
    return frozenset(keys)


def _label_values(subject: Subject, labels: frozenset[str]) -> Hashable:
    """Returns the values that a pod and its namespace have for the given labels, as part of a cache key."""
    if not labels:
        return ()
    return (
        tuple(label for label in subject.labels or () if label[0] in labels),
        tuple(label for label in subject.namespace_labels or () if label[0] in labels),
        subject.labels is None,
        subject.namespace_labels is None,
        subject.namespace if labels & {NAMESPACE_LABEL, POD_NAMESPACE_LABEL} else "",
        subject.name if POD_NAME_LABEL in labels else "",
    )
