"""Durable keys are released while the other members are downgraded, and their daemon is lost later."""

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
    """Loses the host only after the members are upgraded again and the releases are replicated."""
    records, host = stage.records, stage.names[-1]
    records.allocate("vm", "ordinary", host)
    records.allocate("cluster-wide", "cluster", host)
    records.recover()
    for name in stage.names[:-1]:
        records.downgrade(name)
    stage.run(10.0)
    records.release("vm", host)
    records.release("cluster-wide", host)
    stage.run(2.0)
    records.recover()
    records.lose_host(host)
