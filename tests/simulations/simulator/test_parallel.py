"""Parallel runs. Each plan gets an outcome, even if its process dies."""

from __future__ import annotations

import json
import multiprocessing
from types import ModuleType

import pytest

from simulations.simulator.outcome import Outcome
from simulations.simulator.parallel import SIMULATOR, attempt, failed_outcome, run_all
from simulations.simulator.plan import Plan

pytestmark = pytest.mark.computes


def plans(*seeds: int) -> list[Plan]:
    """A plan for each seed."""
    return [Plan(seed=seed) for seed in seeds]


@pytest.mark.slow
def test_every_plan_has_its_outcome(doubles: ModuleType) -> None:
    """Runs in separate processes return one outcome for each seed."""
    outcomes = list(run_all(plans(*range(1, 12)), doubles.fifth_fails, jobs=2))

    assert list(range(1, 12)) == sorted(outcome.seed for outcome in outcomes)
    assert [5, 10] == sorted(outcome.seed for outcome in outcomes if not outcome.held)


@pytest.mark.slow
def test_outcomes_are_those_of_this_process(doubles: ModuleType) -> None:
    """The outcome of a plan is the same in each process."""
    [there] = run_all(plans(5), doubles.fifth_fails, jobs=1)

    assert attempt(Plan(seed=5), doubles.fifth_fails) == there


@pytest.mark.slow
def test_trouble_of_one_run_is_its_own(doubles: ModuleType) -> None:
    """Exceptions, killed processes and exits cause failed outcomes with the reason."""
    outcomes = {
        outcome.seed: outcome for outcome in run_all(plans(1, 2, 3, 4, 5, 6), doubles.troubles, jobs=2)
    }

    assert [1, 2, 3, 4, 5, 6] == sorted(outcomes)
    assert [2, 3, 4] == sorted(seed for seed, outcome in outcomes.items() if not outcome.held)
    texts = {seed: outcome.violations[0].text for seed, outcome in outcomes.items() if not outcome.held}
    assert "raised KeyError: 'something that is not there'" in texts[2]
    assert "killed with signal 9" in texts[3]
    assert "exited with status 7" in texts[4]
    assert "python -m simulations run --seed 3" == outcomes[3].replay


@pytest.mark.slow
def test_leaving_early_leaves_no_process(doubles: ModuleType) -> None:
    """If the caller stops after the first outcome, no process is left."""
    before = set(multiprocessing.active_children())
    results = run_all(plans(*range(1, 9)), doubles.hold, jobs=2)
    first = next(results)

    results.close()

    assert first.held
    assert before == set(multiprocessing.active_children())


def test_an_exception_is_an_outcome_with_its_stack(doubles: ModuleType) -> None:
    """If the simulator raises an error, the checker is SIMULATOR, and the tail has the stack."""
    outcome = attempt(Plan(seed=2, nodes=4), doubles.troubles)

    assert [SIMULATOR] == [violation.checker for violation in outcome.violations]
    assert "KeyError" in outcome.tail[-1]
    assert 4 == outcome.nodes


def test_an_outcome_always_says_how_to_replay_it(doubles: ModuleType) -> None:
    """If the run has no replay command, the outcome has the command of the plan."""
    outcome: Outcome = attempt(Plan(seed=6, faults=()), doubles.hold)

    assert "python -m simulations run --seed 6 --faults none" == outcome.replay


def test_a_failed_outcome_can_be_shown() -> None:
    """A run without an outcome has a JSON document too, with one violation."""
    document = json.loads(json.dumps(failed_outcome(Plan(seed=8), "no memory").document()))

    assert [{"checker": SIMULATOR, "at": 0.0, "text": "no memory"}] == document["violations"]
