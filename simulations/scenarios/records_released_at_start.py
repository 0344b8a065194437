"""
A key is released at a daemon that has just started from a snapshot, and has not noticed that yet.

The snapshot has an outdated token for the key's address, so a tombstone from that disk would end nothing. The
daemon must not confirm the release before the other members have confirmed its disk.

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
    """Rolls a host back behind a partition, and releases its key before any member has responded."""
    records, host = stage.records, stage.names[-1]
    stage.fault_state.wait_for_members()
    records.allocate("vm", "cluster", host)
    records.recover()
    records.snapshot(host)
    records.allocate("later", "ordinary", host)
    records.release("later", host)
    records.recover()
    stage.split(stage.names[:-1])
    records.restore(host, marked=False)
    stage.run(1.0)
    records.release("vm", host)
    stage.claim("a starting daemon does not confirm the release", records.clients.by_key["vm"].is_releasing)
    stage.heal()
    records.recover()
    records.release("vm", host)
