"""A removed node in a `per_node` pool returns with its disk, and its clients request their keys again."""

from __future__ import annotations

from typing import TYPE_CHECKING

from simulations.simulator.clients import ClientBehaviour

if TYPE_CHECKING:
    from simulations.simulator.simulated_stage import SimulatedStage

NODES = 3
MINUTES = 1.0
POOL = "10.32.0.0/24"
PRESET = "lan"
RECORDS = True
PER_NODE = "/27"


def play(stage: SimulatedStage) -> None:
    """Sends requests to the returned node for keys that another member has inherited."""
    records, host = stage.records, stage.names[-1]
    stage.fault_state.wait_for_members()
    records.allocate("repeated", "ordinary", host)
    records.allocate("released", "ordinary", host)
    stage.clients.load(ClientBehaviour(adds_per_s=1.0, hold_s=3.0))
    records.recover()
    records.lose_host(host)
    records.remove_host(host)
    records.bring_back(host)
    stage.run(10.0)
    records.release("released", host)
    records.repeat_all()
