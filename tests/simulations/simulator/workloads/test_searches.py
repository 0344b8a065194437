"""The simulated operators who search for text."""

from __future__ import annotations

from collections.abc import Callable
from random import Random

import pytest

from simulations.simulator.simulated_stage import SimulatedStage
from simulations.simulator.workloads.searches import Searches

pytestmark = [pytest.mark.computes, pytest.mark.slow]


def test_members_apply_the_filters(stage_of: Callable[..., SimulatedStage]) -> None:
    """The searches get responses under load, and none has a wrong entry."""
    stage, complaints = stage_of(), list[str]()
    stage.load(10, 0.5)
    Searches(stage.clients, Random(1), stage.world.now + 10, complaints.append).start()
    stage.run(10)

    assert stage.clients.counters["searched"]
    assert [] == complaints
