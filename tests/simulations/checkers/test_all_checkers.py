"""The combined checkers: every checker receives every fact, and their violations are collected."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

from simulations import checkers
from simulations.checkers.all_checkers import VIOLATIONS_MAX, AllCheckers, all_checkers
from simulations.simulator.facts import DaemonExited, Fact
from simulations.simulator.outcome import Violation


class Naysayer:
    """Finds two violations in each fact: one with its time, and one that is always the same."""

    name = "naysayer"

    def on_fact(self, fact: Fact) -> Iterator[str]:
        """Returns the violations, as `Checker.on_fact` does."""
        yield f"it is {fact.when}"
        yield "always"


def test_violations_are_written_down_once() -> None:
    """Each violation is recorded with its checker and time, and repeated messages are omitted."""
    checkers = AllCheckers([Naysayer()])
    checkers.on_fact(DaemonExited(1.0, "n1"))
    checkers.on_fact(DaemonExited(2.0, "n1"))

    assert checkers.violations == [
        Violation("naysayer", 1.0, "it is 1.0"),
        Violation("naysayer", 1.0, "always"),
        Violation("naysayer", 2.0, "it is 2.0"),
    ]


def test_others_may_accuse() -> None:
    """Other parts of the simulator can add violations."""
    checkers = AllCheckers([])
    checkers.report("claim", 3.0, "the sky is blue")

    assert checkers.violations == [Violation("claim", 3.0, "the sky is blue")]


def test_the_first_violation_is_announced() -> None:
    """The callback is called once, before the first violation is added."""
    calls: list[int] = []
    checkers = AllCheckers([Naysayer()])
    checkers.on_first = lambda: calls.append(len(checkers.violations))
    checkers.on_fact(DaemonExited(1.0, "n1"))
    checkers.on_fact(DaemonExited(2.0, "n1"))

    assert calls == [0]


def test_only_the_first_many_are_kept() -> None:
    """The number of stored violations has a limit."""
    checkers = AllCheckers([Naysayer()])
    for when in range(10 * VIOLATIONS_MAX):
        checkers.on_fact(DaemonExited(float(when), "n1"))

    assert len(checkers.violations) == VIOLATIONS_MAX


def test_no_checker_is_left_out() -> None:
    """`all_checkers` has the checker of each module, and their names differ."""
    names = [checker.name for checker in all_checkers(1.0)]
    modules = {path.stem for folder in checkers.__path__ for path in Path(folder).glob("*.py")}

    assert len(set(names)) == len(names)
    assert modules == {
        *names,
        "__init__",
        "base",
        "all_checkers",
        "spans",
        "acknowledged",
        "electorate",
        "guarantees",
    }
