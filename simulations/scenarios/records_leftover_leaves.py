"""
A daemon leaves with a key from an old snapshot, whose address is now in another node's block.

The daemon cannot hand such a key over, so it refuses to leave until the key is released. It must name the
key, accept its release, and then leave.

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
POOL = "10.32.0.0/24"
"""The address range of the pool."""
PRESET = "lan"
"""The preset for the daemons' timeouts and intervals."""
RECORDS = True
"""Declares that `play` uses `stage.records`, which is available only in virtual time."""
PER_NODE = "/27"
"""The pool's `per_node` setting, which is the size of the block that each node gets."""


def play(stage: SimulatedStage) -> None:
    """Restores a host whose block another node has taken, and makes it leave."""
    records, host = stage.records, stage.names[-1]
    stage.fault_state.wait_for_members()
    records.recover()
    stage.split(stage.names[:-1])
    records.allocate("vm", "ordinary", host)
    records.lose_host(host)
    stage.heal()
    records.remove_host(host)
    stage.run(60.0)  # the cooldown of the block
    stage.join(1)
    stage.run(10.0)
    records.bring_back(host)
    stage.run(10.0)
    stage.claim("the key's address is in another node's block", records.stranded_keys(host))
    records.leave(host)
