"""
A removed node returns with an empty disk, and its clients request and release their durable keys.

When a node is removed, another member inherits its durable keys. The node is then reinstalled under the same
name, so its daemon knows nothing about those keys. A repeated request must nevertheless get the original
addresses, and a key that is released there must stay released.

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
    """Removes a host and boots it again with an empty disk, then releases one key and repeats the others."""
    records, host = stage.records, stage.names[-1]
    stage.fault_state.wait_for_members()
    records.allocate("repeated", "ordinary", host)
    records.allocate("released", "ordinary", host)
    records.allocate("cluster-wide", "cluster", host)
    records.recover()
    records.lose_host(host)
    records.remove_host(host)
    records.replace_disk(host)
    stage.run(10.0)
    records.release("released", host)
    records.repeat_all()
