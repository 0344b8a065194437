"""The `Checker` interface, and helpers that several checkers share."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from typing import Protocol

from ring.address import Range, format_range
from simulations.simulator.facts import Abandoned, Fact, KeyAllocated, KeyReleased, KeyRequested, Refused
from weaveipam.core.protocol.values import RingId

Address = tuple[RingId, Range]
"""A single address or a block, as a ring and a range in that ring."""

CLIENT_ERRORS = frozenset({"conflict", "in-use", "invalid", "no-such-pool", "not-found", "not-owner"})
"""The refusal reasons that are caused by the request itself, regardless of the daemon's health."""


class Checker(Protocol):
    """A monitor for one invariant, which receives all facts of a run in order."""

    @property
    def name(self) -> str:
        """The checker's name in reports."""
        ...

    def on_fact(self, fact: Fact) -> Iterable[str]:
        """Processes a fact, and yields a message for each violation that it reveals."""
        ...


class PendingRequests:
    """The client requests that are still waiting for a response."""

    def __init__(self) -> None:
        self._pending: dict[int, KeyRequested] = {}

    def on_fact(self, fact: Fact) -> KeyRequested | None:
        """Processes a fact, and returns the request that it completes or abandons, if any."""
        match fact:
            case KeyRequested():
                self._pending[fact.request_id] = fact
            case KeyAllocated() | KeyReleased() | Refused() | Abandoned():
                return self._pending.pop(fact.request_id, None)
            case _:
                pass
        return None

    def __iter__(self) -> Iterator[KeyRequested]:
        """Iterates over the pending requests, oldest first."""
        return iter(self._pending.values())


def overlaps(some: Iterable[Address], others: Collection[Address]) -> bool:
    """Returns whether two sets of ranges have an address in common."""
    return any(
        ring == other_ring and span.meet(other_span)
        for ring, span in some
        for other_ring, other_span in others
    )


def format_address(address: Address) -> str:
    """Formats an address or a block, with its network, for a violation message."""
    ring, span = address
    return f"{format_range(ring.family, span)} of {ring.network}"
