"""Helpers shared by the checkers: tracking pending requests, and formatting addresses."""

from __future__ import annotations

import pytest

from ring.address import Family, Range
from ring.ring import Peer
from simulations.checkers.base import PendingRequests, format_address
from simulations.simulator.facts import (
    Abandoned,
    DaemonExited,
    Fact,
    KeyAllocated,
    KeyReleased,
    KeyRequested,
    Refused,
)
from weaveipam.core.protocol.values import RingId


def ask(request: int) -> KeyRequested:
    """A request for an address."""
    return KeyRequested(float(request), request, "n1", Peer("n1", 1), "a", is_allocation=True)


@pytest.mark.parametrize(
    "end",
    [KeyAllocated(9.0, 1, ()), KeyReleased(9.0, 1, ()), Refused(9.0, 1, "exhausted", ""), Abandoned(9.0, 1)],
)
def test_a_question_is_open_until_it_ends(end: Fact) -> None:
    """Each final fact returns its request once. The other requests stay pending, in order."""
    questions = PendingRequests()
    for fact in (ask(3), ask(1), ask(2), DaemonExited(4.0, "n1")):
        assert questions.on_fact(fact) is None

    assert questions.on_fact(end) == ask(1)
    assert questions.on_fact(end) is None
    assert list(questions) == [ask(3), ask(2)]


def test_addresses_are_shown_with_their_network() -> None:
    """An address is formatted with its range and its network."""
    assert format_address((RingId("blue", Family.V4), Range(1, 3))) == "0.0.0.1-0.0.0.2 of blue"
