"""
A sticky name is released after its daemon has salvaged a damaged store, and the old identity is removed.

The new identity does not list the name, because the old identity still owns it. The electors have its record,
so the removal would bring the name back unless the release has reached them.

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
    """Damages the store that has a sticky name, and then releases the name at the same host."""
    records, host = stage.records, stage.names[-1]
    records.allocate("released", "sticky", host)
    records.allocate("kept", "sticky", host)
    records.recover()
    records.damage_disk(host, ("Cooled", "RollbackMark"))
    stage.run(10.0)
    records.release("released", host)
