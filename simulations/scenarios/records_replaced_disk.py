"""
A disk is replaced, and clients request and release durable keys before the old identity is removed.

A daemon with an empty disk joins the cluster under a new identity, and its keys exist only as replicas on
other members. The daemon may reject requests for those keys until an operator removes its old identity. If a
request succeeds, however, it must return the original addresses, and a released key must stay released.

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
    """Replaces a host's disk, then releases one key and repeats the requests for the others."""
    records, host = stage.records, stage.names[-1]
    records.allocate("repeated", "ordinary", host)
    records.allocate("released", "ordinary", host)
    records.allocate("cluster-wide", "cluster", host)
    records.allocate("name", "sticky", host)
    records.recover()
    records.replace_disk(host)
    stage.run(5.0)
    records.release("released", host)
    records.repeat_all()
