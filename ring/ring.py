"""
The ring, a state-based CRDT that maps each address to its owner.

For each address, the ring stores one *statement*: the owner, the author of the statement, and a version
called a *token*. A *run* is a range of addresses with the same statement. Adjacent runs with equal statements
are always joined, so the size of a ring depends on how fragmented ownership is, and not on its history.

Merging two rings (`merge.py`) keeps the greater statement for each address. Updates can therefore be lost,
duplicated, delayed or reordered: two daemons that have received the same updates have the same ring.

Design decisions:

- **A merge never fails.** The protocol never produces two statements with the same token and different
  owners, but a disk rollback can. Rejecting such an update, as Weave Net does, would leave the rings
  different. Instead, the greater `(token, owner, author)` wins everywhere, and the conflict is reported.
- **A change is a small ring (a delta).** `grant`, `coalesce` and `take_over` in `changes.py` do not edit a
  ring. Their result is merged like an update from a peer, so the properties of `merge` hold for every change.
- **Rings are immutable, and share their unchanged chunks.** In-place updates would be slightly faster. But
  with sharing, the old ring stays available at a cost proportional to the change, and a comparison skips the
  chunks that two rings share.
"""

from __future__ import annotations

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import accumulate, chain
from typing import Annotated, NamedTuple, TypeAlias

from ring.address import Range, union
from ring.limits import NAME_BYTES_MAX, Address, Between

CHUNK_RUNS_MAX = 256
"""
The most runs that are copied together.

With more, each change costs more; with less, the list of chunks is longer. With 100,000 runs, a change copies
about as many entries of a chunk as of that list.
"""

LAID_RUNS = 8
"""Overlaying one run takes about as long as copying this many."""


class Peer(NamedTuple):
    """
    One identity of a daemon.

    `incarnation` is 0 to 2^64 - 1, and never used twice with one name. A newer identity has a higher one.
    """

    name: Annotated[str, Between(1, NAME_BYTES_MAX)]
    incarnation: int

    def __str__(self) -> str:
        return f"{self.name}#{self.incarnation:016x}"


_GAP = Peer("", 0)
"""In `Ring.overlaid`, a run with this very object as its owner leaves a gap."""


class Token(NamedTuple):
    """
    The version of an address's ownership. It only grows, and is ordered by generation, then epoch.

    Owners raise epochs. Completed decisions raise generations: the first division, a removal, new pools.
    """

    generation: int
    epoch: int


class Run(NamedTuple):
    """Neighbouring addresses `[start, stop)` with the same statement."""

    start: Address
    stop: Address
    token: Token
    owner: Peer
    author: Peer

    @property
    def range(self) -> Range:
        """The addresses of this run."""
        return Range(self.start, self.stop)

    @property
    def size(self) -> int:
        """The number of its addresses."""
        return self.stop - self.start

    @property
    def statement(self) -> tuple[Token, Peer, Peer]:
        """The token, the owner and the author. Of two statements about an address, the greater one wins."""
        return self[2:]

    def clipped(self, start: int, stop: int) -> Run:
        """The part of this run in `[start, stop)`, which must not be empty."""
        if start <= self.start and self.stop <= stop:
            return self
        return Run(max(start, self.start), min(stop, self.stop), self.token, self.owner, self.author)

    def continues(self, before: Run) -> bool:
        """Whether this run starts where `before` stops, with the same statement."""
        return before.stop == self.start and before.statement == self.statement

    def is_consistent(self) -> bool:
        """Whether it is not empty."""
        return self.start < self.stop


def joined(runs: Iterable[Run]) -> tuple[Run, ...]:
    """Sorted, disjoint runs, with neighbours joined that have the same statement."""
    result: list[Run] = []
    stop = -1
    for run in runs:
        if run.start == stop and run.statement == result[-1].statement:
            result[-1] = result[-1]._replace(stop=run.stop)
        else:
            result.append(run)
        stop = run.stop
    return tuple(result)


Weight: TypeAlias = Callable[[Run], int]
"""A hash of a run, 0 to 2^64 - 1, that depends on nothing else."""

TOTALS = 1 << 64
"""Sums of weights are modulo this number."""


class Chunk:
    """Consecutive runs that several rings share. Only its cached sums ever change."""

    __slots__ = ("_totals", "_weight", "runs", "starts")

    def __init__(self, runs: tuple[Run, ...], starts: list[int]) -> None:
        self.runs = runs
        """Sorted, disjoint, not empty."""
        self.starts = starts
        """The starts of the runs."""
        self._weight: Weight | None = None
        self._totals = array("Q")

    def totals(self, weight: Weight) -> array[int]:
        """The sums of the weights of the first 0, 1, 2, ... runs, modulo 2^64."""
        if weight is not self._weight:
            totals = array("Q", (0,))
            for run in self.runs:
                totals.append((totals[-1] + weight(run)) % TOTALS)
            self._weight, self._totals = weight, totals
        return self._totals


class Ring:
    """
    An immutable map from addresses to statements, stored as sorted runs. It may have gaps.

    Rings with the same statements are equal, run by run, however they were made.

    Invariant: runs are sorted, disjoint, not empty, and none continues the one before.

    Cost: a search is logarithmic in the runs. A change copies the chunks that it touches and the list of
    chunks, and shares the others with the old ring.

    >>> me = Peer("me", 1)
    >>> ring = Ring.of([Run(0, 4, Token(0, 0), me, me), Run(4, 8, Token(0, 0), me, me)])
    >>> [(run.start, run.stop) for run in ring]
    [(0, 8)]
    >>> ring.at(7).owner == me, ring.at(8)
    (True, None)
    """

    __slots__ = ("_chunk_runs_max", "_count", "_firsts", "_ranks", "_sums", "_weight", "chunks")

    def __init__(self, chunks: tuple[Chunk, ...], firsts: list[int], count: int, chunk_runs_max: int) -> None:
        """Use `of`, which keeps the invariant."""
        self._chunk_runs_max = chunk_runs_max
        self.chunks = chunks
        """In order. Comparing rings skips the chunks that they share."""
        self._firsts = firsts
        self._count = count
        self._ranks: list[int] = []
        """The number of runs before each chunk, and of all runs; empty until it is needed."""
        self._weight: Weight | None = None
        self._sums: list[int] = []
        """The sum of weights before each chunk, and of all runs."""

    @classmethod
    def of(cls, runs: Iterable[Run], *, chunk_runs_max: int = CHUNK_RUNS_MAX) -> Ring:
        """
        The ring of these runs, in any order.

        Args:
            runs: The runs.
            chunk_runs_max: The most runs in a chunk of this ring, and of rings made from it.

        Raises:
            ValueError: two runs overlap, or one is empty or reversed.
        """
        ordered = sorted(runs)
        stop = 0
        for run in ordered:
            if run.start >= run.stop:
                raise ValueError(f"empty run at {run.start}")
            if run.start < stop:
                raise ValueError(f"runs overlap at {run.start}")
            stop = run.stop
        whole = joined(ordered)
        chunks = tuple(_chunked(whole, chunk_runs_max))
        return cls(chunks, [chunk.starts[0] for chunk in chunks], len(whole), chunk_runs_max)

    def __len__(self) -> int:
        """The number of runs."""
        return self._count

    def __iter__(self) -> Iterator[Run]:
        """The runs in order of their starts."""
        return chain.from_iterable([chunk.runs for chunk in self.chunks])

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, Ring):
            return NotImplemented
        if self.chunks == other.chunks:  # by identity, chunk by chunk
            return True
        return len(self) == len(other) and all(
            mine == theirs for mine, theirs in zip(self, other, strict=True)
        )

    def __hash__(self) -> int:
        ends = (self.chunks[0].runs[0], self.chunks[-1].runs[-1]) if self.chunks else ()
        return hash((self._count, ends))

    def __repr__(self) -> str:
        return f"Ring.of({list(self)})"

    def at(self, address: int) -> Run | None:
        """The run that contains an address; None in a gap."""
        index = bisect_right(self._firsts, address) - 1
        if index < 0:
            return None
        chunk = self.chunks[index]
        run = chunk.runs[bisect_right(chunk.starts, address) - 1]
        return run if address < run.stop else None

    def shares(self, chunk: Chunk) -> bool:
        """Whether this ring contains the same chunk object; logarithmic."""
        index = bisect_left(self._firsts, chunk.starts[0])
        return index < len(self.chunks) and self.chunks[index] is chunk

    def runs_not_in(self, other: Ring) -> list[Run]:
        """The runs that another ring lacks, in order. Chunks that the two rings share are skipped."""
        mine, theirs = set(self.chunks), set(other.chunks)
        runs = set().union(*(chunk.runs for chunk in mine - theirs))
        return sorted(runs.difference(*(chunk.runs for chunk in theirs - mine)))

    def within(self, addresses: Range) -> Iterator[Run]:
        """The runs in a range, without gaps. The first and last are clipped to the range."""
        start, stop = addresses.start, addresses.stop
        index = bisect_right(self._firsts, start)
        for chunk in self.chunks[index and index - 1 : bisect_left(self._firsts, stop, index)]:
            at = bisect_right(chunk.starts, start)
            for run in chunk.runs[at and at - 1 : bisect_left(chunk.starts, stop, at)]:
                if start <= run.start and run.stop <= stop:
                    yield run
                elif run.stop > start:
                    yield run.clipped(start, stop)

    def starting(self, addresses: Range) -> Iterator[Run]:
        """The whole runs that start in a range."""
        index = max(bisect_right(self._firsts, addresses.start) - 1, 0)
        for chunk in self.chunks[index:]:
            if chunk.starts[0] >= addresses.stop:
                return
            yield from chunk.runs[
                bisect_left(chunk.starts, addresses.start) : bisect_left(chunk.starts, addresses.stop)
            ]

    def rank(self, address: int) -> int:
        """The number of runs that start before an address."""
        index = bisect_left(self._firsts, address)
        if not index:
            return 0
        return self._before()[index - 1] + bisect_left(self.chunks[index - 1].starts, address)

    def nth(self, rank: int) -> Run:
        """
        The run at an index, in order of addresses.

        Raises:
            IndexError: there are not as many runs.
        """
        index = bisect_right(self._before(), rank) - 1
        return self.chunks[index].runs[rank - self._ranks[index]]

    def total(self, addresses: Range, weight: Weight) -> int:
        """
        The sum of the weights of all runs that start in a range, modulo 2^64.

        Cost: logarithmic. The first call is linear in the chunks, and calculates the weights of chunks that
        are new.
        """
        if weight is not self._weight:
            self._sums = list(accumulate((chunk.totals(weight)[-1] for chunk in self.chunks), initial=0))
            self._weight = weight
        return (
            self._total_before(addresses.stop, weight) - self._total_before(addresses.start, weight)
        ) % TOTALS

    def _total_before(self, address: int, weight: Weight) -> int:
        index = bisect_left(self._firsts, address)
        if not index:
            return 0
        last = self.chunks[index - 1]
        return self._sums[index - 1] + last.totals(weight)[bisect_left(last.starts, address)]

    def _before(self) -> list[int]:
        if not self._ranks:
            self._ranks = list(accumulate((len(chunk.runs) for chunk in self.chunks), initial=0))
        return self._ranks

    def owned_by(self, peer: Peer) -> Iterator[Run]:
        """The runs that a peer owns, in order; linear in all runs."""
        return (run for run in self if run.owner == peer)

    def ranges_of(self, peer: Peer) -> tuple[Range, ...]:
        """The addresses that a peer owns: sorted, touching ranges joined. Linear in all runs."""
        return union(run.range for run in self.owned_by(peer))

    def overlaid(self, runs: Sequence[Run]) -> Overlaid:
        """
        This ring with some runs replacing what was there. `merge` calls it with the runs that win.

        Args:
            runs: Sorted, disjoint.
        """
        if len(runs) > self._chunk_runs_max and len(runs) * LAID_RUNS > len(self):
            return self._rebuilt(runs)
        chunks, firsts = list(self.chunks), list(self._firsts)
        removed: dict[int, Run] = {}
        added: dict[int, Run] = {}
        for run in runs:
            went, came = _lay(chunks, firsts, run, self._chunk_runs_max)
            for old in went:
                if added.pop(old.start, None) is None:
                    removed[old.start] = old
            added.update((new.start, new) for new in came)
        count = self._count + len(added) - len(removed)
        ring = Ring(tuple(chunks), firsts, count, self._chunk_runs_max)
        return Overlaid(ring, tuple(removed.values()), tuple(added.values()))

    def without(self, ranges: Sequence[Range]) -> Overlaid:
        """
        This ring with gaps in some ranges.

        Args:
            ranges: Sorted, disjoint.
        """
        gaps = [Run(part.start, part.stop, Token(0, 0), _GAP, _GAP) for part in ranges]
        return self.overlaid(gaps)

    def _rebuilt(self, runs: Sequence[Run]) -> Overlaid:
        """As `overlaid`, in time linear in both."""
        pieces = [run for run in runs if run.owner is not _GAP]
        at = 0
        for old in self:
            while at < len(runs) and runs[at].stop <= old.start:
                at += 1
            start, over = old.start, at
            while over < len(runs) and runs[over].start < old.stop:
                if start < runs[over].start:
                    pieces.append(old.clipped(start, runs[over].start))
                start = runs[over].stop
                over += 1
            if start < old.stop:
                pieces.append(old.clipped(start, old.stop))
        ring = Ring.of(pieces, chunk_runs_max=self._chunk_runs_max)
        before, after = ({run.start: run for run in runs} for runs in (self, ring))
        removed = tuple([run for start, run in before.items() if after.get(start) != run])
        return Overlaid(
            ring, removed, tuple([run for start, run in after.items() if before.get(start) != run])
        )


class Overlaid(NamedTuple):
    """A ring after an overlay, and how its runs have changed."""

    ring: Ring
    removed: tuple[Run, ...]
    """Runs of the old ring that are not in the new one."""
    added: tuple[Run, ...]
    """Runs of the new ring that are not in the old one."""


def _chunked(runs: tuple[Run, ...], runs_max: int) -> Iterator[Chunk]:
    """Runs in chunks of nearly equal size."""
    count = -(-len(runs) // runs_max)
    for index in range(count):
        part = runs[len(runs) * index // count : len(runs) * (index + 1) // count]
        yield Chunk(part, [run.start for run in part])


def _lay(chunks: list[Chunk], firsts: list[int], over: Run, runs_max: int) -> tuple[list[Run], list[Run]]:
    """Overlay one run on the chunks, in place. Returns the runs that were removed and added."""
    low = max(bisect_left(firsts, over.start) - 1, 0)  # also look at the run before it, which it may continue
    high = max(bisect_right(firsts, over.stop), low + 1)
    high = min(high, len(chunks))
    runs: tuple[Run, ...] = ()
    starts: list[int] = []
    for chunk in chunks[low:high]:
        runs += chunk.runs
        starts += chunk.starts
    first = bisect_left(starts, over.start)
    if first and runs[first - 1].stop >= over.start:
        first -= 1
    last = bisect_right(starts, over.stop)
    touched = runs[first:last]
    laid = _laid(touched, over)
    rest = (*runs[:first], *laid, *runs[last:])
    if len(rest) < runs_max // 4 and high < len(chunks):
        rest += chunks[high].runs
        high += 1
    made = list(_chunked(rest, runs_max))
    chunks[low:high] = made
    firsts[low:high] = [chunk.starts[0] for chunk in made]
    return [run for run in touched if run not in laid], [run for run in laid if run not in touched]


def _laid(touched: Sequence[Run], over: Run) -> tuple[Run, ...]:
    """Runs that overlap or touch another one, with that one replacing what it covers; neighbours joined."""
    pieces = [run.clipped(run.start, over.start) for run in touched if run.start < over.start]
    pieces += () if over.owner is _GAP else (over,)
    pieces += [run.clipped(over.stop, run.stop) for run in touched if run.stop > over.stop]
    return joined(pieces)


EMPTY = Ring((), [], 0, CHUNK_RUNS_MAX)
"""The ring without runs."""
