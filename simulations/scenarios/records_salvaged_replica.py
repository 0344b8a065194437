"""
A salvaged store has the only record of a key, which a client requests again before the removal.

The daemon was an elector, and stored the record while it could reach no other member. Its new identity keeps
that record, and reports it to the decision that removes the old identity. The key must not end up with two
allocations, of which one would outlive its release.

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
    """Allocates a key on an isolated host, corrupts the allocation, and requests the key again."""
    records, (*others, host) = stage.records, stage.names
    records.recover()
    stage.split(others, [host])
    records.allocate("unreplicated", "ordinary", host)
    stage.run(1.0)
    records.damage_disk(host, ("Leased",))
    stage.heal()
    stage.run(10.0)
    records.repeat_all()
    records.recover()
    records.release("unreplicated", host)
    records.recover()
    # The checker would accept a second allocation that `check` reports, but this one is avoidable.
    leftovers = records.clients.find(records.clients.by_key["unreplicated"])
    stage.claim("the released key has left no second allocation", not leftovers)
