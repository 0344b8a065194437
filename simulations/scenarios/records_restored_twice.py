"""
A host is restored twice, and the second snapshot is newer than a key that a client has confirmed since.

Each snapshot has a key that was not replicated yet, and both keys have the same address. The first restore
brings back the older key, and its client confirms it. That key must survive the second restore, although the
other key was allocated later.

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
    """Takes two snapshots during partitions, restores the first, repeats its key, and restores the second."""
    records, host = stage.records, stage.names[-1]
    stage.fault_state.wait_for_members()
    for key, address_of in (("first", ""), ("second", "first")):
        records.recover()
        stage.split(stage.names[:-1])
        records.allocate(key, "ordinary", host, address_of=address_of)
        records.snapshot(host)
        stage.heal()
        records.recover()
        records.release(key, host)
    records.recover()
    records.restore(host, marked=True, index=0)
    records.recover()
    records.allocate("first", "ordinary", host)
    records.recover()
    records.restore(host, marked=True, index=1)
    stage.run(5.0)
