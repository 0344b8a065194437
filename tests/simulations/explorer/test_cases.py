"""Each safety rule for decisions is necessary: the explorer finds a violation only if one is omitted."""

from __future__ import annotations

import pytest

from simulations.explorer.cases import CASES
from simulations.explorer.graph import Graph
from simulations.explorer.invariants import Checker
from simulations.explorer.search import breadth_first
from weaveipam.core.rules import RULES

pytestmark = pytest.mark.computes

STATES_MAX = 150_000


@pytest.mark.slow
@pytest.mark.parametrize("name", CASES)
def test_without_a_rule_a_counterexample_is_found(name: str) -> None:
    """Without the rule, the explorer finds the shortest path to a violation."""
    case = CASES[name]
    graph = Graph(case.world, case.rules)
    searched = breadth_first(graph, Checker(graph, case.invariants), 30, STATES_MAX)

    assert searched.counterexample is not None
    assert any(
        violation in searched.counterexample.violation
        for violation in ("two owners", "lost", "in use", "disagree", "admitted")
    )


@pytest.mark.nightly
@pytest.mark.parametrize("name", CASES)
def test_with_all_rules_the_same_world_shows_none(name: str) -> None:
    """With all rules, the same world has no violation within its first states."""
    case = CASES[name]
    graph = Graph(case.world, RULES)

    assert breadth_first(graph, Checker(graph), 30, 3_000).counterexample is None
