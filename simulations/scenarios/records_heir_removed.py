"""
A node is removed, its heir is removed too, and the node then returns for its durable key.

The second heir must know whose key it has inherited. Otherwise the returning node takes its own copy for an
obsolete one, and its client gets another address.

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
POOL = "10.32.0.0/26"
"""The address range of the pool."""
PRESET = "lan"
"""The preset for the daemons' timeouts and intervals."""
RECORDS = True
"""Declares that `play` uses `stage.records`, which is available only in virtual time."""


def play(stage: SimulatedStage) -> None:
    """Removes a host and then the heir of its key, and repeats the key at the host when it is back."""
    records, host = stage.records, stage.names[-1]
    stage.fault_state.wait_for_members()
    records.allocate("machine", "ordinary", host)
    for _ in range(2):
        records.recover()
        for holder, _ in records.clients.find(records.clients.by_key["machine"]):
            records.lose_host(holder.name)
            records.remove_host(holder.name)
    records.bring_back(host)
