"""The clients of cluster-wide keys and shared addresses."""

from __future__ import annotations

from collections.abc import Callable
from random import Random

import pytest

from simulations.simulator.run import pools_of
from simulations.simulator.simulated_stage import SimulatedStage
from simulations.simulator.workloads.cluster_keys import NameClients

pytestmark = pytest.mark.computes


@pytest.mark.slow
def test_they_send_each_kind_of_request_and_leave_nothing(stage_of: Callable[..., SimulatedStage]) -> None:
    """In a healthy cluster, the clients get only correct responses, and leave no key behind."""
    stage = stage_of(pools=pools_of([("blue", "10.0.0.0/26"), ("names", "100::/64")]))
    clients = NameClients(stage.clients, Random(1))
    clients.start()
    stage.run(10)
    clients.stop()
    stage.judge()

    assert [] == stage.checkers.violations
    assert all(
        stage.clients.counters[kind] for kind in ("key-elsewhere", "released-elsewhere", "address-shared")
    )
