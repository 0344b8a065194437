"""A durable key is released and reallocated during a partition, and its daemon later loses its disk."""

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
    """Leaves the electors with the key's first record, although only the second allocation may survive."""
    records, host = stage.records, stage.names[-1]
    records.allocate("vm", "ordinary", host)
    records.recover()
    stage.split([host], stage.names[:-1])
    records.release("vm", host)
    records.allocate("vm", "ordinary", host)
    stage.kill(host)
    records.recover()
    records.replace_disk(host)
