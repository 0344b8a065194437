"""Each node has its own block of the pool, also new nodes, and nodes that replace removed ones."""

from __future__ import annotations

from simulations.simulator.stage import Stage

NODES = 4
MINUTES = 1.0
POOL = "10.244.0.0/16"
PER_NODE = "/26"
USED = 61
"""Addresses of a block that pods get: without those of the network, the gateway and broadcasts."""


def play(stage: Stage) -> None:
    """Each node uses up its block while it is cut off. Later a new node does, and others after a removal."""
    names = stage.names
    stage.run(stage.seconds / 5)
    stage.split(*([name] for name in names))
    count = USED * len(names)
    stage.claim("each daemon hands out its block alone", stage.burst(count, names) == count)
    stage.run(stage.seconds / 5)
    stage.heal()
    stage.run(stage.seconds / 5)
    fresh = stage.join(1)
    stage.run(stage.seconds / 5)
    stage.claim("a newcomer has a block, too", stage.burst(USED, fresh) == USED)
    gone, *left = names
    stage.lose(gone)
    stage.remove([gone], left[0], stage.seconds / 10, force=True)
    stage.release()
    stage.run(stage.seconds / 5)
    stage.claim("the others keep their blocks", stage.burst(USED * len(left), left) == USED * len(left))
