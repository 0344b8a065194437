"""Records in decisions: absent owners lose unused names, and the records of removed members are kept."""

from __future__ import annotations

from bisect import bisect_right, insort
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from heapq import nlargest
from itertools import chain, cycle, pairwise
from operator import attrgetter

from ring.address import Family, Range, meeting, subtract
from ring.ring import EMPTY, Peer, Ring, Run, Token
from weaveipam.core.protocol.decisions import ClusterConfig, NameRecord, RingRanges
from weaveipam.core.protocol.values import NAMES, Allocation, Pool, RingId, RingRuns, by_ring
from weaveipam.core.state.extent import merge_spans, subtract_spans
from weaveipam.core.state.name_store import Place
from weaveipam.core.state.replicas import is_name_place

_START = attrgetter("start")


def stores_records(member: Peer, electors: Collection[Peer]) -> bool:
    """Whether a member stores records: as an elector, or because the only elector needs a standby."""
    return member in electors or len(electors) == 1


def name_space(pools: Iterable[Pool]) -> tuple[RingRanges, ...]:
    """The addresses of some pools that stand for names."""
    return merge_spans(
        RingRanges(RingId(pool.network, part.family), (both,))
        for pool in pools
        for part in pool.ranges
        if (both := part.range.meet(NAMES))
    )


def unused_names(
    space: Iterable[RingRanges],
    rings: Mapping[RingId, Ring],
    owners: Collection[Peer],
    records: Iterable[NameRecord],
) -> tuple[RingRanges, ...]:
    """
    The name addresses without a record that some members own, or have sent to another one.

    The donor of a name address is its author until the grant arrives, and the receiver states it anew.
    """
    used = by_ring(record.place for record in records)
    found = []
    for span in space:
        runs = (run for part in span.ranges for run in rings.get(span.ring, EMPTY).within(part))
        theirs = [run.range for run in runs if run.owner in owners or run.author in owners]
        found.append(RingRanges(span.ring, subtract(theirs, used.get(span.ring, ()))))
    return merge_spans(found)


def first_gaps(unused: Sequence[RingRanges], wanted: Iterable[Place], count: int) -> tuple[RingRanges, ...]:
    """
    The part of `unused_names` that one decision takes: the `count` largest gaps, and those of wanted names.

    Each gap adds two runs to the ring, and every member applies them in one step. Later decisions take the
    other gaps when clients need them.
    """
    gaps = [(span.ring, gap) for span in unused for gap in span.ranges]
    chosen = nlargest(count, gaps, key=lambda gap: gap[1].size)
    by_rings = {span.ring: span.ranges for span in unused}
    for ring, address in wanted:
        ranges = by_rings.get(ring, ())
        if meeting(ranges, address):
            chosen.append((ring, ranges[bisect_right(ranges, address.start, key=_START) - 1]))
    return merge_spans(RingRanges(ring, tuple(ranges)) for ring, ranges in by_ring(chosen).items())


def given_to(owner: Peer, spans: Iterable[RingRanges], generation: int) -> Iterator[RingRuns]:
    """The statements by which a decision gives some addresses to one member."""
    for span in spans:
        runs = (Run(part.start, part.stop, Token(generation, 0), owner, owner) for part in span.ranges)
        yield RingRuns(span.ring, tuple(runs))


def orphaned(
    records: Iterable[NameRecord], rings: Mapping[RingId, Ring], removed: Collection[Peer]
) -> tuple[Allocation, ...]:
    """
    The sticky names and durable allocations that removed members had, or were sending to another member.

    If a release has not reached the electors, two records can have one address. The later one keeps it.
    """
    found: list[tuple[bool, int, Allocation]] = []
    for record in records:
        run = rings.get(record.ring, EMPTY).at(record.address.start)
        if record.kept is None or run is None or not (run.owner in removed or run.author in removed):
            continue
        if run.owner not in removed and not is_name_place(record.place) and record.token >= run.token:
            continue  # the receiver has stored it since the transfer
        # COMPAT(0.2.0, stored): its electors kept no ends, so only the owner of an address may reveal one.
        if record.number or all(owner in removed for owner in owners_of(record.kept, rings)):
            found.append(
                (run.token == record.token, record.kept.since, record.kept)
            )  # an end raises the token
    kept = [allocation for _, _, allocation in found]
    if _overlap(kept):
        ranked = sorted(found, key=lambda ranked: ranked[:2], reverse=True)
        kept = _without_overlaps(allocation for _, _, allocation in ranked)
    return tuple(sorted(kept, key=_place_order))


def _overlap(allocations: Iterable[Allocation]) -> bool:
    """Whether two allocations may share an address. This quick check ignores their networks."""
    bounds = sorted(
        (address.range.start, address.range.stop) for each in allocations for address in each.addresses
    )
    return any(start < stop for (_, stop), (start, _) in pairwise(bounds))


def _without_overlaps(allocations: Iterable[Allocation]) -> list[Allocation]:
    """The allocations that share no address with an earlier one that is kept."""
    taken: dict[RingId, list[Range]] = {}
    kept: list[Allocation] = []
    for allocation in allocations:
        ranges = allocation.ranges
        if not any(meeting(taken.get(ring, ()), addresses) for ring, addresses in ranges):
            kept.append(allocation)
            for ring, addresses in ranges:
                insort(taken.setdefault(ring, []), addresses, key=_START)
    return kept


def _place_order(allocation: Allocation) -> tuple[str, int, int]:
    """Sorts as `record_place` does, and several times as fast."""
    last = allocation.addresses[-1]
    return allocation.network, last.family, last.range.start


def keepers(
    kept: Iterable[Allocation],
    members: Sequence[Peer],
    rings: Mapping[RingId, Ring],
    removed: Collection[Peer],
) -> dict[Peer, tuple[RingRanges, ...]]:
    """
    The members that get the addresses of some allocations, so that each allocation stays together.

    Each removed member has one heir, which gets the whole runs that contain its allocations. So the ring
    does not grow with their number. A member with the same name is preferred, because the clients of a host
    whose disk was replaced still use that host's daemon. An allocation that was being transferred goes to
    the member that owns a part of it already.
    """
    namesakes, turns = {member.name: member for member in members}, cycle(members)
    heirs = {peer: namesakes.get(peer.name) or next(turns) for peer in sorted(removed)}
    remaining = frozenset(members)
    whole: dict[Peer, set[tuple[RingId, Run]]] = {}
    exact: dict[Peer, list[RingRanges]] = {}
    last: dict[tuple[str, Family], Run] = {}  # by ring: a run in `whole`, which many allocations share
    for allocation in kept:
        if _is_within(allocation, last):
            continue
        runs = [(ring, run) for ring, part in allocation.ranges for run in _runs_meeting(rings, ring, part)]
        owners = [run.owner for _, run in runs]
        if len(set(owners)) == 1 and owners[0] in heirs:
            whole.setdefault(heirs[owners[0]], set()).update(runs)
            last = dict(runs)
            continue
        receivers = [owner for owner in owners if owner in remaining] or [heirs.get(owners[-1], members[0])]
        spans = (RingRanges(ring, (addresses,)) for ring, addresses in allocation.ranges)
        exact.setdefault(receivers[-1], []).extend(spans)
    taken = merge_spans(chain(*exact.values()))
    for heir, parts in whole.items():
        ranges = by_ring((ring, run.range) for ring, run in parts)
        inherited = (RingRanges(ring, tuple(each)) for ring, each in ranges.items())
        exact.setdefault(heir, []).extend(subtract_spans(inherited, taken))
    return {member: merge_spans(spans) for member, spans in exact.items()}


def _is_within(allocation: Allocation, runs: Mapping[tuple[str, Family], Run]) -> bool:
    for address in allocation.addresses:
        run = runs.get((allocation.network, address.family))
        if run is None or not run.start <= address.range.start < address.range.stop <= run.stop:
            return False
    return True


def _runs_meeting(rings: Mapping[RingId, Ring], ring: RingId, addresses: Range) -> list[Run]:
    """The whole runs that overlap a range."""
    owners = rings.get(ring, EMPTY)
    if (first := owners.at(addresses.start)) is not None and addresses.stop <= first.stop:
        return [first]
    return [run for part in owners.within(addresses) if (run := owners.at(part.start)) is not None]


def owners_of(allocation: Allocation, rings: Mapping[RingId, Ring]) -> list[Peer]:
    """The owners of the addresses of a name. That of the name itself is the last one."""
    return [run.owner for ring, part in allocation.ranges for run in rings.get(ring, EMPTY).within(part)]


class EndedNames:
    """A predicate for the records that are obsolete after the decisions of a configuration."""

    def __init__(self, config: ClusterConfig, pool_at: Callable[[RingId, int], object]) -> None:
        """`pool_at` is `Pools.range_at` for the pools of the configuration."""
        self._pool_at = pool_at
        self._stated = config.stated
        self._kept = set(map(_place_order, config.still_kept))

    def __call__(self, record: NameRecord) -> bool:
        """Whether its address is in no pool, or a later decision has taken it without its allocation."""
        ring, address = record.ring, record.address.start
        if (*ring, address) not in self._kept:
            run = self._stated.get(ring, EMPTY).at(address)
            if run is not None and run.token.epoch == 0 and run.token > record.token:
                return True
        return self._pool_at(ring, address) is None


def may_end_names(before: ClusterConfig, after: ClusterConfig) -> bool:
    """Whether decisions have taken name addresses or changed the kept names, so `EndedNames` finds more."""
    earlier = {statement.ring: statement.runs for statement in before.statements}
    for statement in after.statements:
        runs, were = (_in_names(each) for each in (statement.runs, earlier.get(statement.ring, ())))
        if runs and (runs != were or after.still_kept != before.still_kept):
            return True
    return False


def _in_names(runs: Sequence[Run]) -> list[Run]:
    return [run for run in runs if run.start < NAMES.stop and NAMES.start < run.stop]
