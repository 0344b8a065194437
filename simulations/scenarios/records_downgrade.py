"""
Durable keys are released while the other members are downgraded, and their daemon is lost later.

A daemon releases two keys while all other members run the previous version of weaveipam. Those members are
then upgraded again, and the cluster has time to replicate. When the daemon's host is lost afterwards, both
keys must stay released.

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
    """Releases two keys during a downgrade, lets the cluster recover, and then loses the keys' host."""
    records, host = stage.records, stage.names[-1]
    records.allocate("vm", "ordinary", host)
    records.allocate("cluster-wide", "cluster", host)
    records.recover()
    for name in stage.names[:-1]:
        records.downgrade(name)
    stage.run(10.0)
    records.release("vm", host)
    records.release("cluster-wide", host)
    stage.run(2.0)
    records.recover()
    records.lose_host(host)
