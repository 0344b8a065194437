"""The nodes together allocate every address in the pool, and any further request is rejected."""

from __future__ import annotations

from simulations.simulator.stage import Stage

NODES = 7
MINUTES = 1.0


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
