"""
In a pool with one block per node, a removed host returns at once with a key that was never replicated.

The new owner of the host's block has the block's addresses in their cooldown. It must return the block
nevertheless, because it cannot transfer the key's address alone.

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
    """Allocates a key during a partition, removes its host, and boots the host again with its disk."""
    records, host = stage.records, stage.names[-1]
    stage.fault_state.wait_for_members()
    records.recover()
    stage.split(stage.names[:-1])
    records.allocate("vm", "ordinary", host)
    records.lose_host(host)
    stage.heal()
    records.remove_host(host)
    records.bring_back(host)
    stage.run(10.0)
    records.allocate("vm", "ordinary", host)
    holders = [machine.name for machine, _ in records.clients.find(records.clients.by_key["vm"])]
    stage.claim("the host has its block again", holders == [host] and not records.stranded_keys(host))
