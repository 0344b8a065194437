"""
Daemons restart on both sides of a partition, with only their disks and their own side to rely on.

One daemon crashes and another is stopped gracefully. When they start again, each can reach only half of the
cluster. Both must allocate without waiting for the partition to heal.
"""

from __future__ import annotations

from simulations.simulator.expected_addresses import try_allocate
from simulations.simulator.stage import Stage

NODES = 6
"""The default number of daemons at the start."""
MINUTES = 1.0
"""The default duration of the scenario."""


def play(stage: Stage) -> None:
    """Splits the cluster, restarts one daemon on each side, and sends requests to both."""
    names = stage.names
    left, right = names[: len(names) // 2], names[len(names) // 2 :]
    both = [left[0], right[0]]
    stage.load(adds_per_s=2.0, hold_s=10.0)
    stage.run(stage.seconds / 5)
    stage.split(left, right)
    stage.run(stage.seconds / 5)
    stage.kill(left[0])
    stage.stop(right[0])
    stage.run(stage.seconds / 20)
    stage.start(*both)
    stage.run(stage.seconds * 3 / 20)
    stage.claim("both restarted daemons allocate during the partition", try_allocate(stage, both))
    stage.heal()
    stage.run(stage.seconds * 2 / 5)
