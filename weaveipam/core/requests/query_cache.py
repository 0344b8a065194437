"""
Caches the queries that `resolve` derives from requests, for as long as the pools do not change.

Most requests resolve to the same queries, such as those of all pods in a network. Without the cache, each
request would have to examine every pool.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Mapping
from typing import TypeVar

from weaveipam.core.access import VerdictKeys
from weaveipam.core.protocol.requests.allocation import NOBODY, PoolChoice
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
    has_names, verdicts = cached(pools, ("client", network), lambda: _client_inputs(pools, network))
    anonymous = request._replace(name=request.name if has_names else "", subject=NOBODY)
    return anonymous, verdicts.key_of(request.subject, node_labels)


def _client_inputs(pools: Pools, network: str) -> tuple[bool, VerdictKeys]:
    """Returns whether a network's pools have preallocations, and the keys for their rules of access."""
    dependent = [pools[name] for name in pools.client_dependent if pools.serves(network, name)]
    return any(pool.preallocations for pool in dependent), VerdictKeys(dependent)
