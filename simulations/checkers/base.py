"""The interface of every checker, and what several of them need."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from typing import Protocol

from ring.address import Range, format_range
from simulations.simulator.facts import Asked, Fact, Given, Refused, Taken, Vanished
from weaveipam.core.protocol.values import RingId

Address = tuple[RingId, Range]

CLIENTS_OWN = frozenset({"conflict", "in-use", "invalid", "no-such-pool", "not-found", "not-owner"})
"""Reasons for a refusal that lie in the request itself, whatever state the daemon is in."""


class Checker(Protocol):
    """Judges one property by the facts, in order."""

    @property
    def name(self) -> str:
        """The checker's name in reports."""
        ...

    def hear(self, fact: Fact) -> Iterable[str]:
        """Take a fact, and yield a sentence for each violation that it reveals."""
        ...


class Questions:
    """The requests that have no answer yet."""

    def __init__(self) -> None:
        self._open: dict[int, Asked] = {}

    def hear(self, fact: Fact) -> Asked | None:
        """The request that a fact answers, or ends without an answer; None for other facts."""
        match fact:
            case Asked():
                self._open[fact.request] = fact
            case Given() | Taken() | Refused() | Vanished():
                return self._open.pop(fact.request, None)
            case _:
                pass
        return None

    def __iter__(self) -> Iterator[Asked]:
        """In the order in which they were asked."""
        return iter(self._open.values())


def meet(some: Iterable[Address], others: Collection[Address]) -> bool:
    """Whether two sets of ranges have an address in common."""
    return any(ring == other and mine.meet(theirs) for ring, mine in some for other, theirs in others)


def shown(address: Address) -> str:
    """A range of a ring as readable text."""
    ring, held = address
    return f"{format_range(ring.family, held)} of {ring.network}"
