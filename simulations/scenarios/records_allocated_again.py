"""
A durable key is released and reallocated during a partition, and its daemon later loses its disk.

An isolated daemon releases a key and allocates it again, so the other members still have only the first
allocation. The daemon then crashes, the partition heals, and the cluster has time to replicate. After the
daemon's disk has been replaced, the key must have the addresses of the second allocation.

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
    """Reallocates a key on an isolated host, lets the cluster recover, and then replaces the host's disk."""
    records, host = stage.records, stage.names[-1]
    records.allocate("vm", "ordinary", host)
    records.recover()
    stage.split([host], stage.names[:-1])
    records.release("vm", host)
    records.allocate("vm", "ordinary", host)
    stage.kill(host)
    records.recover()
    records.replace_disk(host)
