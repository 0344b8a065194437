"""
The sending side of an address transfer.

A *donor* transfers addresses to another daemon by sending it a *grant*. It does so in these cases:

- The other daemon has requested addresses. `grant_selection` chooses them, and spares the donor's *home
  ranges*, which only its own node is likely to use.
- The other daemon is assembling an aligned block, and has requested the donor's *piece* of it
  (`block_assembly`).
- The other daemon has requested a sticky name that is *idle*, which means that no client uses it
  (`state/sticky_names.py`).
- The donor is leaving the cluster (`leave`), or its host is cordoned (`cordon`).
- The donor has *islands*: small free ranges between the ranges of other owners (`defragment`).

Every transfer goes through `Donor._send`, and has three steps:

1. The donor persists the new owner together with the grant, and stops using the addresses.
2. The donor sends the grant, and retransmits it until the receiver acknowledges it, even after a restart.
3. The receiver persists the grant, and starts using the addresses.

Between the first and the last step, nobody can allocate the addresses. So a crash can delay a transfer, but
cannot leave an address with two owners. The donor does not take the addresses back after a timeout, because
it cannot tell a lost grant from a lost acknowledgement. If the receiver is gone, the decision that removes it
reclaims them. `docs/design/safety.md` has the whole argument.

Allocations move inside the grant, and not in messages of their own. The commit that persists a grant also
deletes its durable allocations from the donor's disk, so an allocation is never separated from its address.
The receiver may learn from gossip that it is the new owner before the grant arrives. It therefore allocates
nothing that came from a leaving daemon until it has the grant. If a key has several addresses, they all move
to one member in one grant, at the cost of a less even distribution.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace
from random import Random

from ring.address import Range, meeting, subtract, union
from ring.ring import Peer
from weaveipam.core.protocol.effects import Durability, Level, Persist, Publish, Report, SendMessage, Step
from weaveipam.core.protocol.keys import GATEWAY
from weaveipam.core.protocol.messages import Header
from weaveipam.core.protocol.messages.anti_entropy import Ownership
from weaveipam.core.protocol.messages.transfer import (
    Need,
    PieceAvailability,
    PieceRequest,
    PieceSurvey,
    RefusalReason,
    SpaceRefusal,
    SpaceRequest,
)
from weaveipam.core.protocol.name_pools import describe_address_ranges
from weaveipam.core.protocol.records import LastResortRange, Leased, PendingGrant, Record
from weaveipam.core.protocol.values import Allocation, CoolingRange, RingId, RingRuns, by_ring
from weaveipam.core.state import sticky_names
from weaveipam.core.state.grants import UNSOLICITED, grant_message
from weaveipam.core.state.home_ranges import HomeRanges
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.membership_view import MembershipView, as_identity, is_present
from weaveipam.core.state.node_blocks import block_of, block_size, ranges_of
from weaveipam.core.state.pools import PoolSlice
from weaveipam.core.state.rings import combine
from weaveipam.core.transfer.grant_contents import TransferredContents, adopt_allocation, take_contents
from weaveipam.core.transfer.grant_selection import count_spare, select_block, take_donation, take_home_range
from weaveipam.core.transfer.headroom import Headroom
from weaveipam.core.transfer.last_resort_choice import Blocks, Case, choose
from weaveipam.core.transfer.leave_plan import RangeBundle
from weaveipam.core.transfer.peer_requests import PeerMessage


class Donor:
    """Responds to other daemons' requests for addresses, and sends grants."""

    def __init__(
        self,
        membership: MembershipView,
        rng: Random,
        local: LocalState,
    ) -> None:
        self._membership = membership
        self._rng = rng
        self._local = local
        self.grants = local.grants
        self.home_ranges = HomeRanges(local)
        self.headroom = Headroom(membership, local, self.home_ranges)

    def transfer(
        self, bundle: RangeBundle, now: float, request: int = UNSOLICITED, event: str = "space-bequeathed"
    ) -> list[Step]:
        """
        Transfers ranges together with the allocations and cooldowns in them.

        Args:
            bundle: The ranges and their receiver.
            now: Seconds on the monotonic clock.
            request: The number of the receiver's request, or `UNSOLICITED` if there was none.
            event: The name of the event to log.
        """
        contents = take_contents(self._local, by_ring(bundle.parts), bundle.receiver)
        return self._send(contents, bundle.receiver, request, event, now)

    def _send(
        self, contents: TransferredContents, receiver: Peer, request: int, event: str, now: float
    ) -> list[Step]:
        """Persists a grant, sends it, and has it retransmitted until the receiver acknowledges it."""
        member = as_identity(receiver, self._membership)
        assert member is not None, "only members receive addresses"
        assert self._local.trust.may_receive(receiver), "a removal would overlook this transfer"
        # A grant has one change for each ring that it affects, and `won` has the new ring entries of that
        # change.
        first_change, *other_changes = contents.changes
        quarantined = self._hand_over_last_resort(contents)
        record = PendingGrant(
            self._rng.getrandbits(63),
            receiver,
            first_change.ring,
            first_change.won,
            tuple(RingRuns(other.ring, other.won) for other in other_changes),
            contents.allocations,
            contents.cooling,
            contents.loans,
            quarantined=quarantined,
        )
        self.grants.add(record, request, now)
        ranges = describe_address_ranges(
            (change.ring, addresses)
            for change in contents.changes
            for addresses in union(run.range for run in change.won)
        )
        fields: list[tuple[str, str | int]] = [("peer", str(receiver)), ("range", ranges)]
        if contents.allocations:
            fields.append(("leases", len(contents.allocations)))
        # The receiver gossips quarantined addresses, so that it hears of them first from the grant.
        published = () if quarantined else contents.changes
        return [
            combine(contents.persist, Persist((record,), (), Durability.HOST)),
            SendMessage(member.endpoint, grant_message(record, request)),
            *(Publish(Ownership(change.ring, change.won)) for change in published),
            Report(Level.INFO, event, tuple(fields)),
        ]

    def _hand_over_last_resort(self, contents: TransferredContents) -> tuple[LastResortRange, ...]:
        """Forgets the last-resort addresses in a grant, and returns them for the receiver to quarantine."""
        local = self._local
        removed = [
            record
            for change in contents.changes
            for run in change.won
            for record in local.last_resort.remove(change.ring, run.range)
        ]
        number = local.trust.generation_max
        return tuple(
            LastResortRange(it.ring, it.range, number) if it.quarantined_at is None else it for it in removed
        )

    def handle_request(self, header: Header, request: SpaceRequest, now: float) -> list[Step]:
        """
        Responds to a request for addresses with a grant or a refusal.

        If the request is only a dry run, the response is the lowest free block that this daemon could grant.
        """
        if self.grants.was_granted(header.sender, request.request):
            return []
        pool_slice = self._local.pools.slice_for(request.pool, request.ring, request.within)
        is_known_pool = pool_slice in self._local.pools.spaces  # if not, one side has missed a decision
        if not is_known_pool or not self.can_receive(header.sender):
            # The request may be a delayed packet from a daemon that has since died or taken a new identity,
            # and would never use the grant. A daemon that is wrongly considered dead will ask again once the
            # members know that it is alive.
            return refuse(header, request, RefusalReason.NOT_READY)
        if self._local.pools[request.pool].per_node:  # such pools transfer only whole blocks
            return refuse(header, request, RefusalReason.NONE_FREE)
        pool_space = self._local.pools.spaces[pool_slice]
        if request.need is Need.DRY_RUN:
            last_resort = self._local.last_resort.of(self._local.pools, pool_slice)
            lowest = pool_space.space.lowest(request.size, request.within, last_resort.both)
            if lowest is not None:
                return [SendMessage(header.endpoint, PieceAvailability(request.request, (lowest,)))]
            return refuse(header, request, RefusalReason.NONE_FREE)
        idle_allocation = sticky_names.grantable_allocation(self._local, request)
        if idle_allocation is not None:
            return self.move_name(idle_allocation, header.sender, now, request.request)
        shared_allocation = sticky_names.shared_allocation(self._local, request)
        if shared_allocation is not None:
            return refuse(header, request, RefusalReason.TAKEN, shared_allocation)
        cooling_before = pool_space.space.cooling_ranges() if request.need is Need.COOLING else ()
        addresses = self._select_addresses(pool_slice, request, header.sender)
        if addresses is None:
            return refuse(header, request, self._explain_refusal(pool_slice, request))
        if request.need is not Need.HEADROOM:  # the peer needs them now, so it must not quarantine any
            self._local.last_resort.remove(request.ring, addresses)
        cooling = [
            CoolingRange(request.ring, overlap)
            for cooling_range in sorted(cooling_before)
            if (overlap := cooling_range.meet(addresses))
        ]
        return self.grant(request.ring, addresses, header.sender, request.request, now, cooling)

    def move_name(self, allocation: Allocation, receiver: Peer, now: float, request: int) -> list[Step]:
        """Transfers all addresses of a sticky name to another daemon."""
        bundle = RangeBundle(receiver, tuple(sorted(allocation.ranges)))
        return self._transfer_without_gossip(bundle, now, request, "name-moved")

    def _transfer_without_gossip(
        self, bundle: RangeBundle, now: float, request: int, event: str
    ) -> list[Step]:
        """
        Transfers ranges with their allocations, and leaves it to the receiver to gossip the new ownership.

        So no other member hears of the transfer before the grant has arrived.
        """
        return [step for step in self.transfer(bundle, now, request, event) if not isinstance(step, Publish)]

    def follow_decisions(self) -> list[Step]:
        """
        Updates the pending grants after a decision.

        A grant is cancelled if its receiver was removed, and loses any addresses that are no longer in a
        pool.
        """
        shrunk, cancelled = self.grants.apply_decision(self._remaining_part)
        restored, reports = self._restore_allocations(cancelled)
        put: tuple[Record, ...] = (*shrunk, *restored)
        delete = tuple(pending_grant.record_key for pending_grant in cancelled)
        if not put and not delete:
            return []
        return [Persist(put, delete, Durability.HOST if put else Durability.PROCESS), *reports]

    def cancel_grants(self) -> tuple[list[Leased], list[Report]]:
        """
        Cancels all unacknowledged grants and restores their allocations, before a change of identity.

        Some of the grants may have arrived. In that case their receivers refuse when this daemon reclaims the
        addresses.
        """
        return self._restore_allocations(self.grants.records())

    def _restore_allocations(self, grants: Iterable[PendingGrant]) -> tuple[list[Leased], list[Report]]:
        """Restores the allocations of unacknowledged grants, but not the ownership of their addresses."""
        restored: list[Leased] = []
        reports: list[Report] = []
        for grant in grants:
            if grant.acknowledged:
                continue
            for allocation in grant.allocations:
                if allocation.is_idle:
                    # An idle sticky name survives anyway, because the decision that removes its owner
                    # preserves it.
                    continue
                adopted, new_reports = adopt_allocation(self._local, allocation, grant.receiver.name)
                if adopted is not None:
                    restored.append(Leased(adopted))
                reports += new_reports
        return restored, reports

    def _remaining_part(self, grant: PendingGrant) -> PendingGrant | None:
        """Returns the part of a grant that is still valid after a decision, or None if no part is."""
        if self._local.trust.is_removed(grant.receiver):
            return None
        clip = self._local.pools.clip
        clipped_parts = [
            RingRuns(part.ring, tuple(piece for run in part.runs for piece in clip(part.ring, run)))
            for part in grant.parts
        ]
        valid_parts = [part for part in clipped_parts if part.runs]
        if not valid_parts:
            return None
        first_part, *other_parts = valid_parts
        return replace(grant, ring=first_part.ring, runs=first_part.runs, also=tuple(other_parts))

    def _select_addresses(
        self, pool_slice: PoolSlice, request: SpaceRequest, requester: Peer
    ) -> Range | None:
        """Selects free addresses for a peer's request, or returns None if this daemon has none to spare."""
        local, pools, last_resort = self._local, self._local.pools, self._local.last_resort
        pool_space, home = pools.spaces[pool_slice], self.home_ranges.of(pool_slice)
        if request.need is Need.REFILL and request.within:  # the peer is prefetching its own home ranges
            return take_home_range(
                pool_space, request.within, home, local.rings[request.ring], local.me, requester
            )
        watermark = local.settings.watermark(pool_space.owned, pool_space.size)
        if request.need is Need.HEADROOM and self.headroom.is_for_other_nodes(pool_slice):
            return select_block(pool_space, home, pool_space.owned)
        blocks = None
        if request.need is Need.HEADROOM and self.headroom.applies_to(pool_slice):
            theirs = [run.range for run in self.headroom.runs_in(pool_slice) if run.owner == requester]
            spare = count_spare(pool_space, sum(addresses.size for addresses in theirs), watermark)
            blocks = Blocks(
                lambda avoid: select_block(pool_space, union((*home, *avoid)), spare, theirs),
                last_resort.without_oldest(pools, pool_slice),
            )
        case, block = choose(request, pool_space.space, last_resort.of(pools, pool_slice), blocks)
        if case is Case.OLDEST_QUARANTINE and block is not None:
            last_resort.remove(pool_slice.ring, block)
        if case is Case.NONE or block is not None:
            return block
        if case is Case.AFTER_GIVING_UP:
            last_resort.give_up(pools, pool_slice, *((1, ()) if blocks else (request.size, request.within)))
        avoid = () if case is Case.ANY else last_resort.of(pools, pool_slice).both
        return blocks.best(avoid) if blocks else take_donation(pool_space, request, home, watermark, avoid)

    def survey(self, header: Header, survey: PieceSurvey) -> list[Step]:
        """Tells a peer that is assembling a block which of the listed pieces are completely free here."""
        if not self._local.readiness.trusts_disk:
            return refuse(header, survey, RefusalReason.NOT_READY)
        pool_slice = PoolSlice(survey.pool, survey.ring)
        free = tuple(addresses for addresses in survey.pieces if self._is_free(pool_slice, addresses))
        return [SendMessage(header.endpoint, PieceAvailability(survey.request, free))]

    def handle_piece_request(self, header: Header, request: PieceRequest, now: float) -> list[Step]:
        """Grants exactly the requested piece of a block, or refuses."""
        if self.grants.was_granted(header.sender, request.request):
            return []
        if not self.can_receive(header.sender):
            return refuse(header, request, RefusalReason.NOT_READY)
        pool_slice = PoolSlice(request.pool, request.ring)
        pool_space = self._local.pools.spaces.get(pool_slice)
        collecting = None if pool_space is None else pool_space.collecting
        wins_tie = (
            collecting is not None and collecting.meet(request.piece) and self._local.me < header.sender
        )
        # If both daemons are collecting the block, the order of their names breaks the tie. Otherwise they
        # could swap pieces forever.
        if wins_tie or not self._is_free(pool_slice, request.piece, header.sender):
            return refuse(header, request, RefusalReason.NONE_FREE)
        if self._local.allocations.within(pool_slice.ring, request.piece):  # gateways move with their block
            bundle = RangeBundle(header.sender, ((pool_slice.ring, request.piece),))
            return self._transfer_without_gossip(bundle, now, request.request, "space-granted")
        # Any loan in the piece is to the sender, because `_is_free` would otherwise have returned False.
        lent = meeting(self._local.loans.ranges(pool_slice.ring), request.piece)
        spaces = self._local.pools.spaces_in(pool_slice.ring, request.piece)
        released = [part for space, piece in spaces for part in space.space.cooling_within(piece)]
        cooling = [CoolingRange(pool_slice.ring, addresses) for addresses in union((*lent, *released))]
        self._local.last_resort.remove(request.ring, request.piece)  # no member has a whole block
        return self.grant(request.ring, request.piece, header.sender, request.request, now, cooling)

    def can_receive(self, peer: Peer) -> bool:
        """
        Returns whether this daemon may transfer addresses to a peer now.

        The daemon must trust its disk, and the peer must be reachable, and not leaving, removed or absent.
        """
        is_eligible = self._local.trust.may_receive(peer) and peer not in self._local.departing
        return is_eligible and self._local.readiness.trusts_disk and is_present(peer, self._membership)

    def _is_free(self, pool_slice: PoolSlice, addresses: Range, requester: Peer | None = None) -> bool:
        """
        Returns whether a whole range is free on this daemon, so that it can be granted as a piece.

        In a `per_node` pool, the range must not overlap this daemon's own block. It may contain addresses
        that `requester` is already using (which are *lent* to it), but no other addresses in use. Such a
        range is the requester's former block, so it may also be in the cooldown that follows a removal.
        It may also contain gateways, because the next node that gets a block needs the same ones.
        """
        pool_space = self._local.pools.spaces.get(pool_slice)
        if pool_space is None:
            return False
        pool, ring = self._local.pools[pool_slice.pool], self._local.rings[pool_slice.ring]
        if not pool.per_node:
            return pool_space.space.free_within(addresses) == addresses.size
        size, areas = block_size(pool, pool_slice.ring.family), ranges_of(pool, pool_slice.ring.family)
        block = block_of(self._local.me, ring, areas, size) if size else None
        if pool.pod_cidr:
            block = self._local.pod_cidrs.get(pool_slice.ring.family)
        if (block and block.meet(addresses)) or not self._local.has_received(pool_slice.ring, addresses):
            return False
        loans = self._local.loans.meeting(pool_slice.ring, addresses)
        lent = [loan.loan.range for loan in loans if loan.holder == requester]
        allocations = self._local.allocations.within(pool_slice.ring, addresses)
        if not all(_is_gateway(allocation) for allocation in allocations):
            return False
        gateways = [part for allocation in allocations for _, part in allocation.ranges]
        if any(meeting(self._local.cooldowns.withheld(pool_slice.ring), part) for part in gateways):
            return False
        return all(
            self._is_unused(pool_slice.ring, part, may_cool=bool(lent))
            for part in subtract([addresses], (*lent, *gateways))
        )

    def _is_unused(self, ring: RingId, addresses: Range, *, may_cool: bool) -> bool:
        """Returns whether all allocatable addresses of a range are free or, with `may_cool`, cooling."""
        if self._local.usable_parts(ring, addresses) != (addresses,):
            return False
        for pool_space, piece in self._local.pools.spaces_in(ring, addresses):  # includes the reserved slice
            cooling = pool_space.space.cooling_within(piece) if may_cool else ()
            if pool_space.space.free_within(piece) + sum(part.size for part in cooling) != piece.size:
                return False
        return True

    def grant(
        self,
        ring: RingId,
        addresses: Range,
        receiver: Peer,
        request: int,
        now: float,
        cooling: Sequence[CoolingRange] = (),
    ) -> list[Step]:
        """
        Transfers a range without allocations to a member.

        Args:
            ring: The ring that contains the range.
            addresses: The range to transfer. Any part that is still free is removed from the free space.
            receiver: The new owner.
            request: The number of the receiver's request, or `UNSOLICITED` if there was none.
            now: Seconds on the monotonic clock.
            cooling: The parts of the range for which the receiver must start a cooldown.
        """
        event = "space-drifted" if request == UNSOLICITED else "space-granted"
        change = self._local.transfer_ownership(ring, addresses, receiver)
        assert change.persist is not None, "a grant raises epochs, so it always changes the ring"
        contents = TransferredContents((change,), (), tuple(cooling), change.persist)
        return self._send(contents, receiver, request, event, now)

    def _explain_refusal(self, pool_slice: PoolSlice, request: SpaceRequest) -> RefusalReason:
        """Returns the reason why this daemon has no addresses for a request."""
        if request.need is Need.HEADROOM and self.headroom.is_for_other_nodes(pool_slice):
            # With `NONE_FREE`, the requester would count this daemon among the nodes that share the pool.
            return RefusalReason.NOT_READY
        return RefusalReason.TAKEN if self._all_in_use(request) else RefusalReason.NONE_FREE

    def _all_in_use(self, request: SpaceRequest) -> bool:
        """Returns whether a request specifies only single addresses that are owned here and in use."""
        lent = self._local.loans.ranges(request.ring)
        return bool(request.within) and all(
            addresses.size == 1
            and self._local.rings.owns(request.ring, addresses)
            and (meeting(lent, addresses) or self._local.allocations.at(request.ring, addresses.start))
            for addresses in request.within
        )


def _is_gateway(allocation: Allocation) -> bool:
    """Returns whether an allocation only reserves a gateway, and so can move with its block."""
    sizes = [part.size for _, part in allocation.ranges]
    return allocation.key.startswith(GATEWAY) and allocation.durable and sizes == [1]


def refuse(
    header: Header, request: PeerMessage, reason: RefusalReason, held: Allocation | None = None
) -> list[Step]:
    """
    Responds to a member's request with a refusal.

    `held` is the local allocation that has the requested addresses, if the requester should learn of it.
    """
    return [SendMessage(header.endpoint, SpaceRefusal(request.request, reason, held))]
