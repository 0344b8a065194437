"""A daemon with every kind of durable record is lost and removed in a healthy cluster."""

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
    """Loses a host whose allocated records must survive, and whose released records must stay released."""
    records, host = stage.records, stage.names[-1]
    for prefix in ("held", "released"):
        records.allocate(f"{prefix}-vm", "ordinary", host)
        records.allocate(f"{prefix}-key", "cluster", host)
        records.allocate(f"{prefix}-name", "sticky", host)
    for key in ("released-vm", "released-key", "released-name"):
        records.release(key, host)
    records.recover()
    records.lose_host(host)
