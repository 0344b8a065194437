"""
A daemon leaves with a key that a restored member still has, with other addresses, from before its release.

The restored member cannot prove the release, so it keeps its copy as unconfirmed. If it received the current
allocation, it would rename it, and the client would get the old addresses. Another member must receive it.

This scenario tests *durable records*: keys and sticky names whose addresses must survive the loss of any one
disk. The `records` checker verifies every response, and checks all records again at the end.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from simulations.simulator.simulated_stage import SimulatedStage

NODES = 4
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
    """Releases a key that two snapshots have, allocates it on a third host, and makes that host leave."""
    records, (*restored, other, leaver) = stage.records, stage.names
    stage.fault_state.wait_for_members()
    records.recover()
    keys = {f"vm-{number}": host for number, host in enumerate(restored)}
    for key, host in keys.items():
        stage.split([host])  # so that the snapshot has no receipt for the key
        records.allocate(key, "ordinary", host)
        records.snapshot(host)
        stage.heal()
        records.recover()
        records.release(key, host)
        records.recover()
        records.restore(host, marked=True)
        records.recover()
    for key in keys:
        records.clients.by_key[key].node = leaver
        records.allocate(key, "ordinary", leaver)
    records.recover()
    leftovers = [records.clients.find(records.clients.by_key[key]) for key in keys]
    stage.claim("each key has a leftover too", all(len(found) > 1 for found in leftovers))
    records.leave(leaver)
    stage.claim(
        "the member without unconfirmed keys has the current allocations",
        all(records.clients.by_key[key].node == other for key in keys),
    )
