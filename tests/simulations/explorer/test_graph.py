"""The states of a world, and the steps between them."""

from __future__ import annotations

from random import Random

import pytest

from ring.ring import Peer
from simulations.explorer.graph import Graph, State
from simulations.explorer.worlds import SETTLE, OperatorClaim, World
from weaveipam.core.rules import RULES

PAIR = World(seeds="ab", owners="ab", crashes_max=1, grants_max=2, decisions_max=1)


def labels(graph: Graph, state: State) -> list[str]:
    """The labels of the possible next steps."""
    return [move.label for move in graph.moves(state)]


def test_steps_that_do_not_touch_come_to_one_state_in_any_order() -> None:
    """Independent steps of two members lead to the same state in either order."""
    graph = Graph(PAIR, RULES)
    first = graph.after_step(graph.after_step(graph.initial, "a grants 0"), "b grants 1")
    second = graph.after_step(graph.after_step(graph.initial, "b grants 1"), "a grants 0")

    assert first == second


def test_messages_of_the_dead_still_arrive() -> None:
    """A message can arrive after the crash of its sender."""
    graph = Graph(PAIR, RULES)
    state = graph.after_step(graph.after_step(graph.initial, "a grants 0 to b"), "a crashes")
    assert "b hears from a: 0 is b's at (0, 1), says a" in labels(graph, state)

    state = graph.after_step(state, "b hears from a")
    assert [0, 1] == [*graph.members_in(state)[1].owned()]


def test_messages_may_arrive_again() -> None:
    """A message can arrive a second time if that would change anything."""
    world = World(seeds="a", newcomers="n", owners="a", restarts=True, crashes_max=0)
    graph = Graph(world, RULES)
    state = graph.after_step(graph.initial, "n asks")
    state = graph.after_step(state, "a hears from n")
    assert "n hears from a: you are admitted, as of decision 0" in labels(graph, state)
    state = graph.after_step(state, "n hears from a: you are admitted")

    assert graph.members_in(state)[1].acceptor.admitted
    assert not [word for word in labels(graph, state) if "hears" in word], "now it would change nothing"


def test_what_changes_nothing_is_no_step() -> None:
    """Each step leads to a different state."""
    graph = Graph(PAIR, RULES)
    state = graph.after_step(graph.initial, "a grants 0 to b")

    assert state not in [move.after for move in graph.moves(state)]


def test_only_the_dead_are_named_by_an_operator_who_says_the_truth() -> None:
    """A live member can be removed only in worlds where the operator insists on it."""
    graph = Graph(PAIR, RULES)
    assert not [word for word in labels(graph, graph.initial) if "removal" in word]
    state = graph.after_step(graph.initial, "b crashes")
    assert "a proposes the removal of b" in labels(graph, state)

    forced = Graph(World(seeds="ab", owners="ab", claim=OperatorClaim.FORCED), RULES)
    assert "a proposes the removal of b" in labels(forced, forced.initial)


def test_a_step_that_is_drawn_is_one_of_those_there_are() -> None:
    """Random walks take the same steps as the breadth-first search."""
    graph = Graph(PAIR, RULES)
    rng = Random(3)
    state = graph.initial
    for _ in range(30):
        move = graph.random_move(state, rng, 0.5)
        if move is None:
            assert not labels(graph, state)
            return
        assert move in [*graph.moves(state)]
        state = move.after


def test_everything_arrives_in_the_end() -> None:
    """The opening steps of a world can deliver all messages."""
    script = ("a grants 0 to b", SETTLE)
    graph = Graph(World(seeds="ab", owners="ab", script=script), RULES)

    assert [0, 1] == [*graph.members_in(graph.initial)[1].owned()]


def test_a_beginning_that_cannot_be_is_refused() -> None:
    """An impossible opening step is rejected with an error that lists the possible steps."""
    with pytest.raises(LookupError, match=r"'c crashes'.*a crashes"):
        Graph(World(seeds="ab", owners="ab", script=("c crashes",)), RULES)


def test_an_assertion_that_fails_is_a_state() -> None:
    """A failed assertion is a state in which the member is broken. The state has the assertion's message."""
    world = World(seeds="a", owners="ab")
    graph = Graph(world, RULES)
    (one,) = graph.members_in(graph.initial)

    def breaks() -> None:
        assert one.me == Peer("b", 1), "it is somebody else"

    turn = graph._run_step(graph.initial[0][0], "a breaks", breaks)
    assert "it is somebody else" in graph.members[turn.after].failed_assertion
    assert not graph.members[turn.after].is_running
