"""
A one-way partition drops packets between two halves, first in one direction and then in the other.

In each phase, one half still receives the packets of the other half, but its own packets are lost. The two
halves therefore disagree about which members are alive. Despite that, no address may be allocated twice, and
the daemons must converge once the network has healed.
"""

from __future__ import annotations

from simulations.simulator.stage import Stage

NODES = 6
"""The default number of daemons at the start."""
MINUTES = 1.0
"""The default duration of the scenario."""


def play(stage: Stage) -> None:
    """Blocks each direction for a quarter of the run, and then heals the network."""
    names = stage.names
    left, right = names[: len(names) // 2], names[len(names) // 2 :]
    stage.load(adds_per_s=2.0, hold_s=10.0)
    stage.run(stage.seconds / 5)
    stage.cut(left, right)
    stage.run(stage.seconds / 4)
    stage.heal()
    stage.cut(right, left)
    stage.run(stage.seconds / 4)
    stage.heal()
    stage.run(stage.seconds * 3 / 10)
