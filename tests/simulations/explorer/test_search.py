"""Breadth-first search, random walks, and the shortening of counterexamples."""

from __future__ import annotations

from dataclasses import replace
from random import Random

import pytest

from simulations.explorer.cases import CASES
from simulations.explorer.graph import Graph
from simulations.explorer.invariants import Checker
from simulations.explorer.search import breadth_first, shorten, walk
from simulations.explorer.worlds import World
from weaveipam.core.rules import RULES

pytestmark = pytest.mark.computes

SMALL = World(seeds="ab", owners="ab", crashes_max=1, grants_max=1, decisions_max=1, rounds_max=1)


def made(name: str) -> tuple[Graph, Checker]:
    """The graph and checker of a world where one rule is left out."""
    graph = Graph(CASES[name].world, CASES[name].rules)
    return graph, Checker(graph, CASES[name].invariants)


def test_a_small_world_is_seen_whole() -> None:
    """The search of a small world reports that it saw all states, and gives the same numbers each time."""
    graph = Graph(SMALL, RULES)
    searched = breadth_first(graph, Checker(graph), 100, 100_000)

    assert searched.is_exhaustive
    assert searched.counterexample is None
    again = Graph(SMALL, RULES)
    assert searched == breadth_first(again, Checker(again), 100, 100_000)


def test_the_depth_that_is_told_was_seen_whole() -> None:
    """If the limit on states stops a search, its depth does not count the unfinished level."""
    graph = Graph(SMALL, RULES)
    searched = breadth_first(graph, Checker(graph), 100, 20)

    assert not searched.is_exhaustive
    assert 20 < searched.states
    assert searched.states > breadth_first(graph, Checker(graph), searched.depth, 10**6).states


def test_the_way_that_is_told_leads_there() -> None:
    """The steps of a counterexample can be repeated, and only the last state is a violation."""
    graph, checker = made("R4")
    found = breadth_first(graph, checker, 30, 100_000).counterexample
    assert found is not None

    state = graph.initial
    for words in found.steps:
        assert not checker.violation(state)
        state = graph.after_step(state, words)
    assert found.violation == checker.violation(state)


def test_a_violation_in_the_initial_state_is_reported() -> None:
    """If a world's script already ends in a violation, the search returns a counterexample without steps."""
    case = CASES["R4"]
    found = breadth_first(*made("R4"), 30, 100_000).counterexample
    assert found is not None
    graph = Graph(replace(case.world, script=(*case.world.script, *found.steps)), case.rules)

    searched = breadth_first(graph, Checker(graph, case.invariants), 30, 100_000)

    assert replace(found, steps=()) == searched.counterexample


@pytest.mark.slow
def test_walks_find_it_too_and_tell_only_what_is_needed() -> None:
    """A walk's counterexample has no unnecessary steps."""
    searched = walk(lambda: made("R3"), Random(2), 2000, 100)
    assert searched.counterexample is not None

    graph, checker = made("R3")
    assert searched.counterexample == shorten(graph, checker, searched.counterexample.steps), (
        "nothing more can be left out"
    )
    best = breadth_first(graph, checker, 30, 100_000).counterexample
    assert best is not None
    assert len(best.steps) <= len(searched.counterexample.steps)


def test_walks_are_those_of_their_seed() -> None:
    """Equal seeds give equal walks, and other seeds give others."""

    def steps(seed: int) -> int:
        graph = Graph(SMALL, RULES)
        return walk(lambda: (graph, Checker(graph)), Random(seed), 20, 50).steps

    assert steps(1) == steps(1)
    assert 1 < len({steps(seed) for seed in range(5)})
