"""One node allocates every address in the pool. After a release, another node does the same."""

from __future__ import annotations

from simulations.simulator.stage import Stage

NODES = 5
MINUTES = 1.0


def play(stage: Stage) -> None:
    """Exhausts the pool from the first node, and then from the last node."""
    size = stage.pool_size
    stage.run(stage.seconds / 4)
    for name in (stage.names[0], stage.names[-1]):
        stage.claim(f"{name} allocates all {size} addresses", stage.burst(size, [name]) == size)
        stage.run(stage.seconds / 8)
        stage.release()
        stage.run(stage.seconds / 4)
