"""The clients of each daemon use a subnet of their own. Each daemon allocates all of it alone."""

from __future__ import annotations

from simulations.simulator.stage import Stage

NODES = 5
MINUTES = 1.0
POOL = "10.244.0.0/16"
SUBNET_LENGTH = 26
USED = 60
"""Addresses of each subnet that clients request: four fewer than it has."""


def play(stage: Stage) -> None:
    """One pod on each node, then all nodes are cut off, then half of them are down."""
    names = stage.names
    stage.claim("each daemon has a first address", stage.burst(len(names), names) == len(names))
    stage.run(stage.seconds / 5)
    stage.split(*([name] for name in names))
    more = (USED - 1) * len(names)
    stage.claim("each one hands out its subnet alone", stage.burst(more, names) == more)
    stage.run(stage.seconds / 5)
    stage.heal()
    stage.release()
    stage.run(stage.seconds / 5)
    down = names[: len(names) // 2]
    left = [name for name in names if name not in down]
    stage.kill(*down)
    count = USED * len(left)
    stage.claim("who is left serves its subnet", stage.burst(count, left) == count)
    stage.run(stage.seconds / 5)
    stage.start(*down)
    stage.run(stage.seconds / 5)
