"""
Chooses which members a daemon asks for addresses, and in which order.

The ring shows who owns matching addresses, and the membership view shows who is reachable. Members also
gossip *hints*, which are rough counts of their free addresses. The order is random, so that daemons do not
all ask the same member, but it is weighted towards members that report many free addresses.

A daemon that lacks headroom first asks the members that own the most. It needs no hints for that, which take
minutes to arrive in a large cluster.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection
from heapq import nlargest
from random import Random

from ring.address import Range
from ring.ring import Peer, Ring
from weaveipam.core.protocol.messages.transfer import Need
from weaveipam.core.protocol.values import RingId
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.membership_view import MembershipView, is_present, reachable
from weaveipam.core.transfer.headroom import Headroom
from weaveipam.core.transfer.space_query import Search, SpaceQuery

RICH_DONORS_MAX = 8
"""The most members that one round asks because they own much of the pool."""


class DonorChoice:
    """Chooses the members that this daemon asks for addresses."""

    def __init__(
        self, membership: MembershipView, rng: Random, local: LocalState, headroom: Headroom
    ) -> None:
        self.headroom = headroom
        self._membership = membership
        self._rng = rng
        self._local = local
        self._owners_cache: dict[RingId, tuple[Ring, frozenset[Peer]]] = {}
        """A cache of each ring's owners, together with the `Ring` object from which they were read."""

    def donors(self, search: Search) -> list[Peer]:
        """
        Returns the reachable members that own matching addresses, in the order in which to ask them.

        A refill (a background request that no client is waiting for) asks only members that report more free
        addresses than they need themselves. A search for a whole block asks only members that report enough
        free addresses for one. A refill's `rich` members come first, and may come again for a smaller grant.
        """
        query = search.query
        is_poor = query.matches_any_address and self.headroom.is_lacking(query.pool_slice)
        rich = self._rich_donors(query) if is_poor else []
        if search.need is not Need.REFILL:
            return [*dict.fromkeys((*rich, *self._donors_by_hints(search)))]
        rich *= 2  # each is asked for last-resort addresses only after all have declined
        search.rich = Counter(rich)
        return rich if query.is_for_headroom else [*rich, *self._donors_by_hints(search)]

    def _rich_donors(self, query: SpaceQuery) -> list[Peer]:
        """Returns a few members that may spare headroom. One that has declined needs a promising hint."""
        size = self._local.pools.spaces[query.pool_slice].size
        declined, watermark = self.headroom.declined(query.pool_slice), self._local.settings.watermark
        ranked = [
            (peer not in declined, owned * self._rng.random(), peer)
            for peer, owned in self.headroom.candidates(query.pool_slice).items()
            if is_present(peer, self._membership)
            # A donor needs twice its watermark, and has less than twice the estimate.
            if peer not in declined or self._estimate_free(peer, query) > watermark(owned, size)
        ]
        return [peer for *_, peer in nlargest(RICH_DONORS_MAX, ranked)]

    def _donors_by_hints(self, search: Search) -> list[Peer]:
        query = search.query
        owners = self._owners(query)
        free = {
            member.peer: self._estimate_free(member.peer, query)
            for member in self._membership.alive()
            if member.peer in owners
        }
        if search.need is Need.REFILL and query.matches_any_address:
            free = {peer: count for peer, count in free.items() if count > self._local.settings.watermark_min}
        size = self.size(search)
        if size > query.size:
            free = {peer: count for peer, count in free.items() if count >= size}
        # Members that own addresses only in the ring's other pools come last. They are still asked, because
        # they may have received addresses of this pool a moment ago.
        in_pool = () if all(free.values()) else self._owners_in_pool(query)
        ranked = [
            (count > 0 or peer in in_pool, (1 + count) * self._rng.random(), peer)
            for peer, count in free.items()
        ]
        return [peer for _, _, peer in sorted(ranked, reverse=True)]

    def size(self, search: Search) -> int:
        """Returns how many addresses to request. With `block_size`, a whole block is tried first."""
        size, block = search.query.size, self._local.pools.spaces[search.query.pool_slice].block
        if search.accepts_partial or search.query.within:
            return size
        return max(size, block)

    def donors_below(self, query: SpaceQuery, bound: float) -> list[Peer]:
        """Returns the reachable owners of matching addresses below `bound`, ordered by lowest address."""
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
        alive = {member.peer for member in self._membership.alive()} if owners else ()
        return [owner for owner in owners if owner in alive]

    def reachable(self) -> frozenset[Peer]:
        """Returns this daemon and the members that appear to be reachable."""
        return reachable(self._local.me, self._membership)

    def _estimate_free(self, peer: Peer, query: SpaceQuery) -> int:
        """Estimates a member's free addresses in the query's pool from the member's latest hints."""
        pool_slice = query.pool_slice
        return sum(
            # A hint is logarithmic: the value n stands for at least 2^(n-1) addresses, and 0 for none.
            (1 << hint.bucket) >> 1
            for hint in self._membership.hints_of(peer)
            if (hint.pool, hint.family) == (pool_slice.pool, pool_slice.ring.family)
        )

    def _owners_in_pool(self, query: SpaceQuery) -> Collection[Peer]:
        """Returns the owners between the first and the last address of the query's pool slice."""
        ranges = self._local.pools.spaces[query.pool_slice].assignable
        ring = self._local.rings[query.pool_slice.ring]
        return {run.owner for run in ring.within(Range(ranges[0].start, ranges[-1].stop))} if ranges else ()

    def _owners(self, query: SpaceQuery) -> Collection[Peer]:
        """Returns the owners of the query's ranges, or of the whole ring if the query specifies no ranges."""
        ring_id = query.pool_slice.ring
        ring = self._local.rings[ring_id]
        if query.within:
            return {run.owner for addresses in query.within for run in ring.within(addresses)}
        cached_ring, owners = self._owners_cache.get(ring_id, (None, frozenset()))
        if cached_ring is not ring:
            owners = frozenset(run.owner for run in ring)
            self._owners_cache[ring_id] = ring, owners
        return owners
