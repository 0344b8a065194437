"""
An isolated daemon releases durable keys and restarts. Its host is lost long after the partition heals.

The other members do not learn of the releases during the partition, and the daemon crashes before it can tell
them. After its restart, the daemon must still bring their copies up to date. When its host is lost later,
both keys must therefore stay released.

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
    """Releases two keys on an isolated host, kills its daemon, and loses the host after a recovery."""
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
