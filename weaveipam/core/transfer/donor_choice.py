"""
Chooses the members that a daemon asks for addresses, and their order.

The ring says who owns addresses that match, and membership who can be reached. Of these, members that report
many free addresses mostly come first. The order is random, so that daemons do not all ask the same member.
"""

from __future__ import annotations

from collections.abc import Collection
from random import Random

from ring.address import Range
from ring.ring import Peer, Ring
from weaveipam.core.protocol.messages.transfer import Need
from weaveipam.core.protocol.values import RingId
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.membership_view import MembershipView, reachable
from weaveipam.core.transfer.space_query import Search, SpaceQuery


class DonorChoice:
    """Chooses the members that this daemon asks for addresses."""

    def __init__(self, membership: MembershipView, rng: Random, local: LocalState) -> None:
        self._membership = membership
        self._rng = rng
        self._local = local
        self._owners_in: dict[RingId, tuple[Ring, frozenset[Peer]]] = {}
        """The owners in each ring, with the version of the ring that they were read from."""

    def donors(self, search: Search) -> list[Peer]:
        """
        The reachable members that own matching addresses, in the order in which to ask them.

        A refill only asks members that report more free addresses than they need themselves, and a search for
        a whole block those that could have one.
        """
        query = search.query
        owners = self._owners(query)
        free = {
            neighbour.peer: self._free_at(neighbour.peer, query)
            for neighbour in self._membership.alive()
            if neighbour.peer in owners
        }
        if search.need is Need.REFILL and query.is_refill:
            free = {peer: count for peer, count in free.items() if count > self._local.settings.watermark_min}
        least = self.size(search)
        if least > query.size:
            free = {peer: count for peer, count in free.items() if count >= least}
        # The other owners of the ring come last. They may have got addresses of the pool a moment ago.
        in_pool = () if all(free.values()) else self._owners_in_pool(query)
        drawn = [
            (count > 0 or peer in in_pool, (1 + count) * self._rng.random(), peer)
            for peer, count in free.items()
        ]
        return [peer for _, _, peer in sorted(drawn, reverse=True)]

    def size(self, search: Search) -> int:
        """How many addresses to ask for: in a pool with `block_size`, first a whole block."""
        size, block = search.query.size, self._local.pools.spaces[search.query.pool_slice].block
        return size if search.in_parts or search.query.within else max(size, block)

    def donors_below(self, query: SpaceQuery, bound: float) -> list[Peer]:
        """The reachable members that own matching addresses below `bound`, by their lowest address."""
        pool_space = self._local.pools.spaces[query.pool_slice]
        ring = self._local.rings[query.pool_slice.ring]
        owners: dict[Peer, None] = {}
        for addresses in sorted(query.within) or pool_space.assignable:
            if addresses.start >= bound:
                break
            for run in ring.within(addresses):
                if run.start >= bound:
                    break
                if run.owner != self._local.me:
                    owners[run.owner] = None
        alive = {neighbour.peer for neighbour in self._membership.alive()} if owners else ()
        return [owner for owner in owners if owner in alive]

    def reachable(self) -> frozenset[Peer]:
        """The members that seem to be reachable, and this daemon."""
        return reachable(self._local.me, self._membership)

    def _free_at(self, peer: Peer, query: SpaceQuery) -> int:
        """Roughly how many addresses of the pool a member has free, as it last reported."""
        pool_slice = query.pool_slice
        return sum(
            (1 << hint.bucket) >> 1
            for hint in self._membership.hints_of(peer)
            if (hint.pool, hint.family) == (pool_slice.pool, pool_slice.ring.family)
        )

    def _owners_in_pool(self, query: SpaceQuery) -> Collection[Peer]:
        """The owners between the first and the last address of the pool of a query."""
        ranges = self._local.pools.spaces[query.pool_slice].assignable
        ring = self._local.rings[query.pool_slice.ring]
        return {run.owner for run in ring.within(Range(ranges[0].start, ranges[-1].stop))} if ranges else ()

    def _owners(self, query: SpaceQuery) -> Collection[Peer]:
        """The owners of the addresses that a query may match."""
        name = query.pool_slice.ring
        ring = self._local.rings[name]
        if query.within:
            return {run.owner for addresses in query.within for run in ring.within(addresses)}
        known, owners = self._owners_in.get(name, (None, frozenset()))
        if known is not ring:
            owners = frozenset(run.owner for run in ring)
            self._owners_in[name] = ring, owners
        return owners
