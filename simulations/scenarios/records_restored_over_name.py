"""
A snapshot contains a key that is not durable, at an address that a sticky name has received since.

The key was released long ago, so the name must keep the address when the snapshot is restored.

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
    """Takes a snapshot with a key, moves the key's address to a sticky name, and restores the snapshot."""
    records, host = stage.records, stage.names[-1]
    stage.fault_state.wait_for_members()
    records.allocate("old-key", "volatile", host)
    records.allocate("other", "ordinary", host)  # also syncs the old key to the disk
    records.recover()
    records.snapshot(host)
    records.release("old-key", host)
    records.allocate("new-name", "sticky", host, address_of="old-key")
    records.recover()
    records.restore(host, marked=True)
    stage.run(5.0)
