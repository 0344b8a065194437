"""
Two of five hosts are restored from snapshots, and at first reach only each other.

Their disks agree, although the majority knows of later allocations. So they must not confirm each other: a
new machine waits, instead of getting the address of one that is running. Once the partition has healed, the
majority exposes the snapshot, and every machine keeps its address.

This scenario tests *durable records*: keys and sticky names whose addresses must survive the loss of any one
disk. The `records` checker verifies every response, and checks all records again at the end.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from simulations.simulator.simulated_stage import SimulatedStage

NODES = 5
"""The default number of daemons at the start."""
MINUTES = 1.0
"""The nominal duration. The actual one depends only on the steps in `play`."""
POOL = "10.32.0.0/21"
"""The address range of the pool."""
PRESET = "lan"
"""The preset for the daemons' timeouts and intervals."""
RECORDS = True
"""Declares that `play` uses `stage.records`, which is available only in virtual time."""


def play(stage: SimulatedStage) -> None:
    """Restores the last two hosts in a partition, and requests an address at one of them."""
    records, pair = stage.records, stage.names[-2:]
    host, clients = pair[0], stage.records.clients.by_key
    records.allocate("early", "ordinary", host)
    records.recover()
    for name in pair:
        records.snapshot(name)
    records.allocate("running", "ordinary", host)
    records.recover()
    running = clients["running"].addresses

    stage.split(pair, stage.names[:-2])
    stage.run(1.0)  # no packet of the majority is in transit any more
    for name in pair:
        records.restore(name, marked=False, isolated=True)
    stage.run(15.0)
    records.allocate("new", "ordinary", host)
    stage.claim("a new machine waits for the majority", not clients["new"].is_held)

    stage.heal()
    records.recover()
    records.allocate("new", "ordinary", host)
    records.repeat_all()
    stage.claim("the running machine keeps its address", clients["running"].addresses == running)
    stage.claim("the new machine gets another address", clients["new"].addresses not in {(), running})
