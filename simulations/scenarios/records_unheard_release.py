"""An isolated daemon releases durable keys and restarts. Its host is lost long after the partition heals."""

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
    """Loses the host only after the restarted daemon has had time to replicate the releases."""
    records, host = stage.records, stage.names[-1]
    records.allocate("vm", "ordinary", host)
    records.allocate("cluster-wide", "cluster", host)
    records.recover()
    stage.split([host], stage.names[:-1])
    records.release("vm", host)
    records.release("cluster-wide", host)
    stage.kill(host)
    records.recover()
    records.lose_host(host)
