"""
Every node has its own block of the pool, even as nodes join and are removed.

With the pool setting `per_node`, each node gets one fixed block of addresses, like a Kubernetes pod CIDR. A
node must be able to allocate its whole block while it is isolated. A node that joins must get a block too,
and the removal of a node must not affect the blocks of the others.
"""

from __future__ import annotations

from simulations.simulator.stage import Stage

NODES = 4
"""The default number of daemons at the start."""
MINUTES = 1.0
"""The default duration of the scenario."""
POOL = "10.244.0.0/16"
"""The address range of the pool."""
PER_NODE = "/26"
"""The pool's `per_node` setting, which is the size of the block that each node gets."""
USED = 61
"""The number of pod addresses in a block, which excludes the network, gateway and broadcast addresses."""


def play(stage: Stage) -> None:
    """Fills all blocks while every node is isolated, then adds one node and removes another."""
    names = stage.names
    stage.run(stage.seconds / 5)
    stage.split(*([name] for name in names))
    count = USED * len(names)
    stage.claim(
        "each daemon allocates from its block while it is isolated", stage.burst(count, names) == count
    )
    stage.run(stage.seconds / 5)
    stage.heal()
    stage.run(stage.seconds / 5)
    joined = stage.join(1)
    stage.run(stage.seconds / 5)
    stage.claim("a new daemon gets a block too", stage.burst(USED, joined) == USED)
    gone, *remaining = names
    stage.lose(gone)
    stage.remove([gone], remaining[0], stage.seconds / 10, force=True)
    stage.release()
    stage.run(stage.seconds / 5)
    stage.claim(
        "the remaining daemons keep their blocks",
        stage.burst(USED * len(remaining), remaining) == USED * len(remaining),
    )
