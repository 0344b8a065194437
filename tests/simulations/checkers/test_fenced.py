"""The checker `fenced` finds addresses that daemons withhold without need."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Any

import pytest

from simulations.checkers.fenced import Fenced
from simulations.simulator.facts import Fact, Observed, PoolChangeRequested, RecordsLost, View

Judged = Callable[..., list[str]]
OLDER = RecordsLost(1.0, "n2", older=True)


@pytest.fixture
def judged(view: Callable[..., View]) -> Judged:
    """The violations if the views of n1 and n2 have these changes."""

    def judge(
        one: Mapping[str, Any], two: Mapping[str, Any], *before: Fact, settled: bool = True, gone: str = ""
    ) -> list[str]:
        checker = Fenced()
        for fact in before:
            assert list(checker.on_fact(fact)) == []
        views = {"n1": replace(view("n1"), **one), "n2": replace(view("n2"), **two)}
        return list(checker.on_fact(Observed(9.0, views, settled, frozenset(gone.split()))))

    return judge


def test_what_is_lent_is_fine(judged: Judged) -> None:
    """Daemons may withhold as many addresses as are in use at other daemons."""
    assert judged({}, {}) == []
    assert judged({"lent": 2, "withheld": 2}, {}) == []


@pytest.mark.parametrize(
    ("two", "text"),
    [
        ({"duplicates": 1}, "n2 has 1 duplicate IPs: why"),
        ({"withheld": 3}, "n2 withholds 3 addresses, but only 0 are lent: why"),
        ({"foreign": 1}, "n2 has 1 addresses in use that it was not granted: why"),
    ],
)
def test_each_thing_without_need_is_found(judged: Judged, two: Mapping[str, Any], text: str) -> None:
    """Each kind of unneeded conflict causes one violation, once the cluster has settled."""
    two = {"conflicts": ("why",), **two}

    assert judged({}, two) == [text]
    assert judged({}, two, settled=False) == []


def test_who_went_back_in_time_finds_conflicts(judged: Judged) -> None:
    """A restored snapshot may cause lasting conflicts. A lost disk does not."""
    twice = {"duplicates": 1}

    assert judged(twice, twice, OLDER) == []
    assert judged(twice, twice, OLDER, RecordsLost(2.0, "n1")) == []
    assert len(judged(twice, twice, RecordsLost(1.0, "n2"))) == 2
    assert len(judged({}, {"withheld": 1}, OLDER)) == 1


def test_whoever_is_not_there_grants_nothing(judged: Judged) -> None:
    """If an owner is gone or has lost its disk, it cannot grant addresses that are in use elsewhere."""
    assert judged({"foreign": 1}, {}, gone="n3") == []
    assert judged({"foreign": 1}, {}, RecordsLost(1.0, "n2")) == []


def test_a_change_of_pools_that_waits_for_nobody_keeps_nothing_back(judged: Judged) -> None:
    """An unfinished pool change may withhold addresses only while a daemon is gone."""
    change = PoolChangeRequested(1.0, 3, "p", None)

    assert judged({}, {"withheld": 1}, change, gone="n3") == []
    assert judged({}, {"withheld": 1}, change, RecordsLost(1.0, "n2")) == []
    assert len(judged({}, {"withheld": 1}, change)) == 1
