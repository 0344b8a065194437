"""A removed node returns with its disk, and its clients request and release their durable keys."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from simulations.simulator.simulated_stage import SimulatedStage

NODES = 3
MINUTES = 1.0
POOL = "10.32.0.0/26"
PRESET = "lan"
RECORDS = True


def play(stage: SimulatedStage) -> None:
    """Sends requests to the returned node for keys that another member has inherited."""
    records, host = stage.records, stage.names[-1]
    stage.fault_state.wait_for_members()
    records.allocate("repeated", "ordinary", host)
    records.allocate("released", "ordinary", host)
    records.allocate("cluster-wide", "cluster", host)
    records.recover()
    records.lose_host(host)
    records.remove_host(host)
    records.bring_back(host)
    stage.run(10.0)
    records.release("released", host)
    records.repeat_all()
