"""Merging two rings."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from ring.address import Range
from ring.ring import Ring, Run, joined


class TokenConflict(NamedTuple):
    """Two statements on the same addresses with one token and two owners. The rules prevent this."""

    mine: Run
    theirs: Run
    """It covers the same addresses as `mine`."""


class Merged(NamedTuple):
    """The result of a merge."""

    ring: Ring
    won: tuple[Run, ...]
    """The parts of `theirs` that were new to `mine`; sorted, disjoint."""
    conflicts: tuple[TokenConflict, ...]
    """Sorted by address."""
    removed: tuple[Run, ...]
    """Runs of `mine` that are not in the merged ring."""
    added: tuple[Run, ...]
    """Runs of the merged ring that are not in `mine`."""


def merge(mine: Ring, theirs: Ring) -> Merged:
    """
    The ring with the newer statement of both for each address.

    The higher (generation, epoch) wins. Equal tokens are ordered by owner and author, so that all daemons get
    the same result. If the owners differ, it is also reported as a conflict.

    Invariant: commutative, associative, idempotent and monotone, as to the ring.

    Cost: linear in the runs of `theirs` that are not in chunks shared with `mine`. Each takes a search in
    `mine` and, if it wins, a copy of the chunks that it touches.

    Source: our own. Weave Net merges token by token, may refuse, and never removes a token.

    >>> from ring.ring import Peer, Token
    >>> a, b = Peer("a", 1), Peer("b", 1)
    >>> mine = Ring.of([Run(0, 8, Token(0, 1), a, a)])
    >>> theirs = Ring.of([Run(4, 6, Token(0, 2), b, a), Run(6, 10, Token(0, 0), b, b)])
    >>> [(run.start, run.stop, run.owner.name) for run in merge(mine, theirs).ring]
    [(0, 4, 'a'), (4, 6, 'b'), (6, 8, 'a'), (8, 10, 'b')]
    """
    conflicts: list[TokenConflict] = []
    won = joined(_wins(mine, theirs, conflicts))
    if not won:
        return Merged(mine, (), tuple(conflicts), (), ())
    if not mine:
        return Merged(theirs, won, (), (), won)
    laid = mine.overlaid(won)
    return Merged(laid.ring, won, tuple(conflicts), laid.removed, laid.added)


def _wins(mine: Ring, theirs: Ring, conflicts: list[TokenConflict]) -> Iterator[Run]:
    """The parts of `theirs` that win over `mine`, in order."""
    for chunk in theirs.chunks:
        if mine.shares(chunk):
            continue
        for run in chunk.runs:
            start = run.start
            for old in mine.within(Range(run.start, run.stop)):
                if start < old.start:
                    yield run.clipped(start, old.start)
                start = old.stop
                if old.statement == run.statement:
                    continue
                new = run.clipped(old.start, old.stop)
                if old.token == run.token and old.owner != run.owner:
                    conflicts.append(TokenConflict(old, new))
                if new.statement > old.statement:
                    yield new
            if start < run.stop:
                yield run.clipped(start, run.stop)
