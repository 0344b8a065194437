"""
A removed node in a `per_node` pool returns with its disk, and its clients request their keys again.

When a node is removed, another member inherits its durable keys. In a `per_node` pool, the addresses of those
keys lie in the block that belonged to the removed node. After that node has returned, a repeated request must
still get the original addresses, and a key that is released there must stay released.

This scenario tests *durable records*: keys and sticky names whose addresses must survive the loss of any one
disk. The `records` checker verifies every response, and checks all records again at the end.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from simulations.simulator.workloads.clients import ClientBehaviour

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
    """Removes a host and boots it again with its old disk, then releases one key and repeats the other."""
    records, host = stage.records, stage.names[-1]
    stage.fault_state.wait_for_members()
    records.allocate("repeated", "ordinary", host)
    records.allocate("released", "ordinary", host)
    stage.clients.load(ClientBehaviour(adds_per_s=1.0, hold_s=3.0))
    records.recover()
    records.lose_host(host)
    records.remove_host(host)
    records.bring_back(host)
    stage.run(10.0)
    records.release("released", host)
    records.repeat_all()
