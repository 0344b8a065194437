"""With all rules, the explorer finds no violation in any world."""

from __future__ import annotations

import pytest

from simulations.explorer.catalog import WORLDS
from simulations.explorer.graph import Graph
from simulations.explorer.invariants import Checker
from simulations.explorer.search import breadth_first
from weaveipam.core.rules import RULES

pytestmark = pytest.mark.computes


@pytest.mark.slow
@pytest.mark.parametrize("name", WORLDS)
def test_nothing_goes_wrong_with_all_rules(name: str) -> None:
    """The first states of each world keep all invariants."""
    graph = Graph(WORLDS[name], RULES)

    assert breadth_first(graph, Checker(graph), 30, 5_000).counterexample is None
