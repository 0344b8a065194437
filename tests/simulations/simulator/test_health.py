"""The health monitor demands nothing of a cluster in which a daemon is stalled."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from simulations.simulator.health import CHECK_S, STALL_S
from simulations.simulator.simulated_stage import SimulatedStage

pytestmark = [pytest.mark.computes, pytest.mark.slow]


@pytest.mark.parametrize(("commit_s", "is_healthy"), [(STALL_S / 2, True), (5 * STALL_S, False)])
def test_a_long_commit_is_a_fault(
    stage_of: Callable[..., SimulatedStage], commit_s: float, is_healthy: bool
) -> None:
    """A long fsync makes the cluster unhealthy even if the disk is otherwise fast. A short one does not."""
    stage = stage_of()
    records, machine = stage.records, stage.world.machines["n1"]
    assert records.recover()
    machine.disk.slowness, machine.disk.longest_s = 1e6, commit_s
    records.clients.allocate(records.clients.add("vm", "ordinary", "n1"), machine)
    machine.disk.slowness = 1.0
    assert not machine.idle

    stage.run(commit_s + CHECK_S)

    assert is_healthy == records.monitor.is_healthy
