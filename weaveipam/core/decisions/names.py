"""
Computes what a decision does with names and durable allocations.

A *name* is a sticky name or a cluster-wide key. To ensure that only one daemon uses it, each name is hashed
to a hidden *name address*, which has an owner like any other address. The electors (voting members) store a
*record* of each name in use and of each durable allocation, and a tombstone (*end*) when one is released. A
decision uses these records in two ways:

- It takes the unused name addresses of an unreachable owner, so that other members can serve new names. The
  unused ranges are called *gaps*.
- It preserves the names and durable allocations of removed members, and assigns each of them to a remaining
  member, its *heir*.

A *run* or *statement* is an entry of a ring. It has a range, an owner, the member that wrote it (the
*author*), and a version (the *token*). A record's *place* is the ring and address under which it is stored,
and its field `kept` is the allocation that it preserves.
"""

from __future__ import annotations

from bisect import bisect_right, insort
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from heapq import nlargest
from itertools import chain, cycle, pairwise
from operator import attrgetter
from typing import NamedTuple

from ring.address import Family, Range, meeting, subtract
from ring.ring import EMPTY, Peer, Ring, Run, Token
from weaveipam.core.protocol.decisions import ClusterConfig, NameRecord, RingRanges
from weaveipam.core.protocol.values import NAMES, Allocation, RingId, RingRuns, by_ring
from weaveipam.core.state.extent import merge_spans, subtract_spans
from weaveipam.core.state.name_store import Place
from weaveipam.core.state.replicas import as_inherited, is_name_place, record_place

_START = attrgetter("start")


def stores_records(member: Peer, electors: Collection[Peer]) -> bool:
    """
    Returns whether a member may store records.

    Electors do. If there is only one elector, any member may, because that elector keeps a copy on another
    member, its *standby*.
    """
    return member in electors or len(electors) == 1


def unused_names(
    space: Iterable[RingRanges],
    rings: Mapping[RingId, Ring],
    owners: Collection[Peer],
    records: Iterable[NameRecord],
) -> tuple[RingRanges, ...]:
    """
    Returns the unused name addresses in `space` that `owners` own or are transferring to another member.

    A name address is unused if it has no record. A transfer is recognized by the statement's author, which
    remains the donor until the receiver has the grant and reissues the statement.
    """
    used = by_ring(record.place for record in records)
    unused = []
    for span in space:
        runs = (run for part in span.ranges for run in rings.get(span.ring, EMPTY).within(part))
        owned = [run.range for run in runs if run.owner in owners or run.author in owners]
        unused.append(RingRanges(span.ring, subtract(owned, used.get(span.ring, ()))))
    return merge_spans(unused)


def select_gaps(unused: Sequence[RingRanges], wanted: Iterable[Place], count: int) -> tuple[RingRanges, ...]:
    """
    Selects the gaps that one decision takes: the `count` largest, and those that contain `wanted` names.

    The number is limited because each gap adds two runs to the ring, and every member must apply them all in
    one step. Later decisions take the other gaps when clients need them.
    """
    gaps = [(span.ring, gap) for span in unused for gap in span.ranges]
    chosen = nlargest(count, gaps, key=lambda gap: gap[1].size)
    by_rings = {span.ring: span.ranges for span in unused}
    for ring, address in wanted:
        ranges = by_rings.get(ring, ())
        if meeting(ranges, address):
            chosen.append((ring, ranges[bisect_right(ranges, address.start, key=_START) - 1]))
    return merge_spans(RingRanges(ring, tuple(ranges)) for ring, ranges in by_ring(chosen).items())


def assign_ranges(owner: Peer, spans: Iterable[RingRanges], generation: int) -> Iterator[RingRuns]:
    """Yields the statements with which a decision assigns addresses to one member."""
    for span in spans:
        runs = (Run(part.start, part.stop, Token(generation, 0), owner, owner) for part in span.ranges)
        yield RingRuns(span.ring, tuple(runs))


class _Orphan(NamedTuple):
    """An allocation in a record of a removed member."""

    allocation: Allocation
    is_current: bool
    """Whether the record has the ring's token. A release raises that token, but so does coalescing."""
    origin: Peer | None
    """The owner, if the key is an ordinary key of the owner's node, and otherwise None."""


def orphaned_allocations(
    records: Iterable[NameRecord], rings: Mapping[RingId, Ring], removed: Collection[Peer]
) -> tuple[Allocation, ...]:
    """
    Returns the sticky names and durable allocations that removed members had, or were transferring.

    If a release has not reached the electors, two records can contain the same key or the same address. The
    later record then wins.
    """
    has_several_nodes = len({peer.name for peer in removed}) > 1
    orphans: list[_Orphan] = []
    for record in records:
        run = rings.get(record.ring, EMPTY).at(record.address.start)
        if record.kept is None or run is None:
            continue  # the record preserves nothing, or its address is in no pool
        holder = _removed_holder(record, run, removed)
        if holder is None or _may_have_been_released(record, record.kept, rings, removed):
            continue
        allocation = record.kept
        # A decision carries only the allocation, and not its record, so the origin becomes a label.
        if _was_inherited(record, run):
            allocation = as_inherited(allocation, record.origin)
        if has_several_nodes and not allocation.is_idle:  # an heir's ring may not show which node had it
            allocation = as_inherited(allocation, holder.name)
        origin = run.owner if record.origin == run.owner.name else None
        orphans.append(_Orphan(allocation, run.token == record.token, origin))
    allocations = _without_reallocated_addresses(_without_reallocated_keys(orphans))
    return tuple(sorted(allocations, key=_place_order))


def _removed_holder(record: NameRecord, run: Run, removed: Collection[Peer]) -> Peer | None:
    """Returns the removed member that may have had a record's allocation. `run` covers the record's place."""
    if run.owner in removed:
        return run.owner
    if run.author not in removed:
        return None  # only remaining members have had the address since
    # A removed member was transferring the address to a remaining one, so the grant may be lost.
    has_arrived = not is_name_place(record.place) and record.token >= run.token
    return None if has_arrived else run.author


def _may_have_been_released(
    record: NameRecord, allocation: Allocation, rings: Mapping[RingId, Ring], removed: Collection[Peer]
) -> bool:
    """
    Returns whether a record may have outlived its allocation without a tombstone.

    COMPAT(0.2.0, stored): electors stored no tombstones, and their records have no `number`. An address that
    a remaining member owns is then the only sign of a release.
    """
    return not record.number and any(owner not in removed for owner in owners_of(allocation, rings))


def _was_inherited(record: NameRecord, run: Run) -> bool:
    """Returns whether a record's key belongs to a node that neither owns nor has transferred its address."""
    return record.origin not in {"", run.owner.name, run.author.name}


def _without_reallocated_addresses(orphans: Sequence[_Orphan]) -> list[Allocation]:
    """Returns the allocations. Of two with the same address, the current or else the later one stays."""
    allocations = [orphan.allocation for orphan in orphans]
    if not _may_overlap(allocations):
        return allocations
    ranked = sorted(orphans, key=attrgetter("is_current", "allocation.since"), reverse=True)
    return _without_overlaps(orphan.allocation for orphan in ranked)


def _without_reallocated_keys(orphans: list[_Orphan]) -> list[_Orphan]:
    """
    Returns the orphans without those whose daemon has released the key and allocated it again.

    Both the timestamps and the token must indicate the release. In doubt both allocations stay, because a
    leak does less harm than a duplicate IP.
    """
    if len({orphan.allocation.key for orphan in orphans}) == len(orphans):
        return orphans
    latest = {
        (origin, allocation.network, allocation.key): allocation.since
        for allocation, _, origin in sorted(orphans, key=attrgetter("allocation.since"))
    }

    def was_released(orphan: _Orphan) -> bool:
        allocation, is_current, origin = orphan
        if origin is None or is_current or not allocation.since:
            return False
        return allocation.since < latest[origin, allocation.network, allocation.key]

    return [orphan for orphan in orphans if not was_released(orphan)]


def _may_overlap(allocations: Iterable[Allocation]) -> bool:
    """Returns whether two allocations may share an address. This quick check ignores their networks."""
    bounds = sorted(
        (address.range.start, address.range.stop)
        for allocation in allocations
        for address in allocation.addresses
    )
    return any(start < stop for (_, stop), (start, _) in pairwise(bounds))


def _without_overlaps(allocations: Iterable[Allocation]) -> list[Allocation]:
    """Returns the allocations in order, and skips each one that shares an address with one already kept."""
    used_ranges: dict[RingId, list[Range]] = {}
    disjoint: list[Allocation] = []
    for allocation in allocations:
        ranges = allocation.ranges
        if not any(meeting(used_ranges.get(ring, ()), addresses) for ring, addresses in ranges):
            disjoint.append(allocation)
            for ring, addresses in ranges:
                insort(used_ranges.setdefault(ring, []), addresses, key=_START)
    return disjoint


def _place_order(allocation: Allocation) -> tuple[str, int, int]:
    """
    Returns a sort key for the address under which an allocation's record is filed.

    The order is that of `record_place`, but this key is several times faster to compute.
    """
    last = allocation.addresses[-1]
    return allocation.network, last.family, last.range.start


def assign_heirs(
    kept: Iterable[Allocation],
    members: Sequence[Peer],
    rings: Mapping[RingId, Ring],
    removed: Collection[Peer],
) -> dict[Peer, tuple[RingRanges, ...]]:
    """
    Returns the addresses that each remaining member gets, so that every preserved allocation has one owner.

    Each removed member has one heir. The heir gets the entire runs that contain the member's allocations, so
    that the ring does not grow with the number of allocations. A member with the same name is preferred as
    the heir, because the clients on a host whose disk was replaced still use that host's daemon. An
    allocation that was being transferred goes to the member that already owns a part of it.
    """
    namesakes, round_robin = {member.name: member for member in members}, cycle(members)
    heirs = {peer: namesakes.get(peer.name) or next(round_robin) for peer in sorted(removed)}
    remaining = frozenset(members)
    # Heirs get entire runs. Only an allocation with several owners is assigned address by address.
    runs_by_heir: dict[Peer, set[tuple[RingId, Run]]] = {}
    spans_by_heir: dict[Peer, list[RingRanges]] = {}
    last_runs: dict[tuple[str, Family], Run] = {}  # a shortcut: the runs of the last allocation, by ring
    for allocation in kept:
        if _is_within(allocation, last_runs):
            continue
        runs = [
            (ring, run) for ring, part in allocation.ranges for run in _overlapping_runs(rings, ring, part)
        ]
        owners = [run.owner for _, run in runs]
        if len(set(owners)) == 1 and owners[0] in heirs:
            runs_by_heir.setdefault(heirs[owners[0]], set()).update(runs)
            last_runs = dict(runs)
            continue
        receivers = [owner for owner in owners if owner in remaining] or [heirs.get(owners[-1], members[0])]
        spans = (RingRanges(ring, (addresses,)) for ring, addresses in allocation.ranges)
        spans_by_heir.setdefault(receivers[-1], []).extend(spans)
    assigned_individually = merge_spans(chain(*spans_by_heir.values()))
    for heir, parts in runs_by_heir.items():
        ranges = by_ring((ring, run.range) for ring, run in parts)
        inherited = (RingRanges(ring, tuple(ring_ranges)) for ring, ring_ranges in ranges.items())
        spans_by_heir.setdefault(heir, []).extend(subtract_spans(inherited, assigned_individually))
    return {member: merge_spans(spans) for member, spans in spans_by_heir.items()}


def assign_contested(
    kept: Sequence[Allocation],
    records: Iterable[NameRecord],
    foreign_uses: Mapping[Peer, Sequence[RingRanges]],
    members: Sequence[Peer],
    rings: Mapping[RingId, Ring],
) -> dict[Peer, tuple[RingRanges, ...]]:
    """
    Returns the addresses, by heir, of the preserved allocations that conflict with a remaining member's key.

    A member that uses such an address is either a *claimant*, whose key may be the record's own allocation,
    or a *rival*. A rival's key dates from before that member's own removal, so it must not displace the
    record. An allocation without rivals is omitted, because `assign_heirs` is right for it.
    """
    contested = _overlapping(kept, merge_spans(chain(*foreign_uses.values()))) if foreign_uses else ()
    if not contested:
        return {}
    origins = {record.place: record.origin for record in records if record.origin}
    uses = {user: {span.ring: span.ranges for span in spans} for user, spans in foreign_uses.items()}
    remaining = frozenset(members)
    spans_by_heir: dict[Peer, list[RingRanges]] = {}
    for allocation in contested:
        ranges = allocation.ranges
        runs = [(ring, run) for ring, part in ranges for run in rings.get(ring, EMPTY).within(part)]
        taken = [(ring, run) for ring, run in runs if run.owner not in remaining]
        origin = origins.get(record_place(allocation), "")
        users = {user for user in uses if any(meeting(uses[user].get(ring, ()), at) for ring, at in ranges)}
        claimants = {user for user in users if _may_have_original(user, uses[user], taken, origin)}
        rivals = users - claimants
        if not rivals:
            continue
        owners = [run.owner for _, run in runs if run.owner in remaining]
        if heir := _heir_despite_rivals(rivals, owners, claimants & remaining, members):
            spans_by_heir.setdefault(heir, []).extend(RingRanges(ring, (part,)) for ring, part in ranges)
    return {heir: merge_spans(spans) for heir, spans in spans_by_heir.items()}


def _heir_despite_rivals(
    rivals: Collection[Peer], owners: Sequence[Peer], claimants: Collection[Peer], members: Sequence[Peer]
) -> Peer | None:
    """
    Returns the heir of an allocation whose addresses rivals use, or None if only a rival could inherit it.

    A rival's pod may still be running. With another heir, both members keep reporting the duplicate IP.
    Without one, the record is reported as lost, because the pod's addresses must not become free.

    Args:
        rivals: The members that must not inherit the allocation.
        owners: The remaining members that already own a part of the allocation, in the order of its ranges.
        claimants: The remaining members that may have the original allocation.
        members: All remaining members.
    """
    if owners:  # a decision takes no address from a remaining member
        return None if owners[-1] in rivals else owners[-1]
    if claimants:  # the heir compares the record with its own allocation
        return min(claimants)
    return next((member for member in members if member not in rivals), None)


def _overlapping(allocations: Sequence[Allocation], spans: Iterable[RingRanges]) -> list[Allocation]:
    """Returns the allocations that have an address in `spans`, which has one entry for each ring."""
    used: dict[tuple[str, Family], Sequence[Range]] = {span.ring: span.ranges for span in spans}
    return [
        allocation
        for allocation in allocations
        if any(
            (ranges := used.get((allocation.network, address.family))) and meeting(ranges, address.range)
            for address in allocation.addresses
        )
    ]


def _may_have_original(
    user: Peer, used: Mapping[RingId, Sequence[Range]], taken: Sequence[tuple[RingId, Run]], origin: str
) -> bool:
    """
    Returns whether a record may describe a member's own allocation, so that the member should compare both.

    Args:
        user: The member.
        used: The addresses that the member uses without owning them.
        taken: The statements about those addresses of the record that removed members own.
        origin: The node at which the record's key is requested, or "" if it can be any node.
    """
    if any(run.owner.name == user.name for _, run in taken):
        return True
    uses_all = all(run.range in meeting(used.get(ring, ()), run.range) for ring, run in taken)
    return uses_all and origin in {"", user.name}


def _is_within(allocation: Allocation, runs: Mapping[tuple[str, Family], Run]) -> bool:
    """Returns whether each address of an allocation lies within the given run of its ring."""
    for address in allocation.addresses:
        run = runs.get((allocation.network, address.family))
        if run is None or not run.start <= address.range.start < address.range.stop <= run.stop:
            return False
    return True


def _overlapping_runs(rings: Mapping[RingId, Ring], ring: RingId, addresses: Range) -> list[Run]:
    """Returns the runs that overlap a range, without clipping them to the range."""
    owners = rings.get(ring, EMPTY)
    if (first := owners.at(addresses.start)) is not None and addresses.stop <= first.stop:
        return [first]
    return [run for part in owners.within(addresses) if (run := owners.at(part.start)) is not None]


def owners_of(allocation: Allocation, rings: Mapping[RingId, Ring]) -> list[Peer]:
    """Returns the owners of an allocation's addresses. The owner of its name address, if any, comes last."""
    return [run.owner for ring, part in allocation.ranges for run in rings.get(ring, EMPTY).within(part)]


class ObsoleteRecords:
    """
    A predicate that selects the name records that the decisions in a configuration have made obsolete.

    Args:
        config: The configuration after the decisions.
        pool_at: `Pools.range_at` for the pools of that configuration.
    """

    def __init__(self, config: ClusterConfig, pool_at: Callable[[RingId, int], object]) -> None:
        self._pool_at = pool_at
        self._stated = config.statement_rings
        self._kept = set(map(_place_order, config.still_kept))

    def __call__(self, record: NameRecord) -> bool:
        """
        Returns whether a record is obsolete.

        It is obsolete if its address is in no pool, or if a later decision has taken the address without
        preserving its allocation.
        """
        ring, address = record.ring, record.address.start
        if (*ring, address) not in self._kept:
            run = self._stated.get(ring, EMPTY).at(address)
            # Only decisions create tokens with epoch 0 here, because a transfer raises the epoch.
            if run is not None and run.token.epoch == 0 and run.token > record.token:
                return True
        return self._pool_at(ring, address) is None


def may_obsolete_records(before: ClusterConfig, after: ClusterConfig) -> bool:
    """
    Returns whether the decisions between two configurations may have made name records obsolete.

    That is the case if they have reassigned name addresses, or changed the allocations that are preserved.
    This check is much cheaper than testing every record with `ObsoleteRecords`.
    """
    earlier = {statement.ring: statement.runs for statement in before.statements}
    for statement in after.statements:
        runs, runs_before = (
            _name_runs(all_runs) for all_runs in (statement.runs, earlier.get(statement.ring, ()))
        )
        if runs and (runs != runs_before or after.still_kept != before.still_kept):
            return True
    return False


def _name_runs(runs: Sequence[Run]) -> list[Run]:
    return [run for run in runs if run.start < NAMES.stop and NAMES.start < run.stop]
