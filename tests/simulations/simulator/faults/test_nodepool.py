"""Nodes of a simulated Kubernetes, with the controller's real decisions."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from simulations.simulator.faults.nodepool import GRACE_S, NodePool
from simulations.simulator.simulated_stage import SimulatedStage
from weaveipam.core.protocol.requests.membership import DecisionProgress, GetDecisionProgress
from weaveipam.core.protocol.requests.status import GetStatus, Status

pytestmark = pytest.mark.computes


@pytest.mark.slow
def test_a_node_is_drained_and_deleted(stage_of: Callable[..., SimulatedStage]) -> None:
    """A drained node is replaced as elector and hands over its addresses. Deleting it removes its daemon."""
    stage = stage_of(4)
    pool = NodePool(stage.fault_state)
    pool.drain(["n1"])
    stage.run(10)
    view = stage.world.machines["n2"].show(GetDecisionProgress())

    assert isinstance(view, DecisionProgress)
    assert ["n2", "n3", "n4"] == [peer.name for peer in view.electors]

    status = stage.world.machines["n1"].show(GetStatus())
    assert isinstance(status, Status)
    assert {0} == {usage.owned for usage in status.pools}

    pool.delete(["n1"])

    assert ["n1"] == pool.pending

    stage.run(30)

    assert [] == pool.pending


@pytest.mark.slow
def test_a_node_in_repair_blocks_only_earlier_removals(stage_of: Callable[..., SimulatedStage]) -> None:
    """While Nodes keep being deleted, a marked member blocks only the removal of one that failed with it."""
    stage = stage_of(9)
    pool = NodePool(stage.fault_state)
    stage.run(10)
    stage.kill("n1")
    pool.delete(["n2"])
    stage.run(60)
    for number in range(3, 8):
        pool.delete([f"n{number}"])
        stage.run(0.9 * GRACE_S)
    view = stage.world.machines["n9"].show(GetDecisionProgress())

    assert "n2" in pool.pending
    assert "n3" not in pool.pending
    assert isinstance(view, DecisionProgress)
    blocked = [it.closed for it in view.reclaims if stage.world.machines["n1"].identity in it.awaited]
    assert [(stage.world.machines["n2"].identity,)] == blocked
