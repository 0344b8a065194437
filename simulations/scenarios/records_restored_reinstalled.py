"""
A snapshot of a reinstalled node is restored after the keys in it have been released.

The node had recalled one key, whose address its earlier identity still owned. The electors can prove that
this key was released, so it must not return. A later snapshot also has a key that no elector knew yet. That
key may return, but `check` must report it.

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
    """Takes a snapshot before the earlier identity's removal and one in a partition, and restores both."""
    records, host = stage.records, stage.names[-1]
    stage.fault_state.wait_for_members()
    records.allocate("recalled", "ordinary", host)
    records.recover()
    records.replace_disk(host)
    stage.run(20.0)
    records.snapshot(host)
    records.recover()
    stage.split([host], stage.names[:-1])
    records.allocate("unreplicated", "ordinary", host)
    records.snapshot(host)
    records.recover()
    records.release("recalled", host)
    records.release("unreplicated", host)
    for index in range(2):
        records.recover()
        records.restore(host, marked=True, index=index)
