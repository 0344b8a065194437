"""Drains of nodes that have DaemonSet pods."""

from __future__ import annotations

from collections.abc import Callable
from random import Random

import pytest

from simulations.simulator.faults.drains import drain_nodes
from simulations.simulator.simulated_stage import SimulatedStage
from simulations.simulator.workloads.clients import ClientBehaviour


def test_daemon_set_pods_survive_a_drain_but_not_a_leave(stage_of: Callable[..., SimulatedStage]) -> None:
    """A drain evicts only the ordinary pods, whereas a daemon that leaves must end up with none."""
    stage = stage_of()
    machine = stage.world.machines["n2"]
    stage.clients.add(machine, ClientBehaviour())
    survivor = stage.clients.add_daemon_set_pod(machine)
    stage.run(1.0)

    stage.drain("n2")
    stage.run(1.0)
    assert [*stage.clients.active.values()] == [survivor]
    assert survivor.size == 1

    stage.leave("n2")
    assert not stage.clients.active
    assert not stage.checkers.violations


@pytest.mark.slow
@pytest.mark.computes
def test_a_drained_node_hands_over_addresses_and_is_replaced(stage_of: Callable[..., SimulatedStage]) -> None:
    """The fault drains daemons that hold addresses, and the cluster removes those that are deleted."""
    stage = stage_of()
    state = stage.fault_state
    state.seeds, state.until = ("n1", "n2", "n3"), stage.world.now + 120.0

    assert "50% are deleted" in drain_nodes(state, Random(1))
    assert stage.wait(lambda: bool(state.removed), 120.0)

    assert state.counts["drained"]
    assert stage.reported({"space-spared"})
    assert len(stage.names) == 3 + len(state.gone)
    assert not stage.checkers.violations
