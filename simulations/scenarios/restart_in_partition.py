"""
Daemons restart on both sides of a partition, with only their disks and their own side to rely on.

One daemon crashes and another is stopped gracefully. When they start again, each can reach only half of the
cluster. Both must allocate without waiting for the partition to heal.
"""

from __future__ import annotations

from collections.abc import Sequence

from simulations.simulator.expected_addresses import try_allocate
from simulations.simulator.stage import Stage

NODES = 6
"""The default number of daemons at the start."""
MINUTES = 1.0
"""The default duration of the scenario."""


def play(stage: Stage) -> None:
    """Splits the cluster, restarts one daemon on each side, and sends requests to both."""
    both = [side[0] for side in sides(stage.names)]
    stage.load(adds_per_s=2.0, hold_s=10.0)
    stage.run(stage.seconds / 5)
    partition(stage, sides(stage.names), stage.seconds * 2 / 5)
    stage.claim("both restarted daemons allocate during the partition", try_allocate(stage, both))
    stage.heal()
    stage.run(stage.seconds * 2 / 5)


def sides(names: Sequence[str]) -> Sequence[Sequence[str]]:
    """Divides the machines into halves."""
    return names[: len(names) // 2], names[len(names) // 2 :]


def partition(stage: Stage, groups: Sequence[Sequence[str]], seconds: float) -> None:
    """Separates two groups. After half of the time, one daemon in each is down for an eighth of it."""
    left, right = groups
    stage.split(left, right)
    stage.run(seconds / 2)
    stage.kill(left[0])
    stage.stop(right[0])
    stage.run(seconds / 8)
    stage.start(left[0], right[0])
    stage.run(seconds * 3 / 8)
