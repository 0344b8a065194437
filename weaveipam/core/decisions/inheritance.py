"""The heir's side of a removal: it adopts the sticky names and durable allocations that a decision keeps."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence

from ring.address import meeting, union
from ring.ring import EMPTY, Peer, Ring
from weaveipam.core.protocol.effects import Durability, Persist, Report
from weaveipam.core.protocol.records import Leased
from weaveipam.core.protocol.values import Allocation, RingId, by_ring
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.replicas import as_inherited, record_place
from weaveipam.core.state.rings import RingChange
from weaveipam.core.state.sticky_names import can_keep, has_name, lose_name
from weaveipam.core.transfer.grant_contents import keep_lease


def inherited(
    local: LocalState, kept: Iterable[Allocation], changes: Sequence[RingChange], removed: Collection[Peer]
) -> list[Allocation]:
    """
    The allocations of `kept` that a decision has just brought here, or whose grant it has made void.

    Those that were on their way from here together with their key come back with the grant (`Giver`).
    """
    sent = {record_place(lease) for lease in local.grants.leases() if not lease.waits}
    parts = by_ring((change.ring, addresses) for change in changes for addresses in change.gained)
    gained = {ring: union(ranges) for ring, ranges in parts.items()}
    found = []
    for allocation in kept:
        ring, address = place = record_place(allocation)
        if place in sent:
            continue
        if meeting(gained.get(ring, ()), address) or (
            local.holder_at(ring, address.start) in removed and local.rings.owns(ring, address)
        ):
            found.append(allocation)
    return found


def inherit(
    local: LocalState,
    kept: Iterable[Allocation],
    owners: Mapping[RingId, Ring],
    removed: Sequence[Peer],
    now: float,
) -> tuple[Persist | None, list[Report]]:
    """
    Adopt allocations of removed members, and report those whose addresses another key has.

    Args:
        local: The state of this daemon, after the decision.
        kept: The result of `inherited`.
        owners: The rings before the decision.
        removed: The members that it has removed.
        now: Seconds on the monotonic clock.
    """
    stored: list[Leased] = []
    reports: list[Report] = []
    for allocation in kept:
        if not can_keep(local, allocation):
            if not _is_here(local, allocation):
                reports.append(lose_name(local, allocation, now))
        elif allocation.waits:
            idle = local.dated(allocation, now)  # its pod may have run until now
            local.receive_lease(idle)
            stored.append(Leased(idle))
        else:
            former = _former_holder(allocation, owners, removed) or local.me
            adopted, said = keep_lease(local, as_inherited(allocation, former), former.name)
            stored += [] if adopted is None else [Leased(adopted)]
            reports += said
    return Persist(tuple(stored), (), Durability.HOST) if stored else None, reports


def _is_here(local: LocalState, allocation: Allocation) -> bool:
    """Whether this daemon has the allocation already, because it has returned with its old store."""
    if allocation.name:
        return has_name(local, allocation)
    here = local.leases.get(allocation.network, allocation.key)
    return here is not None and here.ranges == allocation.ranges


def _former_holder(
    allocation: Allocation, owners: Mapping[RingId, Ring], removed: Sequence[Peer]
) -> Peer | None:
    ring, address = record_place(allocation)
    run = owners.get(ring, EMPTY).at(address.start)
    candidates = () if run is None else (run.owner, run.author)
    return next((peer for peer in (*candidates, *removed) if peer in removed), None)
