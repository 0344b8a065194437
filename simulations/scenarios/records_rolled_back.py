"""A host is restored from a snapshot with keys that were released since, and is not marked as restored."""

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
    """Restores the snapshot when the releases are the only changes that it lacks."""
    records, host = stage.records, stage.names[-1]
    stage.fault_state.wait_for_members()
    records.allocate("old-vm", "cluster", host)
    records.allocate("old-key", "ordinary", host)
    records.allocate("old-name", "sticky", host)
    records.recover()
    records.snapshot(host)
    for key in ("old-vm", "old-key", "old-name"):
        records.release(key, host)
    records.recover()
    records.restore(host, marked=False)
    stage.run(5.0)
