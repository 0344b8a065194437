"""Records in decisions: absent owners lose unused names, and the records of removed members are kept."""

from __future__ import annotations

from bisect import insort
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from itertools import chain, cycle

from ring.address import Range, meeting, subtract
from ring.ring import EMPTY, Peer, Ring, Run, Token
from weaveipam.core.protocol.decisions import ClusterConfig, NameRecord, RingRanges
from weaveipam.core.protocol.values import NAMES, Allocation, Pool, RingId, RingRuns, by_ring
from weaveipam.core.state.extent import merge_spans, subtract_spans
from weaveipam.core.state.replicas import is_name_place, record_place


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
    return tuple(sorted(kept, key=record_place))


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
    whole: dict[Peer, set[tuple[RingId, Range]]] = {}
    exact: dict[Peer, list[RingRanges]] = {}
    for allocation in kept:
        runs = [(ring, run) for ring, part in allocation.ranges for run in _runs_meeting(rings, ring, part)]
        owners = [run.owner for _, run in runs]
        if len(set(owners)) == 1 and owners[0] in heirs:
            whole.setdefault(heirs[owners[0]], set()).update((ring, run.range) for ring, run in runs)
            continue
        receivers = [owner for owner in owners if owner in remaining] or [heirs.get(owners[-1], members[0])]
        spans = (RingRanges(ring, (addresses,)) for ring, addresses in allocation.ranges)
        exact.setdefault(receivers[-1], []).extend(spans)
    taken = merge_spans(chain(*exact.values()))
    for heir, parts in whole.items():
        inherited = merge_spans(RingRanges(ring, (addresses,)) for ring, addresses in parts)
        exact.setdefault(heir, []).extend(subtract_spans(inherited, taken))
    return {member: merge_spans(spans) for member, spans in exact.items()}


def _runs_meeting(rings: Mapping[RingId, Ring], ring: RingId, addresses: Range) -> list[Run]:
    """The whole runs that overlap a range."""
    owners = rings.get(ring, EMPTY)
    return [run for part in owners.within(addresses) if (run := owners.at(part.start)) is not None]


def _owners(allocation: Allocation, rings: Mapping[RingId, Ring]) -> list[Peer]:
    """The owners of the addresses of a name. That of the name itself is the last one."""
    return [run.owner for ring, part in allocation.ranges for run in rings.get(ring, EMPTY).within(part)]


class EndedNames:
    """A predicate for the records of names that are obsolete after the decisions of a configuration."""

    def __init__(
        self,
        config: ClusterConfig,
        space: Iterable[RingRanges] | None = None,
        pool_at: Callable[[RingId, int], object] = lambda _ring, _address: None,
    ) -> None:
        """`space` is the `name_space` of its pools, if known. `pool_at` is as `Pools.range_at`."""
        self._pool_at = pool_at
        self._space = {
            span.ring: span.ranges for span in (name_space(config.pools) if space is None else space)
        }
        self._stated = config.stated
        self._kept = set(map(record_place, config.still_kept))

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
        is_name = any(part.covers(record.address) for part in self._space.get(record.ring, ()))
        if not is_name and self._pool_at(record.ring, record.address.start) is None:
            return True
        run = self._stated.get(record.ring, EMPTY).at(record.address.start)
        is_taken = run is not None and run.token.epoch == 0 and run.token > record.token
        return is_taken and record.place not in self._kept
