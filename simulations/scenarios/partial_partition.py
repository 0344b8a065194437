"""
Groups A and C cannot reach each other, but both reach group B, which must not be confused by that.

Groups A and C suspect each other of having failed, while group B sees that all members are alive. These
contradictory reports must not cause an address to be lost or allocated twice, and the daemons must converge
once the network has healed.
"""

from __future__ import annotations

from collections.abc import Sequence

from simulations.simulator.stage import Stage

NODES = 6
"""The default number of daemons at the start."""
MINUTES = 1.0
"""The default duration of the scenario."""


def play(stage: Stage) -> None:
    """Blocks the traffic between two of three groups for 40% of the run, and then heals the network."""
    stage.load(adds_per_s=2.0, hold_s=10.0)
    stage.run(stage.seconds / 5)
    partition(stage, sides(stage.names), stage.seconds * 2 / 5)
    stage.heal()
    stage.run(stage.seconds * 2 / 5)


def sides(names: Sequence[str]) -> Sequence[Sequence[str]]:
    """Divides the machines into thirds."""
    return [names[part::3] for part in range(3)]


def partition(stage: Stage, groups: Sequence[Sequence[str]], seconds: float) -> None:
    """Blocks the traffic between the first group and the last."""
    left, _, right = groups
    stage.cut(left, right)
    stage.cut(right, left)
    stage.run(seconds)
