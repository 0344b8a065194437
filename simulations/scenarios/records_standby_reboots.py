"""
In a two-node cluster, records are released while the standby is down, and then the elector is lost.

A cluster of two nodes has one *elector* (voting member). The other node is the *standby*, which has no vote
but stores a copy of the elector's records. The standby is down while all records are released, so it returns
with outdated copies. It must catch up quickly: when the elector is lost soon afterwards, no released record
may reappear.

This scenario tests *durable records*: keys and sticky names whose addresses must survive the loss of any one
disk. The `records` checker verifies every response, and checks all records again at the end.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from simulations.simulator.simulated_stage import SimulatedStage

NODES = 2
"""The default number of daemons at the start."""
MINUTES = 1.0
"""The nominal duration. The actual one depends only on the steps in `play`."""
POOL = "10.32.0.0/24"
"""The address range of the pool."""
PRESET = "lan"
"""The preset for the daemons' timeouts and intervals."""
RECORDS = True
"""Declares that `play` uses `stage.records`, which is available only in virtual time."""


def play(stage: SimulatedStage) -> None:
    """
    Releases 40 records while the standby is down, lets the cluster recover, and loses the elector.

    That is more records than the standby's periodic background check can correct in the time available.
    """
    records, elector, standby = stage.records, stage.names[0], stage.names[-1]
    for number in range(20):
        records.allocate(f"vm{number}", "ordinary", elector)
        records.allocate(f"db{number}", "sticky", elector)
    records.recover()
    stage.stop(standby)
    stage.run(20.0)
    for key in records.clients.by_key:
        records.release(key, elector)
    stage.run(5.0)
    records.recover()
    records.lose_host(elector)
    records.remove_host(elector)
    records.replace_disk(elector)
