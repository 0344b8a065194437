"""Names in decisions: unused ones are taken from absent owners, and those of removed members are kept."""

from __future__ import annotations

from bisect import insort
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

from ring.address import Range, meeting, subtract
from ring.ring import EMPTY, Peer, Ring, Run, Token
from weaveipam.core.protocol.decisions import ClusterConfig, NameRecord, RingRanges
from weaveipam.core.protocol.values import NAMES, Allocation, Pool, RingId, RingRuns, by_ring
from weaveipam.core.state.extent import merge_spans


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


def given_to(owner: Peer, spans: Iterable[RingRanges], generation: int) -> Iterator[RingRuns]:
    """The statements by which a decision gives some addresses to one member."""
    for span in spans:
        runs = (Run(part.start, part.stop, Token(generation, 0), owner, owner) for part in span.ranges)
        yield RingRuns(span.ring, tuple(runs))


def orphaned(
    records: Iterable[NameRecord], rings: Mapping[RingId, Ring], removed: Collection[Peer]
) -> tuple[Allocation, ...]:
    """
    The allocations of the sticky names that removed members had, or were sending to another member.

    If a release has not reached the electors, two names can have one address. The later one keeps it.
    """
    found: list[tuple[bool, int, Allocation]] = []
    for record in records:
        run = rings.get(record.ring, EMPTY).at(record.address.start)
        if record.kept is None or run is None or not (run.owner in removed or run.author in removed):
            continue
        # Electors of release 0.2.0 keep no ends. An address at another member may be all that shows one.
        if record.number or all(owner in removed for owner in _owners(record.kept, rings)):
            found.append(
                (run.token == record.token, record.kept.since, record.kept)
            )  # an end raises the token
    taken: dict[RingId, list[Range]] = {}
    kept: list[Allocation] = []
    for _, _, allocation in sorted(found, key=lambda ranked: ranked[:2], reverse=True):
        if not any(meeting(taken.get(ring, ()), addresses) for ring, addresses in allocation.ranges):
            kept.append(allocation)
            for ring, addresses in allocation.ranges:
                insort(taken.setdefault(ring, []), addresses)
    return tuple(sorted(kept, key=lambda allocation: allocation.name_place))


def keepers(
    kept: Iterable[Allocation], members: Sequence[Peer], rings: Mapping[RingId, Ring] | None = None
) -> dict[Peer, tuple[RingRanges, ...]]:
    """
    The addresses of some names, divided among members so that each name stays together.

    A name that was on its way goes to the member that owns a part of it already.
    """
    found: dict[Peer, list[RingRanges]] = {}
    remaining = frozenset(members)
    for index, allocation in enumerate(kept):
        receivers = [owner for owner in _owners(allocation, rings or {}) if owner in remaining]
        spans = (RingRanges(ring, (addresses,)) for ring, addresses in allocation.ranges)
        found.setdefault(receivers[-1] if receivers else members[index % len(members)], []).extend(spans)
    return {member: merge_spans(spans) for member, spans in found.items()}


def _owners(allocation: Allocation, rings: Mapping[RingId, Ring]) -> list[Peer]:
    """The owners of the addresses of a name. That of the name itself is the last one."""
    return [run.owner for ring, part in allocation.ranges for run in rings.get(ring, EMPTY).within(part)]


class EndedNames:
    """A predicate for the records of names that are obsolete after the decisions of a configuration."""

    def __init__(self, config: ClusterConfig, space: Iterable[RingRanges] | None = None) -> None:
        """`space` is the `name_space` of its pools, if the caller knows that."""
        self._space = {
            span.ring: span.ranges for span in (name_space(config.pools) if space is None else space)
        }
        self._stated = config.stated
        self._kept = {allocation.name_place for allocation in config.still_kept}

    def exceeds(self, earlier: EndedNames) -> bool:
        """Whether it may be true of a record of which an earlier predicate was not."""
        if any(self._space.get(ring) != ranges for ring, ranges in earlier._space.items()):
            return True
        return any(
            (runs := tuple(stated.within(NAMES)))
            and (runs, self._kept) != (tuple(earlier._stated.get(ring, EMPTY).within(NAMES)), earlier._kept)
            for ring, stated in self._stated.items()
        )

    def __call__(self, record: NameRecord) -> bool:
        """Whether its address is in no pool, or a later decision has taken it without its allocation."""
        if not any(part.covers(record.address) for part in self._space.get(record.ring, ())):
            return True
        run = self._stated.get(record.ring, EMPTY).at(record.address.start)
        is_taken = run is not None and run.token.epoch == 0 and run.token > record.token
        return is_taken and record.place not in self._kept
