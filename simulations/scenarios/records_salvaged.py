"""
A daemon salvages its damaged store, and durable keys are released before its old identity is removed.

The damage destroys the daemon's record of which address ranges it owns, but leaves its allocations readable.
The daemon recovers those allocations and starts under a new identity. Repeated requests must get the original
addresses, and the keys that are released now must stay released after the old identity is removed.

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
    """Corrupts the `Owned` records in a host's store, then releases two keys and repeats two others."""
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
