"""The heir's side of a removal: it adopts the sticky names and durable allocations that a decision keeps."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Collection, Iterable, Mapping, Sequence

from ring.address import Family, Range, union
from ring.ring import EMPTY, Peer, Ring
from weaveipam.core.protocol.effects import Durability, Persist, Report, Step
from weaveipam.core.protocol.records import Leased
from weaveipam.core.protocol.values import Allocation, RingId, by_ring
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.newest_record import drop_outdated, is_same, rivals_of
from weaveipam.core.state.replicas import as_inherited, is_durable_record, record_place
from weaveipam.core.state.rings import RingChange
from weaveipam.core.state.sticky_names import can_keep, has_name, lose_name
from weaveipam.core.transfer.grant_contents import keep_allocation


def gained_ranges(
    local: LocalState, changes: Sequence[RingChange], removed: Collection[Peer]
) -> dict[RingId, tuple[Range, ...]]:
    """The addresses that a decision has just brought here, or whose grant it has made void."""
    gained = [(change.ring, addresses) for change in changes for addresses in change.gained]
    if removed:
        gained += (
            (ring, run.range) for ring, run in local.rings.owned() if local.current_holder(run) in removed
        )
    return {ring: union(ranges) for ring, ranges in by_ring(gained).items()}


def inherited(
    local: LocalState, kept: Sequence[Allocation], gained: Mapping[RingId, Sequence[Range]]
) -> dict[int, Allocation]:
    """
    The allocations of `kept` that are in the `gained_ranges`, by their index.

    Those that were on their way from here together with their key come back with the grant (`Donor`).
    """
    if not gained:
        return {}
    sent = {record_place(lease) for lease in local.grants.allocations() if not lease.waits}
    # This runs for every kept allocation in one step, so it avoids creating rings and ranges.
    bounds: dict[tuple[str, Family], list[int]] = {
        ring: [bound for part in ranges for bound in (part.start, part.stop)]
        for ring, ranges in gained.items()
    }
    found = {}
    for index, allocation in enumerate(kept):
        last = allocation.addresses[-1]
        is_gained = bisect_right(bounds.get((allocation.network, last.family), ()), last.range.start) % 2
        if is_gained and not (sent and record_place(allocation) in sent):
            found[index] = allocation
    return found


def keep_newest(
    local: LocalState,
    kept: dict[int, Allocation],
    from_disk: Collection[Allocation],
    owners: Mapping[RingId, Ring],
    removed: Sequence[Peer],
    now: float,
) -> tuple[dict[int, Allocation], list[Step]]:
    """
    Where the records of an earlier identity of this daemon contradict its disk, keep the newer statement.

    Args:
        local: The state of this daemon, after the decision.
        kept: The result of `inherited`.
        from_disk: The allocations that were foreign before the decision.
        owners: The rings before the decision.
        removed: The members that it has removed.
        now: Seconds on the monotonic clock.

    Returns:
        The records to adopt, and the steps that delete outdated allocations.
    """
    if not from_disk:
        return kept, []
    by_place = {record_place(record): record for record in kept.values()}

    def is_comparable(allocation: Allocation) -> bool:
        """If it has a record too, the other one may be an equal key that was inherited from another node."""
        return allocation in from_disk and not is_same(allocation, by_place.get(record_place(allocation)))

    adopted: dict[int, Allocation] = {}
    steps: list[Step] = []
    for index, record in kept.items():
        if local.is_earlier(_former_holder(record, owners, removed)) and not _is_here(local, record):
            older, others = rivals_of(local, record, is_comparable)
            if any(is_comparable(allocation) and is_durable_record(allocation) for allocation in others):
                local.allocations.mark_changed(record_place(record))  # its end was lost
                continue
            # A container from the disk may still run, so it gives way to a machine, but not to an idle name.
            if not others and (is_durable_record(record) or all(map(is_durable_record, older))):
                steps += drop_outdated(local, older, now, record_place(record))
        adopted[index] = record
    return adopted, steps


def holder_names(
    local: LocalState, kept: Mapping[int, Allocation], owners: Mapping[RingId, Ring], removed: Sequence[Peer]
) -> dict[int, str]:
    """For each inherited allocation, the name of the member that had it. See `keep_newest` for arguments."""
    if len(removed) == 1:
        return dict.fromkeys(kept, removed[0].name)
    return {index: (_former_holder(each, owners, removed) or local.me).name for index, each in kept.items()}


def inherit(local: LocalState, kept: Iterable[tuple[Allocation, str]], now: float) -> list[Step]:
    """
    Adopt allocations of removed members, and report those whose addresses another key has.

    Args:
        local: The state of this daemon, after the decision.
        kept: The allocations, each with the name of the member that had it.
        now: Seconds on the monotonic clock.
    """
    stored: list[Leased] = []
    reports: list[Report] = []
    for allocation, holder in kept:
        if not can_keep(local, allocation):
            if not _is_here(local, allocation):
                reports.append(lose_name(local, allocation))
        elif allocation.waits:
            local.receive_allocation(idle := local.dated(allocation, now))  # its pod may have run until now
            stored.append(Leased(idle))
        else:
            adopted, conflicts = keep_allocation(local, as_inherited(allocation, holder), holder)
            stored += [] if adopted is None else [Leased(adopted)]
            reports += conflicts
    return [Persist(tuple(stored), (), Durability.HOST), *reports] if stored else [*reports]


def _is_here(local: LocalState, allocation: Allocation) -> bool:
    """Whether this daemon has the allocation already, because it has returned with its old store."""
    if allocation.name:
        return has_name(local, allocation)
    ring, address = record_place(allocation)
    return is_same(local.allocations.at(ring, address.start), allocation)


def _former_holder(
    allocation: Allocation, owners: Mapping[RingId, Ring], removed: Sequence[Peer]
) -> Peer | None:
    if len(removed) == 1:
        return removed[0]
    ring, address = record_place(allocation)
    run = owners.get(ring, EMPTY).at(address.start)
    candidates = () if run is None else (run.owner, run.author)
    return next((peer for peer in (*candidates, *removed) if peer in removed), None)
