"""
Moves allocations and cooldowns together with their addresses when a range changes its owner.

One daemon, the donor, transfers address ranges to another, the receiver, in a `Grant` message. This module
packs the contents of those ranges on the donor (`take_contents`), and unpacks them on the receiver
(`accept_contents`). The donor deletes the allocations in the same commit that persists the grant, so an
allocation is never separated from its address.

The change of owner is also recorded in the ring, the replicated map from addresses to owners. Gossip can
deliver the new ring entry before the grant, and the receiver would then mistake allocated addresses for free
ones. So the receiver does not use a range that may contain allocations until its grant has arrived, and
`LocalState.awaited` returns the ranges that are in this state. A range may contain allocations if the donor
is leaving the cluster, if it moves with a sticky name (see `state/sticky_names.py`), or if it is part of a
`per_node` block with a gateway. The donor signals the last two cases in the version number of the ring entry
(see `ring.changes.may_move_name`).

When the grant of an awaited range arrives, the receiver rewrites the ring entry with itself as the author.
The new entry is durable proof that the grant was accepted, so even after a crash, a retransmitted grant
cannot restore allocations that have been released in the meantime.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace

from ring.address import Range, meeting, subtract, union
from ring.changes import grant
from ring.ring import Peer, Ring, Run
from weaveipam.core.protocol.effects import Durability, Persist, Report, Step
from weaveipam.core.protocol.messages.anti_entropy import Ownership
from weaveipam.core.protocol.messages.transfer import Grant
from weaveipam.core.protocol.name_pools import describe_address_ranges
from weaveipam.core.protocol.records import Departing, Leased, Lent, Record
from weaveipam.core.protocol.values import NAMES, Allocation, CoolingRange, RingId
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.replicas import (
    belongs_to_node,
    inherited_from,
    renamed_key,
    share_with_record,
)
from weaveipam.core.state.rings import RingChange, combine
from weaveipam.core.state.sticky_names import can_adopt, is_already_here, lose_name


@dataclass(frozen=True, slots=True)
class TransferredContents:
    """The ranges, allocations and cooldowns that leave this daemon with one grant."""

    changes: tuple[RingChange, ...]
    """The ownership changes, one for each ring."""
    allocations: tuple[Allocation, ...]
    cooling: tuple[CoolingRange, ...]
    persist: Persist
    """The write that must be in the same commit as the grant's record."""
    loans: tuple[Lent, ...] = ()
    """
    The addresses in the grant that a third member is still using (see `state/foreign.py`).

    The grant must list them, because that member may be down, and unable to notify the new owner itself.
    """


def take_contents(
    local: LocalState, parts: Mapping[RingId, Sequence[Range]], receiver: Peer
) -> TransferredContents:
    """Reassigns ranges to `receiver`, and removes their allocations and cooldowns from the local state."""
    allocations: dict[tuple[str, str], Allocation] = {}
    cooling: list[CoolingRange] = []
    loans: list[Lent] = []
    for ring, ranges in parts.items():
        for addresses in ranges:
            for allocation in local.allocations.within(ring, addresses):
                allocations[allocation.network, allocation.key] = allocation
            for pool_space, piece in local.pools.spaces_in(ring, addresses):
                cooling += [CoolingRange(ring, part) for part in pool_space.space.cooling_within(piece)]
            cooling += [CoolingRange(ring, loan) for loan in meeting(local.loans.ranges(ring), addresses)]
            local.loans.release_granted(receiver, ring, addresses)
            loans += [
                replace(lent, loan=replace(lent.loan, range=part))
                for lent in local.loans.meeting(ring, addresses)
                if lent.holder != receiver and (part := lent.loan.range.meet(addresses))
            ]
            local.pools.lose(ring, addresses)
            local.changes.lost.append((ring, addresses))
    moves_name = any(each.name or not belongs_to_node(each) for each in allocations.values())
    changes = [
        _reassign(local, ring, ranges, receiver, moves_name=moves_name) for ring, ranges in parts.items()
    ]
    dropped = tuple(key for allocation in allocations.values() for key in local.drop_allocation(allocation))
    persist = combine(*(change.persist for change in changes), Persist((), dropped, Durability.HOST))
    return TransferredContents(
        tuple(changes), tuple(allocations.values()), tuple(cooling), persist, tuple(loans)
    )


def note_departing(local: LocalState, peer: Peer, attempt: int) -> list[Step]:
    """
    Persists that a member is leaving the cluster.

    From now on, every range whose ring entry was written by that member counts as awaited. So this daemon
    first makes itself the author of the ranges that it has already received from the member.
    """
    changes = []
    if peer not in local.departing:
        for ring in local.pools.rings():
            runs = [run for run in local.rings[ring].owned_by(local.me) if run.author == peer]
            granted = (run.range for run in runs)
            changes.append(_reassign(local, ring, subtract(granted, local.awaited(runs)), local.me))
    local.departing[peer] = attempt
    return _commit(changes, Persist((Departing(peer, attempt),), (), Durability.HOST))


def forget_departed(local: LocalState, peer: Peer, now: float) -> list[Step]:
    """
    Stops treating a member as leaving, because it is gone or has cancelled its leave.

    After a completed leave, all of the member's grants have arrived. If the member was removed instead, some
    may never arrive, so the awaited addresses become usable now. They start a cooldown, because this daemon
    cannot know which of them were released a moment ago.
    """
    changes = []
    for ring in local.pools.rings():
        awaited = local.awaited(run for run in local.rings[ring].owned_by(local.me) if run.author == peer)
        changes.append(_reassign(local, ring, awaited, local.me))
        for addresses in awaited:
            local.receive_awaited(ring, addresses, now)
            local.start_cooldown(ring, addresses, now)
    attempt = local.departing.pop(peer, None)
    deletion = (
        None if attempt is None else Persist((), (Departing(peer, attempt).record_key,), Durability.HOST)
    )
    return _commit(changes, deletion)


def resolve_stale_waits(local: LocalState, now: float) -> list[Step]:
    """
    Makes awaited ranges usable at startup if their grant has in fact already arrived.

    A grant must have arrived if this daemon has received the sticky name that uses the range. It must also
    have arrived if the donor is not leaving, and this daemon is not waiting for any sticky name from that
    donor.

    COMPAT(0.2.0, stored): that release accepted such grants without rewriting their ring entries, so the
    ranges still appear to be awaited.
    """

    def is_received_sticky_name(allocation: Allocation) -> bool:
        return bool(allocation.name) and local.has_received(*allocation.name_place)

    awaited = [(ring, run) for ring, run in local.rings.owned() if local.awaited([run])]
    # The donors whose grants may still be outstanding. `NAMES` is the range of hidden addresses that
    # represent sticky names in the ring.
    pending_donors = {run.author for _, run in awaited if run.start in NAMES}.union(local.departing)
    stale = [
        (ring, run.range)
        for ring, run in awaited
        if run.author not in pending_donors
        or any(map(is_received_sticky_name, local.allocations.within(ring, run.range)))
    ]
    changes = [_reassign(local, ring, [addresses], local.me) for ring, addresses in stale]
    for ring, addresses in stale:
        local.receive_awaited(ring, addresses, now)
        local.start_cooldown(ring, addresses, now)
    return _commit(changes)


def _commit(changes: Sequence[RingChange], *other_writes: Persist | None) -> list[Step]:
    """Returns a single durable write for ring changes and other records, followed by the changes' gossip."""
    writes = [
        write for write in (*(change.persist for change in changes), *other_writes) if write is not None
    ]
    gossip = (step for change in changes for step in change.news)
    return [replace(combine(*writes), durability=Durability.HOST), *gossip] if writes else []


def parts_of(message: Grant) -> list[Ownership]:
    """Returns the ring entries of a grant, grouped into one `Ownership` for each ring."""
    others = (Ownership(part.ring, part.runs) for part in message.also)
    return [Ownership(message.ring, message.runs), *others]


def is_accepted_whole(parts: Sequence[Ownership], trusted: Sequence[Ring | None]) -> bool:
    """
    Returns whether this daemon may merge the ring entries for all addresses of a grant.

    `LocalState.trusted` drops the entries that must not be merged, for example because their author is being
    removed, or because they depend on a decision that this daemon has not learned yet.

    Args:
        parts: The grant's ring entries, as returned by `parts_of`.
        trusted: The result of `LocalState.trusted` for each of the parts.
    """
    granted = sum(run.size for part in parts for run in part.runs)
    return sum(run.size for ring in trusted if ring for run in ring) == granted


def is_too_early(local: LocalState, message: Grant) -> bool:
    """
    Returns whether a grant has allocations that this daemon cannot accept yet.

    A pending decision may remove their addresses from a pool, and this daemon has already told its proposer
    which of those are in use here. Or a restored disk lists the addresses for a key that has probably been
    released, which would displace the newer allocation.
    """
    is_unverified = local.allocations.receipts.is_unverified
    return any(
        meeting(local.cooldowns.withheld(ring), addresses)
        or any(map(is_unverified, local.allocations.within(ring, addresses)))
        for allocation in message.allocations
        for ring, addresses in allocation.ranges
    )


def accept_contents(
    local: LocalState, message: Grant, donor: str, changes: Sequence[RingChange], now: float
) -> list[Step]:
    """
    Accepts the allocations, cooldowns and quarantines of a grant. It is safe to repeat.

    Args:
        local: This daemon's state.
        message: The grant.
        donor: The name of the grant's sender.
        changes: The results of merging the grant's ring entries, one for each ring.
        now: Seconds on the monotonic clock.
    """
    new_ranges = {change.ring: list(change.gained) for change in changes}
    rewrites: list[RingChange] = []
    records: list[Record] = []
    reports: list[Step] = []
    for part in parts_of(message):
        awaited = _awaited_ranges(local, part.ring, part.runs)
        rewrites.append(_reassign(local, part.ring, awaited, local.me))
        for addresses in awaited:
            local.receive_awaited(part.ring, addresses, now)
        new_ranges[part.ring] += awaited
    for allocation in message.allocations:
        received, new_reports = _receive_allocation(local, allocation, donor, new_ranges, now)
        records += [] if received is None else [Leased(received)]
        reports += new_reports
    for cooling in _cooling_ranges(message, local.me):
        for gained in new_ranges.get(cooling.ring, ()):
            overlap = cooling.range.meet(gained)
            if overlap is not None:
                local.start_cooldown(cooling.ring, overlap, now)
    for record in message.quarantined:
        local.quarantine(record.ring, record.range, record.quarantined_at or 0)
    allocations = Persist(tuple(records), (), Durability.HOST) if records else None
    return [*_commit(rewrites, allocations), *reports]


def _cooling_ranges(message: Grant, me: Peer) -> list[CoolingRange]:
    """Returns the ranges of a grant that need a cooldown, including those that were lent to this node."""
    own_loans = (
        CoolingRange(lent.loan.ring, lent.loan.range) for lent in message.lent if lent.holder.name == me.name
    )
    return [*message.cooling, *own_loans]


def _reassign(
    local: LocalState, ring: RingId, ranges: Iterable[Range], owner: Peer, *, moves_name: bool = False
) -> RingChange:
    """
    Writes new ring entries that assign some of this daemon's ranges to `owner`.

    If `owner` is another daemon, this transfers the ranges. If it is this daemon, only the version and author
    of the entries change, so the ranges cannot count as awaited any more. `moves_name` signals to the new
    owner that a sticky name moves with the ranges.
    """
    grants = (
        grant(local.rings[ring], addresses, local.me, owner, moves_name=moves_name) for addresses in ranges
    )
    return local.rings.merge(ring, Ring.of([run for change in grants for run in change]))


def _awaited_ranges(local: LocalState, ring: RingId, runs: Iterable[Run]) -> list[Range]:
    """Returns the ranges of a grant that are still awaited, according to the current entries of the ring."""
    # Skip the entries that have been rewritten since.
    pieces = [
        piece
        for run in runs
        for piece in local.rings[ring].within(run.range)
        if piece.statement == run.statement
    ]
    return local.awaited(pieces)


def _receive_allocation(
    local: LocalState,
    allocation: Allocation,
    donor: str,
    new_ranges: Mapping[RingId, Sequence[Range]],
    now: float,
) -> tuple[Allocation | None, list[Report]]:
    """Accepts a transferred allocation if its addresses are in `new_ranges`, the newly usable ranges."""
    ranges = allocation.ranges
    # For an idle sticky name, which no client is using, only the hidden address that represents the name must
    # be new. That address comes last.
    must_be_new = ranges[-1:] if allocation.is_idle else ranges
    if any(subtract([addresses], union(new_ranges.get(ring, ()))) for ring, addresses in must_be_new):
        return None, []  # a retransmitted grant: the allocation may have been released since
    existing = local.allocations.get(allocation.network, allocation.key)
    if not belongs_to_node(allocation) and existing is not None and existing.ranges == ranges:
        return None, []  # this daemon had reserved the gateway before it was removed
    if allocation.is_idle and not can_adopt(local, allocation):
        return None, [] if is_already_here(local, allocation) else [lose_name(local, allocation)]
    if allocation.lacks_idle_timestamp:  # COMPAT(0.3.0, stored): its pending grants and records have no date
        allocation = local.with_timestamp(allocation, now)
    return adopt_allocation(local, allocation, donor)


def adopt_allocation(
    local: LocalState, allocation: Allocation, donor: str
) -> tuple[Allocation | None, list[Report]]:
    """
    Adopts an allocation from another daemon, and renames its key if the key is already in use here.

    Returns:
        The adopted allocation, or None if one of its addresses is already allocated here, and any reports.
    """
    ranges = allocation.ranges
    if any(local.allocations.within(ring, addresses) for ring, addresses in ranges):
        text = describe_address_ranges(ranges)
        detail = (
            f"{text} is in use twice: by key {allocation.key}, transferred from {donor}, and by a key here"
        )
        return None, [Report.error("address-in-use-twice", range=text, detail=detail)]
    key, origin = allocation.key, inherited_from(allocation) or donor
    while local.allocations.get(allocation.network, key) is not None:
        key = renamed_key(key, origin)
    renamed = allocation if key == allocation.key else allocation._replace(key=key)
    adopted = share_with_record(local.names, renamed)
    local.receive_allocation(adopted)
    if adopted == allocation:
        return adopted, []
    detail = f"{donor} transferred key {allocation.key}, which is in use here. The new key is {key}"
    return adopted, [Report.warning("key-renamed", key=key, detail=detail)]
