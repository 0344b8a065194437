"""A durable key is released and allocated again during a partition, and its daemon is lost later."""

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
    """The electors have the key's first record, and only the second one may survive."""
    records, host = stage.records, stage.names[-1]
    records.allocate("vm", "ordinary", host)
    records.recover()
    stage.split([host], stage.names[:-1])
    records.release("vm", host)
    records.allocate("vm", "ordinary", host)
    stage.kill(host)
    records.recover()
    records.replace_disk(host)
