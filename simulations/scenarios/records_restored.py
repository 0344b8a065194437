"""
A host is restored from a snapshot with keys that were released since, and is marked as restored.

The host's snapshot contains four records that are released afterwards, and new keys then get the addresses of
two of them. The operator restores the snapshot, and runs `weaveipam restored` as the manual requires. The
released records must stay released, and the new keys must keep their addresses.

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
    """Takes a snapshot, releases its records, reuses two of their addresses, and restores the snapshot."""
    records, host = stage.records, stage.names[-1]
    stage.fault_state.wait_for_members()
    records.allocate("old-vm", "cluster", host)
    records.allocate("old-key", "ordinary", host)
    records.allocate("old-name", "sticky", host)
    records.allocate("gone", "ordinary", host)
    records.recover()
    records.snapshot(host)
    for key in ("old-vm", "old-key", "old-name", "gone"):
        records.release(key, host)
    records.allocate("new-vm", "cluster", host, address_of="old-vm")
    records.allocate("new-key", "ordinary", host, address_of="old-key")
    records.recover()
    records.restore(host, marked=True)
    stage.run(5.0)
