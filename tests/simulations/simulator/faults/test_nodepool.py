"""Nodes of a simulated Kubernetes, with the controller's real decisions."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from simulations.simulator.faults.nodepool import NodePool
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
