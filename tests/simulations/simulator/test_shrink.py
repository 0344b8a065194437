"""Shrinking finds a smaller plan that fails in the same way."""

from __future__ import annotations

from types import ModuleType

import pytest

from simulations.simulator.outcome import Outcome
from simulations.simulator.plan import Plan
from simulations.simulator.shrink import NotFailingError, shrink


def quiet(_line: str) -> None:
    """Ignores the output."""


def test_only_what_is_needed_is_left(doubles: ModuleType) -> None:
    """The smallest plan has only the necessary faults, nodes and time. Time changes in steps."""
    smallest = shrink(Plan(seed=1), doubles.needs_much, quiet, faults=doubles.FAULTS)

    assert Plan(seed=1, faults=("crash", "loss"), nodes=3, minutes=0.2) == smallest


def test_another_checker_is_another_failure(doubles: ModuleType) -> None:
    """A smaller run must fail by the same checker."""
    smallest = shrink(Plan(seed=1), doubles.needs_much, quiet, faults=doubles.FAULTS)

    assert ["uniqueness"] == [violation.checker for violation in doubles.needs_much(smallest).violations]


@pytest.mark.parametrize(
    "plan",
    [
        Plan(seed=1, nodes=3),
        Plan(seed=1, minutes=0.2),
        Plan(seed=1, faults=("crash", "delay", "loss")),
        Plan(seed=1, nodes=4, minutes=0.25, faults=("crash", "loss")),
    ],
)
def test_what_was_said_is_never_exceeded(doubles: ModuleType, plan: Plan) -> None:
    """The search starts from the given plan, and never makes it larger."""
    smallest = shrink(plan, doubles.needs_much, quiet, faults=doubles.FAULTS)

    assert Plan(seed=1, faults=("crash", "loss"), nodes=3, minutes=0.2) == smallest


def test_failing_without_anything_needs_nothing(doubles: ModuleType) -> None:
    """A run that always fails shrinks to no faults, one node, and the shortest time."""
    smallest = shrink(Plan(seed=5), doubles.fifth_fails, quiet, faults=doubles.FAULTS)

    assert Plan(seed=5, faults=(), nodes=1, minutes=0.05) == smallest


def test_nothing_fails(doubles: ModuleType) -> None:
    """Shrinking a plan that holds raises an error with the plan's command."""
    with pytest.raises(NotFailingError, match="--seed 3"):
        shrink(Plan(seed=3), doubles.hold, quiet, faults=doubles.FAULTS)


@pytest.mark.parametrize("runs_max", [1, 2, 7, 20])
def test_runs_are_bounded(doubles: ModuleType, runs_max: int) -> None:
    """Shrinking respects the limit on runs, runs no plan twice, and returns a plan that fails."""
    ran: list[Plan] = []

    def counted(plan: Plan) -> Outcome:
        ran.append(plan)
        outcome: Outcome = doubles.needs_much(plan)
        return outcome

    smallest = shrink(Plan(seed=1), counted, quiet, faults=doubles.FAULTS, runs_max=runs_max)

    assert runs_max == len(ran) == len(set(ran))
    assert "uniqueness" == doubles.needs_much(smallest).violations[0].checker


def test_every_step_is_told(doubles: ModuleType) -> None:
    """The last line has the command of the smallest run."""
    lines: list[str] = []

    smallest = shrink(Plan(seed=1), doubles.needs_much, lines.append, faults=doubles.FAULTS)

    assert smallest.command() in lines[-1]
    assert len(lines) > 3


def test_only_faults_are_left_out(doubles: ModuleType) -> None:
    """Sampled settings that are not faults are left out of the plan."""
    smallest = shrink(Plan(seed=1), doubles.needs_much, quiet, faults={"crash", "loss", "pause"})

    assert ("crash", "loss") == smallest.faults
