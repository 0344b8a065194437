"""A disk is replaced, and clients repeat and release their durable keys before the removal."""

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
    """The requests may be rejected until the removal, but a successful response must hold."""
    records, host = stage.records, stage.names[-1]
    records.allocate("repeated", "ordinary", host)
    records.allocate("released", "ordinary", host)
    records.allocate("cluster-wide", "cluster", host)
    records.allocate("name", "sticky", host)
    records.recover()
    records.replace_disk(host)
    stage.run(5.0)
    records.release("released", host)
    records.repeat_all()
