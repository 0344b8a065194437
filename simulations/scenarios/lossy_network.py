"""
Every link loses 10% and then 30% of its packets, but ownership changes still propagate.

The daemons must retransmit lost messages until their transfers of addresses complete. All daemons must keep
allocating at both loss rates, and must converge once the loss ends.
"""

from __future__ import annotations

from simulations.simulator.expected_addresses import try_allocate
from simulations.simulator.stage import Stage

NODES = 6
"""The default number of daemons at the start."""
MINUTES = 1.5
"""The default duration of the scenario."""


def play(stage: Stage) -> None:
    """Sends requests to all daemons at each loss rate, and then heals the network."""
    names = stage.names
    stage.load(adds_per_s=2.0, hold_s=10.0)
    stage.run(stage.seconds / 5)
    stage.impair(names, loss=0.1)
    stage.run(stage.seconds * 2 / 5)
    stage.claim("all daemons allocate with 10% packet loss", try_allocate(stage, names))
    stage.impair(names, loss=0.3)
    stage.run(stage.seconds / 5)
    stage.claim("all daemons allocate with 30% packet loss", try_allocate(stage, names))
    stage.heal()
    stage.run(stage.seconds / 5)
