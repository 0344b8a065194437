"""A removed node returns with its disk to a pool with `per_node`, and durable keys are repeated."""

from __future__ import annotations

from typing import TYPE_CHECKING

from simulations.simulator.clients import Habits

if TYPE_CHECKING:
    from simulations.simulator.simulated_stage import SimulatedStage

NODES = 3
MINUTES = 1.0
POOL = "10.32.0.0/24"
PRESET = "lan"
RECORDS = True
PER_NODE = "/27"


def play(stage: SimulatedStage) -> None:
    """Another member has inherited the keys, but their clients still use the returned node."""
    records, host = stage.records, stage.names[-1]
    stage.fault_state.wait_for_members()
    records.allocate("repeated", "ordinary", host)
    records.allocate("released", "ordinary", host)
    stage.clients.load(Habits(adds_per_s=1.0, hold_s=3.0))
    records.recover()
    records.lose_host(host)
    records.remove_host(host)
    records.bring_back(host)
    stage.run(10.0)
    records.release("released", host)
    records.repeat_all()
