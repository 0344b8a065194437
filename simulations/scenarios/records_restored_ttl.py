"""
Clients change the TTLs of their keys, and the host is then restored from an earlier snapshot.

The electors have the newer TTLs, which must replace those on the disk, whether they are longer or shorter.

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
    """Takes a snapshot, changes two TTLs, and restores the snapshot."""
    records, host = stage.records, stage.names[-1]
    stage.fault_state.wait_for_members()
    records.allocate("longer", "ordinary", host, ttl_s=3600)
    records.allocate("shorter", "ordinary", host, ttl_s=86_400)
    records.recover()
    records.snapshot(host)
    records.allocate("longer", "ordinary", host, ttl_s=86_400)
    records.allocate("shorter", "ordinary", host, ttl_s=3600)
    records.recover()
    records.restore(host, marked=True)
    stage.run(5.0)
