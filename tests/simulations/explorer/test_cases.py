"""Each safety rule for decisions is necessary: the explorer finds a violation only if one is omitted."""

from __future__ import annotations

from functools import cache

import pytest

from simulations.explorer.cases import CASES
from simulations.explorer.graph import Graph
from simulations.explorer.invariants import Checker
from simulations.explorer.search import Counterexample, breadth_first
from weaveipam.core.rules import RULES

pytestmark = [pytest.mark.computes, pytest.mark.slow]

DEPTH_MAX = 30
STATES_MAX = 500_000
"""A limit on memory. A search that this limit cuts short fails its test."""
STATES_MIN = 3_000
"""The number of states that are checked with all rules, however short the counterexample is."""


@cache
def shortest_counterexample(name: str) -> Counterexample:
    """Returns the shortest path to a violation in a case's world, with the case's rule disabled."""
    case = CASES[name]
    graph = Graph(case.world, case.rules)
    searched = breadth_first(graph, Checker(graph, case.invariants), DEPTH_MAX, STATES_MAX)
    assert searched.counterexample is not None, f"nothing goes wrong without the rule {name}"
    return searched.counterexample


@pytest.mark.parametrize("name", CASES)
def test_without_a_rule_a_counterexample_is_found(name: str) -> None:
    """Without the rule, the explorer finds the shortest path to a violation."""
    violation = shortest_counterexample(name).violation

    assert any(words in violation for words in ("two owners", "lost", "in use", "disagree", "admitted"))


@pytest.mark.parametrize("name", CASES)
def test_with_all_rules_the_same_world_shows_none(name: str) -> None:
    """With all rules, no path has a violation, up to one step beyond the length of the counterexample."""
    depth = len(shortest_counterexample(name).steps) + 1
    graph = Graph(CASES[name].world, RULES)
    checker = Checker(graph)
    searched = breadth_first(graph, checker, depth, STATES_MAX)

    assert searched.counterexample is None
    assert searched.depth == depth or searched.is_exhaustive, "the search ended too early to show the rule"
    assert breadth_first(graph, checker, DEPTH_MAX, STATES_MIN).counterexample is None
