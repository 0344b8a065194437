"""
Two thirds of the daemons fail simultaneously. The survivors continue, and reclaim their addresses.

The survivors must keep allocating from their own addresses, both before and after they detect the failures.
An operator then removes all dead daemons with one command, after which the survivors must be able to allocate
the whole pool.
"""

from __future__ import annotations

from simulations.simulator.expected_addresses import minimum_share
from simulations.simulator.stage import Stage

NODES = 9
"""The default number of daemons at the start."""
MINUTES = 1.0
"""The default duration of the scenario."""
POOL = "10.32.0.0/22"
"""The address range of the pool."""


def play(stage: Stage) -> None:
    """Powers off six of every nine hosts, removes their daemons, and then allocates the whole pool."""
    survivors = stage.names[::3]
    dead = [name for name in stage.names if name not in survivors]
    size, count = stage.pool_size, minimum_share(stage) * len(survivors)
    stage.load(adds_per_s=1.0, hold_s=5.0)
    stage.run(stage.seconds / 5)
    stage.lose(*dead)
    stage.claim("the survivors allocate immediately", stage.burst(count, survivors) == count)
    stage.run(stage.seconds / 5)
    stage.claim(
        "the survivors keep allocating after they declare the others dead",
        stage.burst(count, survivors) == count,
    )
    stage.claim("one command removes all dead daemons", stage.remove(dead, survivors[0], stage.seconds / 5))
    stage.load(adds_per_s=0.0, hold_s=5.0)
    stage.run(stage.seconds / 5)
    stage.release()
    stage.run(stage.seconds / 5)
    stage.claim(f"the survivors allocate all {size} addresses", stage.burst(size, survivors) == size)
    stage.release()
    stage.run(stage.seconds / 5)
