"""
A partition into two halves. Both continue to allocate, and then it heals.

No address may be allocated twice, and the daemons must converge after the partition has healed.
"""

from __future__ import annotations

from collections.abc import Sequence

from simulations.simulator.stage import Stage

NODES = 6
"""The default number of daemons at the start."""
MINUTES = 1.0
"""The default duration of the scenario."""


def play(stage: Stage) -> None:
    """Partitions the cluster for 40% of the run, and then heals the network."""
    stage.load(adds_per_s=2.0, hold_s=10.0)
    stage.run(stage.seconds / 5)
    partition(stage, sides(stage.names), stage.seconds * 2 / 5)
    stage.heal()
    stage.run(stage.seconds * 2 / 5)


def sides(names: Sequence[str]) -> Sequence[Sequence[str]]:
    """Divides the machines into halves."""
    return names[: len(names) // 2], names[len(names) // 2 :]


def partition(stage: Stage, groups: Sequence[Sequence[str]], seconds: float) -> None:
    """Separates two groups for some time."""
    stage.split(*groups)
    stage.run(seconds)
