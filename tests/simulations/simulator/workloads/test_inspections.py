"""Simulated operators who check the network."""

from __future__ import annotations

from collections.abc import Callable
from random import Random

import pytest

from simulations.simulator.simulated_stage import SimulatedStage
from simulations.simulator.workloads.inspections import NetworkChecks

pytestmark = pytest.mark.computes


@pytest.mark.slow
def test_they_see_the_findings_of_members(stage_of: Callable[..., SimulatedStage]) -> None:
    """The operators' checks reach all members and return their findings, without causing a violation."""
    stage = stage_of()
    inspectors = NetworkChecks(stage.clients, Random(1))
    inspectors.start()
    stage.run(10)
    inspectors.stop()
    stage.judge()

    assert [] == stage.checkers.violations
    assert stage.clients.counters["finding-shown"]
