"""
A partition into two halves. Both continue to allocate, and then it heals.

No address may be allocated twice, and the daemons must converge after the partition has healed.
"""

from __future__ import annotations

from simulations.simulator.stage import Stage

NODES = 6
"""The default number of daemons at the start."""
MINUTES = 1.0
"""The default duration of the scenario."""


def play(stage: Stage) -> None:
    """Partitions the cluster for 40% of the run, and then heals the network."""
    names = stage.names
    stage.load(adds_per_s=2.0, hold_s=10.0)
    stage.run(stage.seconds / 5)
    stage.split(names[: len(names) // 2], names[len(names) // 2 :])
    stage.run(stage.seconds * 2 / 5)
    stage.heal()
    stage.run(stage.seconds * 2 / 5)
