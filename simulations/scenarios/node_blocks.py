"""Every node has its own block of the pool, even as nodes join and are removed."""

from __future__ import annotations

from simulations.simulator.stage import Stage

NODES = 4
MINUTES = 1.0
POOL = "10.244.0.0/16"
PER_NODE = "/26"
USED = 61
"""The number of pod addresses in a block, which excludes the network, gateway and broadcast addresses."""


def play(stage: Stage) -> None:
    """
    Checks that each node can allocate its whole block while it is isolated.

    A new node must get a block too, and the remaining nodes must keep their blocks after a removal.
    """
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
