"""Finds the WeavePools that describe a pool. There should be one for each pool."""

from __future__ import annotations

from weaveipam.controller.pools.spec import pool_name
from weaveipam.kube.client import Object
from weaveipam.kube.informer import Key


class PoolIndex:
    """All objects, by the pools that they describe."""

    def __init__(self) -> None:
        self._ranks: dict[str, dict[Key, tuple[bool, str, str]]] = {}
        """The objects of each pool, with their precedence."""
        self._pools: dict[Key, str] = {}

    def note(self, key: Key, item: Object | None) -> str:
        """
        Notes an object, or that it is gone.

        Returns the pool that it no longer describes; empty if there is none.
        """
        before = self._pools.pop(key, "")
        pool = "" if item is None else pool_name(item)
        if before:
            del self._ranks[before][key]
        if item is not None:
            self._pools[key] = pool
            rank = (pool != key[1], str(item["metadata"]["creationTimestamp"]), key[1])
            self._ranks.setdefault(pool, {})[key] = rank
        return before if before != pool else ""

    def of(self, pool: str) -> list[Key]:
        """The objects of a pool: first the one that counts, which has the pool's name or is the oldest."""
        ranks = self._ranks.get(pool, {})
        return sorted(ranks, key=ranks.__getitem__)
