"""
One node allocates every address in the pool. After a release, another node does the same.

The node must collect the addresses of all other daemons. Its requests must all succeed, which shows that no
daemon keeps a free address for itself while another daemon needs it.
"""

from __future__ import annotations

from simulations.simulator.stage import Stage

NODES = 5
"""The default number of daemons at the start."""
MINUTES = 1.0
"""The default duration of the scenario."""


def play(stage: Stage) -> None:
    """Exhausts the pool from the first node, and then from the last node."""
    size = stage.pool_size
    stage.run(stage.seconds / 4)
    for name in (stage.names[0], stage.names[-1]):
        stage.claim(f"{name} allocates all {size} addresses", stage.burst(size, [name]) == size)
        stage.run(stage.seconds / 8)
        stage.release()
        stage.run(stage.seconds / 4)
