"""
The nodes together allocate every address in the pool, and any further request is rejected.

Clients request exactly as many addresses as the pool has. All these requests must succeed, however the free
addresses are distributed among the daemons. After that, every daemon must reject a further request.
"""

from __future__ import annotations

from simulations.simulator.stage import Stage

NODES = 7
"""The default number of daemons at the start."""
MINUTES = 1.0
"""The default duration of the scenario."""


def play(stage: Stage) -> None:
    """Exhausts the pool twice. The second round needs addresses that were only just released."""
    names, size = stage.names, stage.pool_size
    stage.run(stage.seconds / 4)
    for _ in range(2):
        stage.claim(f"all {size} addresses are allocated", stage.burst(size, names) == size)
        stage.claim("every daemon rejects one more request", stage.burst(len(names), names) == 0)
        stage.run(stage.seconds / 8)
        stage.release()
        stage.run(stage.seconds / 4)
