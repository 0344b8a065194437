"""
A removed daemon returns with a cluster-wide key whose address now belongs to another key.

A *cluster-wide key* has the same address at whichever daemon a client requests it. This key is not durable,
so it disappears when the daemon that holds it is removed, and other clients then get its address. When the
removed daemon returns with its old record, no daemon may give that address to the key again.
"""

from __future__ import annotations

from simulations.simulator.stage import Stage

NODES = 3
"""The default number of daemons at the start."""
MINUTES = 1.0
"""The default duration of the scenario."""
POOL = "10.32.0.0/27"
"""The address range of the pool."""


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
