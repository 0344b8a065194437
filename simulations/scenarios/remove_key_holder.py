"""A removed daemon returns with a cluster-wide key whose address now belongs to another key."""

from __future__ import annotations

from simulations.simulator.stage import Stage

NODES = 3
MINUTES = 1.0
POOL = "10.32.0.0/27"


def play(stage: Stage) -> None:
    """Removes the key's daemon, fills the pool, restarts the daemon, and requests the key at every daemon."""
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
