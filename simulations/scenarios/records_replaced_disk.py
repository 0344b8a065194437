"""A disk is replaced, and clients request and release durable keys before the old identity is removed."""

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
    """
    Sends requests to a daemon with an empty disk.

    The daemon may reject them until its old identity is removed, but every successful response must be
    correct.
    """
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
