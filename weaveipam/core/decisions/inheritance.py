"""
Determines which allocations this daemon inherits when members are removed, and stores them.

Two kinds of allocation must survive the loss of their node: durable allocations, and *sticky names*, which
reserve addresses for the next container with the same name. A sticky name is *idle* while no container uses
it. The electors store a record of each, under the first address of the allocation's last range
(`record_place`).

A decision that removes a member preserves these allocations. It lists them in `ClusterConfig.still_kept`, and
assigns their addresses to a remaining member, the *heir*. When `Acceptor` applies the decision, it uses this
module in five steps:

1. `gained_ranges` finds the addresses that this daemon has gained.
2. `inherited_allocations` selects the preserved allocations within those addresses.
3. `former_holders` finds the removed member that had each of them.
4. `keep_newest` resolves conflicts with this daemon's own disk.
5. `inherit` stores the allocations. `Adoption` calls it, in slices if there are many.

Conflicts can arise if the removed member is an earlier identity of this daemon, for example after the disk
was restored from a snapshot.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Collection, Iterable, Mapping, Sequence

from ring.address import Family, Range, union
from ring.ring import EMPTY, Peer, Ring
from weaveipam.core.protocol.decisions import ClusterConfig
from weaveipam.core.protocol.effects import Durability, Persist, Report, Step
from weaveipam.core.protocol.records import Leased
from weaveipam.core.protocol.values import Allocation, RingId, by_ring
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.newest_record import Newest, apply_newest, is_same
from weaveipam.core.state.replicas import as_inherited, as_unconfirmed, inherited_from, record_place
from weaveipam.core.state.rings import RingChange
from weaveipam.core.state.sticky_names import can_adopt, is_already_here, lose_name
from weaveipam.core.transfer.grant_contents import adopt_allocation


def gained_ranges(
    local: LocalState, changes: Sequence[RingChange], removed: Collection[Peer]
) -> dict[RingId, tuple[Range, ...]]:
    """
    Returns the addresses that this daemon has gained through a decision, by ring.

    They include addresses that a `removed` member was transferring to this daemon, because their grant will
    never arrive.
    """
    gained = [(change.ring, addresses) for change in changes for addresses in change.gained]
    if removed:
        gained += (
            (ring, run.range) for ring, run in local.rings.owned() if local.current_holder(run) in removed
        )
    return {ring: union(ranges) for ring, ranges in by_ring(gained).items()}


def inherited_allocations(
    local: LocalState, kept: Sequence[Allocation], gained: Mapping[RingId, Sequence[Range]]
) -> dict[int, Allocation]:
    """
    Returns the allocations in `kept` that this daemon inherits, keyed by their index in that sequence.

    An allocation is inherited if its `record_place` is in `gained`, the result of `gained_ranges`. The
    exception is an allocation that this daemon was itself transferring to the removed member together with
    its key, because `Donor` restores it from the unacknowledged grant.
    """
    if not gained:
        return {}
    sent_places = {record_place(sent) for sent in local.grants.allocations() if not sent.is_idle}
    # The loop visits every preserved allocation while clients wait, so it uses plain tuples and integers.
    bounds: dict[tuple[str, Family], list[int]] = {
        ring: [bound for part in ranges for bound in (part.start, part.stop)]
        for ring, ranges in gained.items()
    }
    inherited = {}
    for index, allocation in enumerate(kept):
        last = allocation.addresses[-1]
        # Starts and stops alternate in `bounds`, so an odd insertion point is inside a range.
        is_gained = bisect_right(bounds.get((allocation.network, last.family), ()), last.range.start) % 2
        if is_gained and not (sent_places and record_place(allocation) in sent_places):
            inherited[index] = allocation
    return inherited


def former_holders(
    inherited: Mapping[int, Allocation],
    config: ClusterConfig,
    owners: Mapping[RingId, Ring],
    removed: Sequence[Peer],
) -> dict[int, Peer]:
    """
    Returns the removed member that had each inherited allocation, under the same index as in `inherited`.

    The heir's ring cannot tell, because it may lack the last transfers to the removed members. Instead, the
    address's generation identifies the decision that took it, which matters if the heir has missed several.
    A decision that removes several nodes labels each allocation with its node (`orphaned_allocations`).

    Args:
        inherited: The result of `inherited_allocations`.
        config: The configuration after the decision.
        owners: The rings before the decision.
        removed: The members that this daemon has just learned to be removed. If empty, so is the result.
    """
    if len(removed) <= 1 or not inherited:
        return dict.fromkeys(inherited, removed[0]) if removed else {}
    stated = config.statement_rings
    by_decision: dict[int, list[Peer]] = {}
    for number, peer in config.removed:
        by_decision.setdefault(number, []).append(peer)

    def find_holder(allocation: Allocation) -> Peer:
        ring, address = record_place(allocation)
        taken = stated.get(ring, EMPTY).at(address.start)
        candidates = removed if taken is None else by_decision.get(taken.token.generation, removed)
        origin = inherited_from(allocation)
        labelled = [peer for peer in candidates if peer.name == origin]
        # COMPAT(0.9.0, stored): decisions of that release do not label a removed member's own allocations.
        run = owners.get(ring, EMPTY).at(address.start)
        last_known = [] if run is None else [peer for peer in (run.owner, run.author) if peer in candidates]
        return (labelled or last_known or candidates)[0]

    return {index: find_holder(allocation) for index, allocation in inherited.items()}


def possibly_outdated(local: LocalState) -> frozenset[Allocation]:
    """
    Returns the allocations that an earlier identity may have made, and released since.

    Most of them are foreign. But this daemon can reclaim an address before it has verified the allocation.
    """
    return frozenset((*local.foreign.all(), *local.allocations.receipts.unverified()))


def keep_newest(
    local: LocalState,
    inherited: dict[int, Allocation],
    from_disk: Collection[Allocation],
    holders: Mapping[int, Peer],
    now: float,
) -> tuple[dict[int, Allocation], list[Step]]:
    """
    Resolves conflicts between inherited allocations and this daemon's disk in favour of the newer version.

    A daemon that takes a new identity keeps the allocations on its disk. When its earlier identity is
    removed, it can inherit the electors' records of that identity, and such a record can have the same key or
    address as an allocation on the disk. `apply_newest` decides between them.

    Args:
        local: The state of this daemon, after the decision.
        inherited: The result of `inherited_allocations`.
        from_disk: The result of `possibly_outdated` before the decision.
        holders: The result of `former_holders`.
        now: Seconds on the monotonic clock.

    Returns:
        The entries of `inherited` to adopt, and the steps that update or delete the outdated local
        allocations.
    """
    if not from_disk:
        return inherited, []
    by_place = {record_place(record): record for record in inherited.values()}

    def is_comparable(allocation: Allocation) -> bool:
        """
        Returns whether a local allocation may be an older or newer version of an inherited record.

        That is not the case if `inherited` contains the allocation's own record, because a second record with
        the same key may then describe an unrelated allocation that came from another node.
        """
        return allocation in from_disk and not is_same(allocation, by_place.get(record_place(allocation)))

    adopted: dict[int, Allocation] = {}
    steps: list[Step] = []
    for index, record in inherited.items():
        if local.is_earlier(holders.get(index)) or _is_stored(local, record):
            newest, changes = apply_newest(local, record, is_comparable, now)
            steps += changes
            if newest is Newest.DISK:
                continue  # the reconciliation of the gained addresses ends the record
        adopted[index] = record
    return adopted, steps


def inherit(local: LocalState, inherited: Iterable[tuple[Allocation, str]], now: float) -> list[Step]:
    """
    Stores inherited allocations at this daemon, and reports those that cannot be kept.

    An allocation is lost if another key uses one of its addresses, or if no pool contains them any more.

    Args:
        local: The state of this daemon, after the decision.
        inherited: The allocations, each with the name of the removed member that had it.
        now: Seconds on the monotonic clock.
    """
    stored: list[Leased] = []
    reports: list[Report] = []
    for allocation, holder in inherited:
        if not can_adopt(local, allocation):
            if not _is_stored(local, allocation):
                reports.append(lose_name(local, allocation))
        elif allocation.is_idle:
            # The allocation is an idle sticky name. Its idle time starts now, because its pod may have been
            # running until the removal.
            idle = local.with_timestamp(allocation, now)
            local.receive_allocation(idle)
            stored.append(Leased(idle))
        else:
            adopted, conflicts = adopt_allocation(local, _with_labels(local, allocation, holder), holder)
            if adopted is not None:
                stored.append(Leased(adopted))
            reports += conflicts
    return [Persist(tuple(stored), (), Durability.HOST), *reports] if stored else [*reports]


def _with_labels(local: LocalState, allocation: Allocation, holder: str) -> Allocation:
    """
    Labels an inherited allocation that this daemon's disk lacks.

    If the daemon has recalled this node's keys without finding it, its record had reached only a minority.
    Its client may have released the key since, or may still use the addresses.
    """
    inherited = as_inherited(allocation, holder)
    is_own_key = not allocation.name and inherited_from(inherited) == local.me.name
    return as_unconfirmed(inherited) if is_own_key and local.allocations.receipts.has_recalled else inherited


def _is_stored(local: LocalState, allocation: Allocation) -> bool:
    """Returns whether this daemon already has the allocation, because it has rejoined with its old store."""
    if allocation.name:
        return is_already_here(local, allocation)
    ring, address = record_place(allocation)
    return is_same(local.allocations.at(ring, address.start), allocation)
