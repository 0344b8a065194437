"""
The donor's side of a transfer: on request, when this daemon leaves or is cordoned, and to defragment.

Every transfer goes through `Donor._send`, which persists the new owner before it sends the grant. So a crash
can delay a transfer, but cannot leave an address with two owners.

`range_to_give` chooses the addresses, and `defragment` the free islands.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace
from random import Random

from ring.address import Range, meeting, subtract, union
from ring.ring import Peer
from weaveipam.core.protocol.effects import Durability, Level, Persist, Publish, Report, SendMessage, Step
from weaveipam.core.protocol.messages import Header
from weaveipam.core.protocol.messages.anti_entropy import Ownership
from weaveipam.core.protocol.messages.transfer import (
    Need,
    PieceFindings,
    PieceRequest,
    PieceSurvey,
    RefusalReason,
    SpaceRefusal,
    SpaceRequest,
)
from weaveipam.core.protocol.name_pools import ranges_in_words
from weaveipam.core.protocol.records import Leased, PendingGrant, Record
from weaveipam.core.protocol.values import Allocation, CoolingRange, RingId, RingRuns, by_ring
from weaveipam.core.state import sticky_names
from weaveipam.core.state.grants import UNSOLICITED, grant_message
from weaveipam.core.state.home_ranges import HomeRanges
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.membership_view import MembershipView, as_identity, is_present
from weaveipam.core.state.node_blocks import block_of, block_size, ranges_of
from weaveipam.core.state.pools import PoolSlice
from weaveipam.core.state.rings import combine
from weaveipam.core.transfer.defragment import GIFTS_MAX, DefragmentTimer, islands
from weaveipam.core.transfer.grant_contents import TransferredContents, keep_allocation, take_contents
from weaveipam.core.transfer.grant_selection import take_donation, take_home_range
from weaveipam.core.transfer.leave_plan import RangeBundle
from weaveipam.core.transfer.peer_requests import PeerMessage
from weaveipam.core.transfer.shared_ranges import SharedRanges


class Donor:
    """Answers the address requests of other daemons, and sends grants."""

    def __init__(
        self,
        membership: MembershipView,
        rng: Random,
        local: LocalState,
    ) -> None:
        self._membership = membership
        self._rng = rng
        self._local = local
        self.defragment_timer = DefragmentTimer(local.settings, rng, lambda: len(local.pools.spaces))
        self.grants = local.grants
        self.home_ranges = HomeRanges(local)
        self.shared_ranges = SharedRanges(local)

    def transfer(
        self, bundle: RangeBundle, now: float, request: int = UNSOLICITED, event: str = "space-bequeathed"
    ) -> list[Step]:
        """
        Give away ranges with the allocations and cooldowns in them.

        Args:
            bundle: The ranges and their receiver.
            now: Seconds on the monotonic clock.
            request: The number of the receiver's request. `UNSOLICITED`: there was none.
            event: The log event.
        """
        contents = take_contents(self._local, by_ring(bundle.parts), bundle.receiver)
        return self._send(contents, bundle.receiver, request, event, now)

    def _send(
        self, contents: TransferredContents, receiver: Peer, request: int, event: str, now: float
    ) -> list[Step]:
        """Write a grant to disk, and send it until the receiver acknowledges it."""
        member = as_identity(receiver, self._membership)
        assert member is not None, "only members receive addresses"
        assert self._local.trust.may_receive(receiver), "a removal would overlook this transfer"
        first, *others = contents.changes
        record = PendingGrant(
            self._rng.getrandbits(63),
            receiver,
            first.ring,
            first.won,
            tuple(RingRuns(other.ring, other.won) for other in others),
            contents.allocations,
            contents.cooling,
        )
        self.grants.add(record, request, now)
        ranges = ranges_in_words(
            (change.ring, addresses)
            for change in contents.changes
            for addresses in union(run.range for run in change.won)
        )
        fields = (("peer", str(receiver)), ("range", ranges), ("leases", len(contents.allocations)))
        return [
            combine(contents.persist, Persist((record,), (), Durability.HOST)),
            SendMessage(member.endpoint, grant_message(record, request)),
            *(Publish(Ownership(change.ring, change.won)) for change in contents.changes),
            Report(Level.INFO, event, fields if contents.allocations else fields[:2]),
        ]

    def give(self, header: Header, request: SpaceRequest, now: float) -> list[Step]:
        """Answer a request for addresses with a grant or a refusal."""
        if self.grants.answered(header.sender, request.request):
            return []
        pool_slice = self._local.pools.slice_for(request.pool, request.ring, request.within)
        known = pool_slice in self._local.pools.spaces  # else one of both has missed a decision
        if not self._local.readiness.serving or not known or not self.can_receive(header.sender):
            # A late packet may be from an old identity or a dead daemon, which would never use the grant.
            # A daemon that only seems dead asks again after it has refuted that.
            return refuse(header, request, RefusalReason.NOT_READY)
        if self._local.pools[request.pool].per_node:  # given as whole blocks only
            return refuse(header, request, RefusalReason.NONE_FREE)
        pool_space = self._local.pools.spaces[pool_slice]
        if request.need is Need.LOOK:
            lowest = pool_space.space.lowest(request.size, request.within)
            if lowest is not None:
                return [SendMessage(header.endpoint, PieceFindings(request.request, (lowest,)))]
            return refuse(header, request, RefusalReason.NONE_FREE)
        kept = sticky_names.grantable_allocation(self._local, request)
        if kept is not None:
            return self.move_name(kept, header.sender, now, request.request)
        shared = sticky_names.shared_allocation(self._local, request)
        if shared is not None:
            return refuse(header, request, RefusalReason.TAKEN, shared)
        cooling_here = pool_space.space.cooling_ranges() if request.need is Need.COOLING else ()
        addresses = self._donate(pool_slice, request, header.sender)
        if addresses is None:
            reason = RefusalReason.TAKEN if self._all_in_use(request) else RefusalReason.NONE_FREE
            return refuse(header, request, reason)
        cooling = [
            CoolingRange(request.ring, both)
            for addresses_here in sorted(cooling_here)
            if (both := addresses_here.meet(addresses))
        ]
        return self.grant(request.ring, addresses, header.sender, request.request, now, cooling)

    def move_name(self, kept: Allocation, receiver: Peer, now: float, request: int) -> list[Step]:
        """
        Transfer all addresses of a sticky name to another daemon.

        The receiver publishes the new ownership, so no other member hears of it before the grant has arrived.
        """
        bundle = RangeBundle(receiver, tuple(sorted(kept.ranges)))
        steps = self.transfer(bundle, now, request, "name-moved")
        return [step for step in steps if not isinstance(step, Publish)]

    def _is_barred(self, peer: Peer) -> bool:
        """Whether a peer leaves, is removed or is marked as absent, so that it must not get addresses."""
        return not self._local.trust.may_receive(peer) or peer in self._local.departing

    def follow_decisions(self) -> list[Step]:
        """Remove the addresses from open grants that a decision gave to others or took from the pools."""
        less, void = self.grants.apply_decision(self._remaining_part)
        back, reports = self._take_back(void)
        put: tuple[Record, ...] = (*less, *back)
        delete = tuple(pending_grant.record_key for pending_grant in void)
        if not put and not delete:
            return []
        return [Persist(put, delete, Durability.HOST if put else Durability.PROCESS), *reports]

    def end_grants(self) -> tuple[list[Leased], list[Report]]:
        """
        End all open grants, because this daemon takes a new identity. Their allocations return here.

        Some grants may have arrived. Then the receivers refuse when this daemon asks for their addresses.
        """
        return self._take_back(self.grants.records())

    def _take_back(self, grants: Iterable[PendingGrant]) -> tuple[list[Leased], list[Report]]:
        """Take back the allocations of grants that have not arrived, but not their unused addresses."""
        back: list[Leased] = []
        reports: list[Report] = []
        for grant in grants:
            if grant.acknowledged:
                continue
            for allocation in grant.allocations:
                if allocation.waits:
                    continue  # the decision that removes the receiver, or this identity, keeps the name
                kept, new_reports = keep_allocation(self._local, allocation, grant.receiver.name)
                if kept is not None:
                    back.append(Leased(kept))
                reports += new_reports
        return back, reports

    def _remaining_part(self, grant: PendingGrant) -> PendingGrant | None:
        """The part of a grant that is still valid after a decision, or None."""
        if self._local.trust.is_removed(grant.receiver):
            return None
        inside = self._local.pools.clip
        left = [
            RingRuns(part.ring, tuple(left for run in part.runs for left in inside(part.ring, run)))
            for part in grant.parts
        ]
        left = [part for part in left if part.runs]
        return replace(grant, ring=left[0].ring, runs=left[0].runs, also=tuple(left[1:])) if left else None

    def _donate(self, pool_slice: PoolSlice, request: SpaceRequest, asker: Peer) -> Range | None:
        """Take free addresses for a peer out of this daemon's space. None if there are none to give."""
        pool_space, home = self._local.pools.spaces[pool_slice], self.home_ranges.of(pool_slice)
        if request.need is Need.REFILL and request.within:  # it collects its home ranges
            return take_home_range(
                pool_space, request.within, home, self._local.rings[request.ring], self._local.me, asker
            )
        return take_donation(
            pool_space, request, home, self._local.settings.watermark(pool_space.owned, pool_space.size)
        )

    def survey(self, header: Header, survey: PieceSurvey) -> list[Step]:
        """Tell a peer that assembles a block which of the pieces are free here as a whole."""
        if not self._local.readiness.serving:
            return refuse(header, survey, RefusalReason.NOT_READY)
        pool_slice = PoolSlice(survey.pool, survey.ring)
        free = tuple(addresses for addresses in survey.pieces if self._is_free(pool_slice, addresses))
        return [SendMessage(header.endpoint, PieceFindings(survey.request, free))]

    def give_piece(self, header: Header, request: PieceRequest, now: float) -> list[Step]:
        """Grant exactly the requested piece, or refuse."""
        if self.grants.answered(header.sender, request.request):
            return []
        if not self._local.readiness.serving or not self.can_receive(header.sender):
            return refuse(header, request, RefusalReason.NOT_READY)
        pool_slice = PoolSlice(request.pool, request.ring)
        pool_space = self._local.pools.spaces.get(pool_slice)
        collecting = None if pool_space is None else pool_space.collecting
        mine = collecting is not None and collecting.meet(request.piece) and self._local.me < header.sender
        # The order of names breaks the tie, or two daemons could swap pieces forever.
        if mine or not self._is_free(pool_slice, request.piece, header.sender):
            return refuse(header, request, RefusalReason.NONE_FREE)
        # All loans in it are the sender's, or `_is_free` would have refused.
        lent = meeting(self._local.loans.ranges(pool_slice.ring), request.piece)
        cooling = [CoolingRange(pool_slice.ring, addresses) for addresses in lent]
        return self.grant(request.ring, request.piece, header.sender, request.request, now, cooling)

    def can_receive(self, peer: Peer) -> bool:
        """Whether a peer may get addresses: it is reachable, and not leaving, removed or marked."""
        return is_present(peer, self._membership) and not self._is_barred(peer)

    def _is_free(self, pool_slice: PoolSlice, addresses: Range, asker: Peer | None = None) -> bool:
        """
        Whether a whole range is free here and can be allocated.

        In a pool with `per_node`, allocations of `asker` may be in it, but nothing else, and no part of this
        daemon's own block.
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
        left = subtract([addresses], (loan.loan.range for loan in loans if loan.holder == asker))
        return not self._local.allocations.within(pool_slice.ring, addresses) and all(
            self._local.exclusive(pool_slice.ring, part) == (part,)
            and all(
                space.space.free_within(piece) == piece.size  # also of reserved addresses
                for space, piece in self._local.pools.spaces_in(pool_slice.ring, part)
            )
            for part in left
        )

    def defragment(self, now: float, *, busy: bool) -> list[Step]:
        """
        If it is time, give free islands to owners of neighbouring ranges, and spread shared ranges.

        Args:
            now: Seconds on the monotonic clock.
            busy: Whether clients here wait, or this daemon leaves or is cordoned. Then nothing is given.
        """
        if now < self.defragment_timer.wake_at:
            return []
        self.defragment_timer.restart(now)
        if busy:
            return []
        alive = (neighbour.peer for neighbour in self._membership.alive())
        staying = (peer for peer in alive if not self._local.cordons.has(peer, now))
        receivers = [peer for peer in staying if not self._is_barred(peer)]
        found = islands(self._local, receivers, self.home_ranges)
        if not found:
            self.defragment_timer.stop()
        gifts = [(ring, addresses, receiver) for ring, addresses, receiver in found if receiver is not None]
        steps = [step for gift in gifts[:GIFTS_MAX] for step in self.grant(*gift, UNSOLICITED, now)]
        if receivers:
            for ring, addresses in self.shared_ranges.take_surplus():
                steps += self.grant(ring, addresses, self._rng.choice(receivers), UNSOLICITED, now)
        return steps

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
        Transfer a range to a member.

        Args:
            ring: The ring of the range.
            addresses: The range. What is free of it here is taken out.
            receiver: The member.
            request: The number of its request. `UNSOLICITED`: there was none.
            now: Seconds on the monotonic clock.
            cooling: The parts that must cool down at the receiver.
        """
        event = "space-drifted" if request == UNSOLICITED else "space-granted"
        change = self._local.give_away(ring, addresses, receiver)
        assert change.persist is not None, "a grant raises epochs, so it always changes the ring"
        contents = TransferredContents((change,), (), tuple(cooling), change.persist)
        return self._send(contents, receiver, request, event, now)

    def _all_in_use(self, request: SpaceRequest) -> bool:
        """Whether the request names single addresses of this daemon, and all are in use."""
        lent = self._local.loans.ranges(request.ring)
        return bool(request.within) and all(
            addresses.size == 1
            and self._local.rings.owns(request.ring, addresses)
            and (meeting(lent, addresses) or self._local.allocations.at(request.ring, addresses.start))
            for addresses in request.within
        )


def refuse(
    header: Header, request: PeerMessage, reason: RefusalReason, held: Allocation | None = None
) -> list[Step]:
    """Answer the request of a member with a refusal. `held` is as in `SpaceRefusal`."""
    return [SendMessage(header.endpoint, SpaceRefusal(request.request, reason, held))]
