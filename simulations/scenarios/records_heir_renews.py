"""
In a pool with one block per node, an heir without a block renews its tokens before the removed node returns.

The renewal rewrites the inherited block's entry in the ring. If that counted as a claim of the block, the
heir could not return the keys in it, and the returned node would have no block.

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
PER_NODE = "/26"
"""The pool's `per_node` setting, which is the size of the block that each node gets."""


def play(stage: SimulatedStage) -> None:
    """Leaves the first host without a block, makes it an heir, and has another host marked as absent."""
    records, (heir, host, absent, *_) = stage.records, stage.names
    stage.fault_state.wait_for_members()
    records.allocate("vm", "ordinary", host)
    records.recover()
    records.lose_host(heir)
    records.remove_host(heir)
    stage.join(1)
    stage.run(90.0)  # after the cooldown of the block, the new host takes it
    records.replace_disk(heir)
    records.recover()
    records.lose_host(host)
    records.remove_host(host)
    holders = [machine.name for machine, _ in records.clients.find(records.clients.by_key["vm"])]
    stage.claim("the host without a block has inherited the key", holders == [heir])
    stage.kill(absent)
    stage.run(90.0)
    stage.start(absent)
    records.bring_back(host)
    records.recover()
    records.allocate("vm", "ordinary", host)
    holders = [machine.name for machine, _ in records.clients.find(records.clients.by_key["vm"])]
    stage.claim(
        "the host has its key and its block again", holders == [host] and not records.stranded_keys(host)
    )
