"""Simulated operators who query the history of an address."""

from __future__ import annotations

from collections.abc import Callable
from random import Random

import pytest

from simulations.simulator.simulated_stage import SimulatedStage
from simulations.simulator.workloads.histories import HistoryQueries

pytestmark = pytest.mark.computes


@pytest.mark.slow
@pytest.mark.parametrize("forgets", [False, True])
def test_they_find_a_missing_end(stage_of: Callable[..., SimulatedStage], forgets: bool) -> None:
    """With one node off, the operators complain if and only if another node fails to record its releases."""
    stage, complaints = stage_of(), list[str]()
    if forgets:
        vars(stage.world.machines["n1"].node)["_local"].allocations.transitions = None
    stage.power_cut("n3")
    stage.load(10, 0.5)
    HistoryQueries(stage.clients, Random(1), stage.world.now + 20, complaints.append).start()
    stage.run(20)

    assert stage.clients.counters["history-shown"]
    assert forgets == bool(complaints)
