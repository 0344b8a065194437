"""
A daemon with every kind of durable record is lost and removed in a healthy cluster.

This is the simplest case, without any other fault. The daemon allocates two records of each kind, and
releases one of the two. After its host has been lost, the allocated records must still have their addresses,
and the released records must stay released.

This scenario tests *durable records*: keys and sticky names whose addresses must survive the loss of any one
disk. The `records` checker verifies every response, and checks all records again at the end.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from simulations.simulator.simulated_stage import SimulatedStage

NODES = 3
"""The default number of daemons at the start."""
MINUTES = 1.0
"""The nominal duration. The actual one depends only on the steps in `play`."""
POOL = "10.32.0.0/26"
"""The address range of the pool."""
PRESET = "lan"
"""The preset for the daemons' timeouts and intervals."""
RECORDS = True
"""Declares that `play` uses `stage.records`, which is available only in virtual time."""


def play(stage: SimulatedStage) -> None:
    """Allocates and releases records on one host, waits until they are replicated, and loses the host."""
    records, host = stage.records, stage.names[-1]
    for prefix in ("held", "released"):
        records.allocate(f"{prefix}-vm", "ordinary", host)
        records.allocate(f"{prefix}-key", "cluster", host)
        records.allocate(f"{prefix}-name", "sticky", host)
    for key in ("released-vm", "released-key", "released-name"):
        records.release(key, host)
    records.recover()
    records.lose_host(host)
