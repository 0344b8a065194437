"""
A one-way partition drops packets between two halves, first in one direction and then in the other.

In each phase, one half still receives the packets of the other half, but its own packets are lost. The two
halves therefore disagree about which members are alive. Despite that, no address may be allocated twice, and
the daemons must converge once the network has healed.
"""

from __future__ import annotations

from collections.abc import Sequence

from simulations.simulator.stage import Stage

NODES = 6
"""The default number of daemons at the start."""
MINUTES = 1.0
"""The default duration of the scenario."""


def play(stage: Stage) -> None:
    """Blocks each direction for a quarter of the run, and then heals the network."""
    stage.load(adds_per_s=2.0, hold_s=10.0)
    stage.run(stage.seconds / 5)
    partition(stage, sides(stage.names), stage.seconds / 2)
    stage.heal()
    stage.run(stage.seconds * 3 / 10)


def sides(names: Sequence[str]) -> Sequence[Sequence[str]]:
    """Divides the machines into halves."""
    return names[: len(names) // 2], names[len(names) // 2 :]


def partition(stage: Stage, groups: Sequence[Sequence[str]], seconds: float) -> None:
    """Drops the packets from the first group for half of the time, and then those to it."""
    left, right = groups
    stage.cut(left, right)
    stage.run(seconds / 2)
    stage.heal()
    stage.cut(right, left)
    stage.run(seconds / 2)
