"""A daemon salvages its damaged store, and durable keys are released before its old identity is removed."""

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
    """Corrupts only the ownership records, so that the daemon must fetch them from other members."""
    records, host = stage.records, stage.names[-1]
    records.allocate("released", "ordinary", host)
    records.allocate("released-everywhere", "cluster", host)
    records.allocate("repeated", "ordinary", host)
    records.allocate("repeated-anywhere", "cluster", host)
    records.recover()
    records.damage_disk(host, ("Owned",))
    stage.run(10.0)
    records.release("released", host)
    records.release("released-everywhere", host)
    records.repeat_all()
