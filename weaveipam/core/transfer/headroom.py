"""
Decides whether a daemon has *headroom*: enough addresses to fill its node during a network partition.

A daemon has headroom in a pool if it has `FREE_MIN` free addresses and owns `OWNED_MIN` there, or owns half
of an *even share*, which is the pool's size divided by its members. Otherwise it asks the members that own
more than an even share. Ownership decides, because it changes only by transfers, whereas free addresses
change with every pod.

Daemons do not know each other's labels, and so cannot count the members that a `node_selector` selects. In
such a pool, a daemon asks all owners. Those that are not selected grant all that they have, so those that
decline are the members to count.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Collection, Iterator

from ring.ring import Peer, Run
from weaveipam.core.protocol.values import DEFAULT_NETWORK
from weaveipam.core.state.home_ranges import HomeRanges, only_host, selects_node
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.membership_view import MembershipView
from weaveipam.core.state.pools import PoolSlice

FREE_MIN = 128
"""The free addresses that a daemon gathers, which suffice for the kubelet's default limit of 110 pods."""
OWNED_MIN = 256
"""The addresses that a daemon gathers in all, which suffice for a kubelet with a limit of 250 pods."""
EVEN_SHARE_MIN = 64
"""The smallest even share at which daemons gather headroom. In a tighter pool, addresses follow demand."""
REFUSALS_KEPT_S = 3600.0
"""How long a daemon relies on refusals. The members that sent them may have other labels by then."""


class Headroom:
    """Knows the pools in which this daemon lacks headroom, and the members that may have some to spare."""

    def __init__(self, membership: MembershipView, local: LocalState, home_ranges: HomeRanges) -> None:
        self._membership = membership
        self._local = local
        self._home_ranges = home_ranges
        self.members = 1
        """The number of members at the last `follow_members`, including those that are down."""
        self._declined: dict[tuple[PoolSlice, str], set[Peer]] = {}
        """The members that have declined a request for headroom, by pool slice and its node selector."""
        self._forget_at = math.inf

    def follow_members(self, now: float) -> None:
        """Recounts the members, and queues the pool slices whose even share may have grown for a refill."""
        owners, pools = self._local.rings.owners, self._local.pools
        # Unreachable members still own addresses, whereas new members own none yet.
        before, self.members = self.members, max(1 + self._membership.alive_count, len(owners))
        if self.members < before:
            pools.review_all()
            self._declined = {key: peers & owners.keys() for key, peers in self._declined.items()}
        if self._forget_at <= now:
            pools.to_review.update((pool_slice, None) for pool_slice, _ in self._declined)
            self._declined, self._forget_at = {}, math.inf

    def note_refusal(self, pool_slice: PoolSlice, peer: Peer, now: float) -> None:
        """Records that a member had no headroom to spare."""
        key = pool_slice, self._local.pools[pool_slice.pool].node_selector
        self._declined.setdefault(key, set()).add(peer)
        self._forget_at = min(self._forget_at, now + REFUSALS_KEPT_S)

    def declined(self, pool_slice: PoolSlice) -> Collection[Peer]:
        """Returns the members that recently had no headroom to spare."""
        return self._declined.get((pool_slice, self._local.pools[pool_slice.pool].node_selector), ())

    def is_lacking(self, pool_slice: PoolSlice, without: int = 0) -> bool:
        """Returns whether this daemon lacks headroom, or would lack it `without` so many free addresses."""
        local = self._local
        pool_space = local.pools.spaces[pool_slice]
        free, owned = pool_space.space.free_count - without, pool_space.owned - without
        if free >= local.settings.watermark_max or (free >= FREE_MIN and owned >= OWNED_MIN):
            return False
        share = self.even_share(pool_slice)
        # What other clients have taken out of the boot reserve must be replaced.
        if share < EVEN_SHARE_MIN or 2 * (owned - pool_space.reserve_given_up) >= share:
            return False
        return (
            self.applies_to(pool_slice)
            and (self._has_served(pool_slice) or self.is_default(pool_slice))
            and local.can_allocate(free + 1, pool_slice)
            and not self._home_ranges.of(pool_slice)
        )

    def applies_to(self, pool_slice: PoolSlice) -> bool:
        """Returns whether a slice belongs to an ordinary pod pool, which has no ownership rule of its own."""
        pool, pool_space = self._local.pools[pool_slice.pool], self._local.pools.spaces[pool_slice]
        if pool_slice.reserved or pool.holds_services or pool.holds_machines or pool.kind:
            return False
        return not (
            pool_space.sequential or pool.per_node or pool.is_derived or only_host(pool.node_selector)
        )

    def is_for_other_nodes(self, pool_slice: PoolSlice) -> bool:
        """Returns whether this node needs none of a pod pool: it is not selected, and has used none."""
        selector = self._local.pools[pool_slice.pool].node_selector
        if not selector or self._has_served(pool_slice):
            return False
        return self.applies_to(pool_slice) and not selects_node(selector, self._local.node_labels)

    def candidates(self, pool_slice: PoolSlice) -> dict[Peer, int]:
        """Returns the members that may own too much of a slice, each with the addresses that it owns."""
        share, declined = self.even_share(pool_slice), self.declined(pool_slice)
        has_selector = bool(self._local.pools[pool_slice.pool].node_selector)
        sizes = Counter[Peer]()
        for run in self.runs_in(pool_slice):
            sizes[run.owner] += run.size
        return {
            peer: owned
            for peer, owned in sizes.items()
            if peer != self._local.me and (owned > share or (has_selector and peer not in declined))
        }

    def runs_in(self, pool_slice: PoolSlice) -> Iterator[Run]:
        """Yields a slice's part of the ring. Only transfers read it, because it grows with the cluster."""
        for addresses in self._local.pools.spaces[pool_slice].assignable:
            yield from self._local.rings[pool_slice.ring].within(addresses)

    def even_share(self, pool_slice: PoolSlice) -> float:
        """Returns the size of a slice divided by the number of members that use it."""
        size = self._local.pools.spaces[pool_slice].size
        if self._local.pools[pool_slice.pool].node_selector:
            return size / (1 + len(self.declined(pool_slice)))
        return size / self.members

    def is_default(self, pool_slice: PoolSlice) -> bool:
        """Returns whether a slice serves any pod on this node that does not specify a pool."""
        pool = self._local.pools[pool_slice.pool]
        if pool.network != DEFAULT_NETWORK or pool.is_opt_in_for_pods:
            return False
        if pool.namespace_selector or pool.pod_selector:
            return False
        return selects_node(pool.node_selector, self._local.node_labels)

    def _has_served(self, pool_slice: PoolSlice) -> bool:
        return self._local.pools.spaces[pool_slice].has_served or self._local.used_in(pool_slice.pool) > 0
