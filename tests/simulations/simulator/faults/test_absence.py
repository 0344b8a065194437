"""Machines that are powered off but not removed. An operator helps only if the others cannot continue."""

from __future__ import annotations

from collections.abc import Callable
from random import Random

import pytest

from simulations.simulator.faults import catalog
from simulations.simulator.faults.absence import QUORUM_WAIT_S, has_majority, remove_if_no_quorum
from simulations.simulator.plan import Plan
from simulations.simulator.run import run
from simulations.simulator.simulated_stage import SimulatedStage

StageOf = Callable[..., SimulatedStage]

pytestmark = [pytest.mark.slow, pytest.mark.computes]


@pytest.mark.parametrize(("off", "is_helped"), [(["n3"], False), (["n2", "n3"], True)])
def test_an_operator_helps_only_without_a_majority(
    stage_of: StageOf, off: list[str], is_helped: bool
) -> None:
    """No operator is needed while two of three electors run, but one elector alone needs help."""
    stage = stage_of()
    stage.run(2.0)
    stage.lose(*off)
    stage.fault_state.never_removed.update(off)
    calls: list[None] = []

    remove_if_no_quorum(stage.fault_state, lambda: calls.append(None))
    stage.run(2 * QUORUM_WAIT_S)

    assert has_majority(stage.world) != is_helped
    assert (len(calls), not stage.fault_state.never_removed) == (is_helped, is_helped)


def test_a_removal_rests_while_it_waits_for_a_machine_that_is_off(stage_of: StageOf) -> None:
    """While a removal waits for a powered-off machine, the operator does not add that machine to it."""
    stage = stage_of()
    first, second = stage.join(2)
    stage.run(10.0)
    stage.fault_state.never_removed.add(first)
    stage.lose(first, second)

    removal = stage.fault_state.remove([second], "n1", Random(1))
    stage.run(15.0)

    assert (removal.is_done_or_stalled, removal.done) == (True, False)


def test_random_runs_end_with_requests_to_the_majority() -> None:
    """In one of the first runs with the fault `off`, the majority adds a member and a pool on its own."""
    seeds = [seed for seed in range(1, 40) if catalog.draw(str(seed), ("off",))]
    outcomes = (run(Plan(seed=seed, faults=("off",), nodes=4, minutes=0.2)) for seed in seeds)

    assert any(outcome.held and outcome.reached["served-by-majority"] for outcome in outcomes)
