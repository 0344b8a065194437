"""
All hosts boot while the network is still down, so each daemon allocates from its own addresses.

This is what happens after a power failure if the servers come back before the switches. Each daemon must
allocate from the addresses that its disk records as its own, although it cannot reach any other daemon. Once
the network is up, the daemons must converge.
"""

from __future__ import annotations

from simulations.simulator.expected_addresses import minimum_share
from simulations.simulator.stage import Stage

NODES = 5
"""The default number of daemons at the start."""
MINUTES = 1.0
"""The default duration of the scenario."""
POOL = "10.32.0.0/22"
"""The address range of the pool."""


def play(stage: Stage) -> None:
    """Cuts the power of all hosts, restarts them without a network, and later heals the network."""
    names = stage.names
    count = minimum_share(stage) * len(names)
    stage.load(adds_per_s=1.0, hold_s=5.0)
    stage.run(stage.seconds / 5)
    stage.power_cut(*names)
    stage.split()
    stage.run(stage.seconds / 10)
    stage.start(*names)
    stage.run(stage.seconds * 3 / 10)
    stage.claim("each daemon allocates while it is isolated", stage.burst(count, names) == count)
    stage.heal()
    stage.run(stage.seconds * 2 / 5)
