"""
Indexes WeavePools by the pool that they describe.

Each pool should have one WeavePool, but several objects can refer to the same pool through `spec.name`.
"""

from __future__ import annotations

from weaveipam.controller.pools.spec import pool_name
from weaveipam.kube.client import Object
from weaveipam.kube.informer import Key


class PoolIndex:
    """A mapping from pool names to the keys of their WeavePools."""

    def __init__(self) -> None:
        self._ranks: dict[str, dict[Key, tuple[bool, str, str]]] = {}
        """For each pool, the keys of its WeavePools and their sort keys. The lowest takes precedence."""
        self._pools: dict[Key, str] = {}
        """The name of the pool that each WeavePool describes."""

    def note(self, key: Key, item: Object | None) -> str:
        """
        Adds or updates a WeavePool, or removes it if `item` is None.

        Returns the name of the pool that the object no longer describes, or an empty string.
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
        """
        Returns the keys of a pool's WeavePools, starting with the one that takes precedence.

        That is the object with the same name as the pool, or otherwise the oldest.
        """
        ranks = self._ranks.get(pool, {})
        return sorted(ranks, key=ranks.__getitem__)
