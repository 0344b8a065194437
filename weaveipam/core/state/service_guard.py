"""
Keeps other clients out of the Service pools, so that the controller can assign a down daemon's addresses.

On Kubernetes, a daemon rejects a request for a Service pool unless it comes from the Service controller, or
the pool is *open*. A pool is opened after the ledger in the API server has marked it as shared. The state is
only in memory, because a daemon that has forgotten it just asks the API server again.
"""

from __future__ import annotations

from collections.abc import Iterable

from ring.address import union
from weaveipam.core.protocol.decisions import RingRanges
from weaveipam.core.protocol.requests.pledges import Pledge
from weaveipam.core.protocol.values import DEFAULT_NETWORK, MANAGED_BY_SERVICES, Pool, RingId, by_ring
from weaveipam.core.state.allocation_table import AllocationTable
from weaveipam.core.state.pools import Pools


class ServiceGuard:
    """Decides which Service pools other clients may use, and states that in the daemon's pledge."""

    def __init__(self, allocations: AllocationTable, *, is_enabled: bool) -> None:
        self._allocations = allocations
        self._is_enabled = is_enabled
        self._shared: set[str] = set()
        """The Service pools that other clients use or have requested. Every later pledge excludes them."""
        self._open: set[str] = set()
        """The part of `_shared` from which other clients may allocate."""

    def restore(self, pools: Pools) -> None:
        """
        Opens the pools in which the stored allocations include other clients' addresses.

        A restarted daemon can then serve those clients while the API server is down. An allocation that
        arrives later proves nothing, because it may be inherited from a member that never marked its pool.
        """
        self.open(self.pledge(pools, 0).shared)

    def admit(self, pool: str) -> bool:
        """Notes that another client requests a Service pool, and returns whether it may allocate from it."""
        if not self._is_enabled:
            return True
        self._shared.add(pool)
        return pool in self._open

    def is_exclusive(self, pool: Pool) -> bool:
        """
        Returns whether only Services use a pool, as far as this daemon knows.

        The controller then assigns the pool's addresses even while their owner is down.
        """
        is_guarded = self._is_enabled and pool.holds_services and pool.network == DEFAULT_NETWORK
        return is_guarded and pool.name not in self._shared

    def open(self, pools: Iterable[str]) -> None:
        """Lets other clients allocate from these pools, unless a pledge may have promised them meanwhile."""
        self._open |= self._shared.intersection(pools)

    def pledge(self, pools: Pools, number: int) -> Pledge:
        """Returns the daemon's pledge for `pools`, which are those after the decision `number`."""
        guarded = [pools[name] for name in sorted(pools.for_services)] if self._is_enabled else []
        unshared = (pool for pool in guarded if pool.name not in self._shared)
        self._shared.update([pool.name for pool in unshared if self._has_other_clients(pool)])
        ranges = by_ring(
            (RingId(pool.network, part.family), part.range) for pool in guarded for part in pool.ranges
        )
        return Pledge(
            number,
            tuple(RingRanges(ring, union(ranges[ring])) for ring in sorted(ranges)),
            tuple(pool.name for pool in guarded if pool.name in self._shared),
        )

    def _has_other_clients(self, pool: Pool) -> bool:
        if pool.name not in self._allocations.non_service:
            return False  # the usual case, which must not cost time for each Service
        return any(
            MANAGED_BY_SERVICES not in allocation.labels
            and any(address.pool == pool.name for address in allocation.addresses)
            for part in pool.ranges
            for allocation in self._allocations.within(RingId(pool.network, part.family), part.range)
        )
