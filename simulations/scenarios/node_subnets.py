"""Each daemon's clients request their own subnet, and the daemon can allocate all of it on its own."""

from __future__ import annotations

from simulations.simulator.stage import Stage

NODES = 5
MINUTES = 1.0
POOL = "10.244.0.0/16"
SUBNET_LENGTH = 26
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
