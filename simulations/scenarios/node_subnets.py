"""
Each daemon's clients request their own subnet, and the daemon can allocate all of it on its own.

The pool has no `per_node` setting here. Instead, the clients on each node request addresses from one
particular subnet. After its first allocation, a daemon must be able to serve the rest of its subnet without
reaching any other daemon.
"""

from __future__ import annotations

from simulations.simulator.stage import Stage

NODES = 5
"""The default number of daemons at the start."""
MINUTES = 1.0
"""The default duration of the scenario."""
POOL = "10.244.0.0/16"
"""The address range of the pool."""
SUBNET_LENGTH = 26
"""The prefix length of the subnet from which the clients on each node request addresses."""
USED = 60
"""The number of addresses that clients request from each subnet, which is four fewer than its size."""


def play(stage: Stage) -> None:
    """
    Starts one pod per node, and then fills the subnets twice.

    The first time, every node is isolated. The second time, half of the daemons are down.
    """
    names = stage.names
    stage.claim("each daemon allocates a first address", stage.burst(len(names), names) == len(names))
    stage.run(stage.seconds / 5)
    stage.split(*([name] for name in names))
    more = (USED - 1) * len(names)
    stage.claim(
        "each daemon allocates from its subnet while it is isolated", stage.burst(more, names) == more
    )
    stage.run(stage.seconds / 5)
    stage.heal()
    stage.release()
    stage.run(stage.seconds / 5)
    down = names[: len(names) // 2]
    remaining = [name for name in names if name not in down]
    stage.kill(*down)
    count = USED * len(remaining)
    stage.claim("the remaining daemons allocate from their subnets", stage.burst(count, remaining) == count)
    stage.run(stage.seconds / 5)
    stage.start(*down)
    stage.run(stage.seconds / 5)
