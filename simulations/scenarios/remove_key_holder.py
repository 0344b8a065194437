"""A removed daemon comes back with a cluster-wide key, whose address another key has by then."""

from __future__ import annotations

from simulations.simulator.stage import Stage

NODES = 3
MINUTES = 1.0
POOL = "10.32.0.0/27"


def play(stage: Stage) -> None:
    """A quarter with the key, one without its daemon, one with a full pool, and one for the answers."""
    *others, holder = stage.names
    stage.use_key("vip", holder)
    stage.run(stage.seconds / 4)
    stage.lose(holder)
    stage.run(stage.seconds / 4)
    stage.claim("the daemon is removed", stage.remove([holder], others[0], stage.seconds))
    stage.burst(stage.pool_size, others)
    stage.start(holder)
    stage.run(stage.seconds / 4)
    for name in stage.names:
        stage.use_key("vip", name)
    stage.run(stage.seconds / 4)
