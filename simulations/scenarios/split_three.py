"""
All sides of a three-way partition keep allocating. Two sides reconnect first, and then the third.

Each side allocates from its own addresses, and transfers addresses only within that side. No address may be
allocated twice, and the sides must merge their changes of ownership as they reconnect.
"""

from __future__ import annotations

from collections.abc import Sequence

from simulations.simulator.stage import Stage

NODES = 6
"""The default number of daemons at the start."""
MINUTES = 1.0
"""The default duration of the scenario."""


def play(stage: Stage) -> None:
    """Splits the cluster into three parts, then into two, and finally heals the network."""
    stage.load(adds_per_s=2.0, hold_s=10.0)
    stage.run(stage.seconds / 5)
    partition(stage, sides(stage.names), stage.seconds * 2 / 5)
    stage.heal()
    stage.run(stage.seconds * 2 / 5)


def sides(names: Sequence[str]) -> Sequence[Sequence[str]]:
    """Divides the machines into thirds."""
    return [names[part::3] for part in range(3)]


def partition(stage: Stage, groups: Sequence[Sequence[str]], seconds: float) -> None:
    """Separates three groups, and reconnects the first two after half of the time."""
    first, second, third = groups
    stage.split(first, second, third)
    stage.run(seconds / 2)
    stage.heal()
    stage.split([*first, *second], third)
    stage.run(seconds / 2)
