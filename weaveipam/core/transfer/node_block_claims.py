"""
Acquires and keeps this node's block in each `per_node` pool.

Such a pool gives each node one aligned block, such as a /24, for its pods. A daemon chooses the lowest spare
block that has a usable address. Parts of this *target* block may belong to several owners, so the daemon
*collects* it by requesting each owner's *piece*. It then *claims* the block by recording it in the ring, as
`state/node_blocks.py` describes. If several daemons need a block at the same time, they choose different ones
in the order of their names.

In a pool with `pod_cidr`, the daemon instead acquires the block that Kubernetes has assigned to its node, and
waits until that block is known.

When a node is removed, another member *inherits* its block and its durable allocations. If the node rejoins,
it prefers its former block, and that member returns the allocations first and then the block.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping
from itertools import islice
from random import Random

from ring.address import Family, Range, format_range, meeting
from ring.ring import Ring
from weaveipam.core.protocol.effects import Report, Step
from weaveipam.core.protocol.messages.transfer import Grant, RefusalReason, SpaceRefusal
from weaveipam.core.protocol.values import Allocation
from weaveipam.core.state.allocation_table import ranges_in_ring
from weaveipam.core.state.home_ranges import selects_node
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.membership_view import MembershipView, reachable
from weaveipam.core.state.node_blocks import (
    block_of,
    block_size,
    blocks_of,
    claim,
    ranges_of,
    spare_blocks,
    usable_blocks,
)
from weaveipam.core.state.pools import PoolSlice
from weaveipam.core.state.replicas import inherited_from, is_durable_record
from weaveipam.core.transfer.leave import Leaver
from weaveipam.core.transfer.peer_requests import PeerRequest, PeerRequests, PeerResponse
from weaveipam.core.transfer.space_query import SpaceQuery

RETRY_S = 5.0
"""Seconds between two attempts to find a block, before random jitter."""
SKIP_REFUSED_S = 10.0
"""Seconds for which a block is skipped after an owner has refused its piece."""
FORMER_BLOCK_WAIT_S = 3.0
"""
Seconds for which a rejoined node keeps requesting its former block despite refusals.

Meanwhile the member that inherited the block returns the durable allocations in it.
"""


class NodeBlockClaims:
    """Acquires this node's blocks, and renews its claims when the ring changes."""

    def __init__(
        self,
        membership: MembershipView,
        rng: Random,
        local: LocalState,
        leaver: Leaver,
        requests: PeerRequests,
    ) -> None:
        self._membership = membership
        self._rng = rng
        self._local = local
        self._leaver = leaver
        self._requests = requests
        self._revision: object = None
        """
        The pool revision for which `_block_sizes` was computed. It also depends on the next two attributes.
        """
        self._pod_cidrs: Mapping[Family, Range] = {}
        self._labels: Mapping[str, str] = {}
        self._block_sizes: dict[PoolSlice, int] = {}
        """
        Maps each slice of a `per_node` pool that selects this node to the number of addresses in a block.
        """
        self.blocks: dict[PoolSlice, Range] = {}
        """This node's block in each slice for which it has one."""
        self._checked_rings: dict[PoolSlice, Ring] = {}
        """The version of the ring against which each slice was last checked."""
        self._skipped: dict[tuple[PoolSlice, Range], float] = {}
        """Maps each slice and block that could not be acquired to the time until which it is skipped."""
        self._former_block_deadlines: dict[PoolSlice, float] = {}
        """For each slice, when to stop waiting for this node's former block; see `FORMER_BLOCK_WAIT_S`."""
        self._retry_at = math.inf
        self._is_new = True
        """
        Whether the daemon has just started or the pools have just changed, so that owners may be unknown.
        """

    @property
    def wake_at(self) -> float:
        """When `wake` is next due, in seconds on the monotonic clock."""
        return self._retry_at

    @property
    def state(self) -> tuple[object, ...]:
        """An opaque value. When it changes, the requests that wait for a block should be retried."""
        return (self._is_new, tuple(self.blocks.values()), tuple(map(self._target, self._block_sizes)))

    def serves(self, pool_slice: PoolSlice) -> bool:
        """Returns whether this node is eligible for a block in a pool slice."""
        return pool_slice in self._block_sizes

    def is_acquiring(self, pool_slice: PoolSlice) -> bool:
        """Returns whether this node has no block in a pool slice yet, but may still get one."""
        if pool_slice in self.blocks or pool_slice not in self._block_sizes:
            return False
        if self._local.pools[pool_slice.pool].pod_cidr and not self._local.pod_cidrs:
            return True
        return self._is_new or self._target(pool_slice) is not None or not self._may_acquire()

    def wake(self, now: float) -> list[Step]:
        """Looks for missing blocks if the timer is due."""
        due = self._retry_at <= now
        if due:
            self._retry_at, self._is_new = math.inf, False
        return self.follow(now, look=due)

    def follow(self, now: float, *, look: bool = True) -> list[Step]:
        """
        Checks the blocks after the rings or pools have changed, and continues to acquire missing ones.

        Args:
            now: Seconds on the monotonic clock.
            look: Whether to look for a missing block even if the ring has not changed.
        """
        local = self._local
        if (
            self._revision is not local.pools.revision
            or self._pod_cidrs is not local.pod_cidrs
            or self._labels is not local.node_labels
        ):
            self._follow_pools()
        if not self._block_sizes or not self._may_acquire():
            self._retry_at = math.inf
            return []
        steps: list[Step] = []
        for pool_slice in self._block_sizes:
            ring = self._local.rings[pool_slice.ring]
            changed = ring is not self._checked_rings.get(pool_slice)
            if pool_slice in self.blocks:
                steps += self._maintain(pool_slice, now) if changed else []
            elif changed or look:
                steps += self._restore(pool_slice, now)
            self._checked_rings[pool_slice] = self._local.rings[pool_slice.ring]
        is_block_missing = any(pool_slice not in self.blocks for pool_slice in self._block_sizes)
        retry_at = now + RETRY_S * (0.5 + self._rng.random())
        self._retry_at = min(self._retry_at, retry_at) if is_block_missing else math.inf
        return steps

    def handle_response(self, request: PeerRequest, response: PeerResponse | None, now: float) -> list[Step]:
        """Handles an owner's response; see `Requester`."""
        if isinstance(response, Grant):
            return self.follow(now)
        if isinstance(response, SpaceRefusal) and (
            response.reason is RefusalReason.NOT_READY
            or self._awaits_former_block(request.query.pool_slice, now)
        ):
            self._retry_at = now + self._local.settings.round_pause_s
            return []
        self._skip(request.query.pool_slice, now)
        return self.follow(now)

    def _awaits_former_block(self, pool_slice: PoolSlice, now: float) -> bool:
        """
        Returns whether to keep requesting a refused block, because it is this node's former block.

        The owner may have refused only because it is still returning the durable allocations in the block.
        """
        target = self._target(pool_slice)
        if target is None or not any(
            map(self._is_own_durable, self._local.allocations.within(pool_slice.ring, target))
        ):
            return False
        return now < self._former_block_deadlines.setdefault(pool_slice, now + FORMER_BLOCK_WAIT_S)

    def _is_own_durable(self, allocation: Allocation) -> bool:
        """Returns whether an allocation is durable and replicated, and not inherited from another node."""
        return is_durable_record(allocation) and not self._is_inherited_from_other(allocation)

    def _is_inherited_from_other(self, allocation: Allocation) -> bool:
        """Returns whether an allocation was inherited from another node, which may return for it."""
        return inherited_from(allocation) not in {"", self._local.me.name}

    def _may_acquire(self) -> bool:
        is_leaving = self._leaver.leaving or self._leaver.has_just_rejoined
        return self._local.readiness.serving and self._local.readiness.admitted and not is_leaving

    def _follow_pools(self) -> None:
        """Recomputes the eligible slices, and drops blocks that are no longer valid."""
        self._revision, self._is_new = self._local.pools.revision, True
        self._pod_cidrs = self._local.pod_cidrs
        self._labels = labels = self._local.node_labels
        pools = self._local.pools
        self._block_sizes = {
            pool_slice: size
            for name in sorted(pools.per_node_pools)
            for pool_slice in pools.slices_of(name)
            if not pool_slice.reserved
            and (size := block_size(pools[pool_slice.pool], pool_slice.ring.family))
            if selects_node(pools[pool_slice.pool].node_selector, labels)
        }
        self.blocks = {
            pool_slice: addresses
            for pool_slice, addresses in self.blocks.items()
            if self._block_sizes.get(pool_slice) == addresses.size
            and self._may_use(pool_slice, addresses)
            and any(area.covers(addresses) for area in self._areas(pool_slice))
        }
        self._skipped.clear()
        for pool_slice in self._block_sizes:
            target = self._target(pool_slice)
            if target is not None and not self._may_use(pool_slice, target):
                pools.spaces[pool_slice].collecting = None

    def _may_use(self, pool_slice: PoolSlice, block: Range) -> bool:
        """
        Returns whether this node may use a block.

        With `pod_cidr`, the block must be the node's podCIDR. Otherwise it must not be entirely excluded.
        """
        pools = self._local.pools
        if pools[pool_slice.pool].pod_cidr:
            return block == self._local.pod_cidrs.get(pool_slice.ring.family)
        # Reserved addresses count, because pods may still be using them.
        return bool(
            self._usable_blocks(pool_slice, (part for _, part in pools.areas_in(pool_slice.ring, block)))
        )

    def _usable_blocks(self, pool_slice: PoolSlice, addresses: Iterable[Range]) -> list[Range]:
        """Returns the blocks in which a pod could get one of `addresses`, restricted to the pool's ranges."""
        per_node = self._local.pools[pool_slice.pool].per_node
        node_block = next(candidate for candidate in per_node if candidate.family is pool_slice.ring.family)
        blocks = usable_blocks(addresses, node_block)
        return [overlap for area in self._areas(pool_slice) for overlap in meeting(blocks, area)]

    def _target(self, pool_slice: PoolSlice) -> Range | None:
        """Returns the block that this node is collecting in a pool slice, or None."""
        pool_space = self._local.pools.spaces.get(pool_slice)
        return None if pool_space is None else pool_space.collecting

    def _areas(self, pool_slice: PoolSlice) -> list[Range]:
        """Returns the ranges of a slice's pool in the slice's family."""
        return ranges_of(self._local.pools[pool_slice.pool], pool_slice.ring.family)

    def _restore(self, pool_slice: PoolSlice, now: float) -> list[Step]:
        """Adopts the block that the ring shows for this node, as after a restart, or acquires a new one."""
        ring, areas = self._local.rings[pool_slice.ring], self._areas(pool_slice)
        block = block_of(self._local.me, ring, areas, self._block_sizes[pool_slice])
        if block is None or not self._may_use(pool_slice, block):
            return self._acquire(pool_slice, now)
        self.blocks[pool_slice] = block
        self._local.pools.spaces[pool_slice].collecting = None
        return []

    def _maintain(self, pool_slice: PoolSlice, now: float) -> list[Step]:
        """
        Keeps this node's block after a ring change, or acquires another if the block was lost.

        The claim can disappear from the ring when adjacent entries are merged, or when a decision rewrites
        them. In that case the block is claimed again.
        """
        ring, block = self._local.rings[pool_slice.ring], self.blocks[pool_slice]
        if not self._local.rings.owns(pool_slice.ring, block):
            del self.blocks[pool_slice]
            return self._restore(pool_slice, now)
        areas = self._areas(pool_slice)
        is_claimed = block_of(self._local.me, ring, areas, block.size) == block
        if is_claimed or not self._local.has_received(pool_slice.ring, block):
            return []
        return self._claim(pool_slice, block, now)

    def _acquire(self, pool_slice: PoolSlice, now: float) -> list[Step]:
        """Requests the next piece of the target block, or claims the block once this daemon has all of it."""
        query = SpaceQuery(pool_slice, (), self._block_sizes[pool_slice])
        if self._requests.awaits(self, query):
            return []
        target = self._target(pool_slice) or self._choose(pool_slice, now)
        if target is None:
            return []
        self._local.pools.spaces[pool_slice].collecting = target
        requests = self._requests.collect(self, query, target, now)
        if requests is not None:
            if not requests:
                self._skip(pool_slice, now)
            return requests
        if not self._local.has_received(pool_slice.ring, target):
            self._skip(pool_slice, now)  # its grant has not arrived yet
            return []
        self._local.pools.spaces[pool_slice].collecting = None
        self.blocks[pool_slice] = target
        text = format_range(pool_slice.ring.family, target)
        report = Report.info("block-taken", pool=pool_slice.pool, range=text)
        return [*self._claim(pool_slice, target, now), report]

    def _choose(self, pool_slice: PoolSlice, now: float) -> Range | None:
        """
        Chooses a spare block, or returns None. With `pod_cidr`, only the node's podCIDR is considered.

        Otherwise the order of preference is:

        1. A block that contains addresses of local keys, because a removed node that has rejoined needs it
        for its pods and its bridge.
        2. The block that a restore from a backup has put on hold for this node.
        3. The lowest spare block, after skipping one for each member that also needs a block and whose name
        sorts earlier.
        """
        ring, size = self._local.rings[pool_slice.ring], self._block_sizes[pool_slice]
        areas = self._areas(pool_slice)
        claimed = blocks_of(ring, areas, size)
        reachable_peers = reachable(self._local.me, self._membership)
        self._skipped = {key: until for key, until in self._skipped.items() if until > now}
        skipped = [block for skipped_slice, block in self._skipped if skipped_slice == pool_slice]
        if self._local.pools[pool_slice.pool].pod_cidr:
            assigned = self._local.pod_cidrs.get(pool_slice.ring.family)
            if assigned is None or assigned.size != size or not any(area.covers(assigned) for area in areas):
                return None
            return next(spare_blocks(ring, [assigned], size, skipped, reachable_peers), None)
        allocations = [
            allocation
            for area in areas
            for allocation in self._local.allocations.within(pool_slice.ring, area)
        ]
        # Avoid blocks with allocations that were inherited from another node, because this node could not
        # return such an allocation without losing its block.
        inherited = self._blocks_with(pool_slice, filter(self._is_inherited_from_other, allocations))
        unavailable = [*claimed.values(), *skipped, *inherited]
        own_allocations = (*self._local.foreign.all(), *filter(self._is_own_durable, allocations))
        pool, me = self._local.pools[pool_slice.pool], self._local.me
        blocks_on_hold = {
            hold.node: hold.range for hold in pool.held_blocks if hold.family is pool_slice.ring.family
        }
        for preferred in (
            self._blocks_with(pool_slice, own_allocations),
            [blocks_on_hold[me.name]] if me.name in blocks_on_hold else [],
        ):
            if block := next(spare_blocks(ring, preferred, size, unavailable, reachable_peers), None):
                return block
        peers_without_block = [
            peer
            for peer in reachable_peers.difference(claimed, self._local.departing)
            if peer.name not in blocks_on_hold
        ]
        # With a node selector, it is unknown which of the other members need a block.
        skip_count = 0 if pool.node_selector else sum(peer < me for peer in peers_without_block)
        # Blocks that are on hold for other nodes, or are entirely reserved, are the last resort. A reserved
        # block can serve only requests for a static IP.
        for reserved, avoided in ((False, blocks_on_hold.values()), (False, ()), (True, ())):
            space = self._local.pools.spaces.get(pool_slice._replace(reserved=reserved))
            usable = self._usable_blocks(pool_slice, space.assignable if space else ())
            if candidates := list(
                islice(
                    spare_blocks(ring, usable, size, [*unavailable, *avoided], reachable_peers),
                    skip_count + 1,
                )
            ):
                return candidates[-1]
        return None

    def _blocks_with(self, pool_slice: PoolSlice, allocations: Iterable[Allocation]) -> list[Range]:
        """Returns the usable blocks in which the allocations have addresses, in order."""
        size, areas = self._block_sizes[pool_slice], self._areas(pool_slice)
        starts = {
            addresses.start // size * size for addresses in ranges_in_ring(pool_slice.ring, allocations)
        }
        blocks = (Range(start, start + size) for start in sorted(starts))
        inside = (block for block in blocks if any(area.covers(block) for area in areas))
        return [block for block in inside if self._may_use(pool_slice, block)]

    def _skip(self, pool_slice: PoolSlice, now: float) -> None:
        """Abandons the block that is being collected, and skips it for `SKIP_REFUSED_S`."""
        pool_space = self._local.pools.spaces[pool_slice]
        if pool_space.collecting is not None:
            self._skipped[pool_slice, pool_space.collecting] = now + SKIP_REFUSED_S
            pool_space.collecting = None

    def _claim(self, pool_slice: PoolSlice, block: Range, now: float) -> list[Step]:
        """Claims a block that this daemon owns in the ring, and gossips the claim."""
        delta = claim(self._local.rings[pool_slice.ring], self._areas(pool_slice), block, self._local.me)
        change = self._local.merge(pool_slice.ring, delta)
        return [*change.writes, *self._local.announce(change, now)]
