"""
Two nodes are removed, their heir is rolled back to a time before that, and one of them returns for its key.

The heir learns of both removals at once, and its outdated ring shows the other removed node as the owner of
the key's address. If it attributes the key to that node, the returning node finds no record, and its client
gets another address.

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
POOL = "10.32.0.0/26"
"""The address range of the pool."""
PRESET = "lan"
"""The preset for the daemons' timeouts and intervals."""
RECORDS = True
"""Declares that `play` uses `stage.records`, which is available only in virtual time."""


def play(stage: SimulatedStage) -> None:
    """Takes snapshots, moves an address between two hosts, removes both, and rolls back the heir."""
    records, (donor, host) = stage.records, stage.names[-2:]
    stage.fault_state.wait_for_members()
    records.allocate("old-key", "volatile", donor)
    records.recover()
    for name in stage.names:
        records.snapshot(name)
    records.release("old-key", donor)
    records.allocate("machine", "ordinary", host, address_of="old-key")
    for name in (donor, host):
        records.recover()
        records.lose_host(name)
        records.remove_host(name)
    records.recover()
    ((heir, _),) = records.clients.find(records.clients.by_key["machine"])
    records.restore(heir.name, marked=False)
    records.recover()
    records.replace_disk(host)
