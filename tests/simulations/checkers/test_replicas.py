"""The checker `replicas` finds durable allocations that are lost with a single daemon."""

from __future__ import annotations

import pytest

from ring.address import Family, Range
from ring.ring import Peer
from simulations.checkers.replicas import Replicas
from simulations.simulator.facts import (
    Fact,
    KeyRequested,
    NameRequested,
    NameResult,
    Observed,
    RemovalRequested,
    View,
)
from weaveipam.core.protocol.requests.allocation import Allocate
from weaveipam.core.protocol.values import RingId

HELD = ((RingId("default", Family.V4), Range(7, 8)),)
ONE, TWO = Peer("n1", 1), Peer("n2", 1)


def seen(*, has: bool) -> Observed:
    """A replicated cluster, with or without the allocation."""
    durable = frozenset({(HELD, "vm")} if has else ())
    view = View(ONE, True, {}, {}, {}, 0, 0, frozenset(), frozenset(), 0, (), durable=durable)
    return Observed(0.0, {"n1": view}, replicated=True)


ANSWERED = [NameRequested(0.0, 1, "n1", "vm", "vm", Allocate("vm")), NameResult(0.0, 1, HELD, durable=True)]
STORIES = {
    "lost with one daemon": ([seen(has=True), RemovalRequested(0.0, (ONE,)), seen(has=False)], 1),
    "lost after its response": (
        [seen(has=False), *ANSWERED, RemovalRequested(0.0, (ONE,)), seen(has=False)],
        1,
    ),
    "kept": ([seen(has=True), RemovalRequested(0.0, (ONE,)), seen(has=True)], 0),
    "lost with two daemons": ([seen(has=True), RemovalRequested(0.0, (ONE, TWO)), seen(has=False)], 0),
    "released": (
        [seen(has=True), KeyRequested(0.0, 2, "n1", ONE, "vm", is_allocation=False), seen(has=False)],
        0,
    ),
}


@pytest.mark.parametrize(("story", "violations"), STORIES.values(), ids=STORIES)
def test_only_a_broken_promise_is_found(story: list[Fact], violations: int) -> None:
    """Neither a release nor the loss of several daemons is a violation."""
    checker = Replicas()

    assert len([text for fact in story for text in checker.on_fact(fact)]) == violations
