"""
Caches the queries of similar requests for each set of pools.

Most requests are similar, such as those of all pods of a network. Without the cache, each would look at every
pool.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Mapping
from typing import TypeVar

from weaveipam.core.protocol.requests.allocation import NOBODY, PoolChoice, Subject
from weaveipam.core.protocol.selectors import parse_selector
from weaveipam.core.requests.pool_choice import NAMESPACE_LABEL, POD_NAME_LABEL, POD_NAMESPACE_LABEL
from weaveipam.core.state.pools import Pools

CACHED_MAX = 1024
"""Entries for one set of pools. One more clears the cache."""

_T = TypeVar("_T")


def cached(pools: Pools, key: Hashable, compute: Callable[[], _T]) -> _T:
    """The result of a function that depends only on the pools and the key. It must not be None."""
    known: _T | None = pools.cache.get(key)
    if known is None:
        known = compute()
        if len(pools.cache) >= CACHED_MAX:
            pools.cache.clear()
        pools.cache[key] = known
    return known


def cache_key(request: PoolChoice, pools: Pools, node_labels: Mapping[str, str] | None) -> Hashable:
    """Equal for requests that have the same queries. Most names and labels do not matter."""
    network = request.network
    has_names = cached(pools, ("preallocations", network), lambda: _has_preallocations(pools, network))
    labels = cached(pools, ("labels", network), lambda: _labels(pools, network))
    node = None if node_labels is None else frozenset(node_labels.items())
    subject = bool(request.subject.name), _label_values(request.subject, labels)
    return request._replace(name=request.name if has_names else "", subject=NOBODY), subject, node


def _selective(pools: Pools, network: str) -> list[str]:
    return [name for name in pools.selective if pools.serves(network, name)]


def _has_preallocations(pools: Pools, network: str) -> bool:
    return any(pools[name].preallocations for name in _selective(pools, network))


def _labels(pools: Pools, network: str) -> frozenset[str]:
    """The labels of namespaces and pods in the selectors of a network's pools."""
    found: set[str] = set()
    for name in _selective(pools, network):
        for text in (pools[name].namespace_selector, pools[name].pod_selector):
            try:
                found.update(requirement.key for requirement in parse_selector(text).requirements if text)
            except ValueError:  # a later release's grammar: such a pool selects no pod
                continue
    return frozenset(found)


def _label_values(subject: Subject, labels: frozenset[str]) -> Hashable:
    """The values of some labels in a request."""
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
