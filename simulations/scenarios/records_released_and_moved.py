"""
A durable key is released in a full pool, its address moves to another node at once, and that node is lost.

The address moves before the daemon has sent the tombstone. The key must stay released nevertheless.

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
POOL = "10.32.0.0/28"
"""The address range of the pool."""
PRESET = "lan"
"""The preset for the daemons' timeouts and intervals."""
RECORDS = True
"""Declares that `play` uses `stage.records`, which is available only in virtual time."""
DELAY_S = 0.05
"""The one-way delay of the receiver's links while it asks for an address."""


def play(stage: SimulatedStage) -> None:
    """Releases a key while another daemon waits for an address, and later loses that daemon's host."""
    records, donor, receiver = stage.records, stage.names[0], stage.names[-1]
    records.allocate("vm", "ordinary", donor)
    stage.burst(16, [donor])
    records.recover()
    clients, machines = records.clients, stage.world.machines
    stage.impair([receiver], delay_s=DELAY_S)
    clients.allocate(clients.add("job", "volatile", receiver), machines[receiver])
    # The receiver first asks for a free address, and then for one in cooldown. The pause puts its second
    # request into the same batch of inputs as the release.
    stage.run(2 * DELAY_S)
    stage.pause(donor)
    clients.release(clients.by_key["vm"], machines[donor], everywhere=False)
    stage.run(4 * DELAY_S)
    stage.resume(donor)
    records.recover()
    records.lose_host(receiver)
