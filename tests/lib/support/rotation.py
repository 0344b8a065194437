"""
A pytest plugin whose option `--turn` runs a third of the cases of each selected test, and at least one.

Three consecutive turns run every case. The marker `rotates` makes the tests of a file count as cases of one.
"""

from __future__ import annotations

from collections import defaultdict

import pytest

TURNS = 3


def pytest_addoption(parser: pytest.Parser) -> None:
    """Adds the option."""
    parser.addoption("--turn", type=int, help="Run the third of each test's cases that this number selects.")


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Deselects the cases of the other turns, after the other plugins have made their selection."""
    if (turn := config.option.turn) is None:
        return
    groups: defaultdict[str, list[pytest.Item]] = defaultdict(list)
    for item in items:
        groups[item.nodeid.partition("::" if item.get_closest_marker("rotates") else "[")[0]].append(item)
    chosen = {item for cases in groups.values() for item in cases[turn % min(TURNS, len(cases)) :: TURNS]}
    config.hook.pytest_deselected(items=[item for item in items if item not in chosen])
    items[:] = [item for item in items if item in chosen]
