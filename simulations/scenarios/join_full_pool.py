"""
A node joins while the pool is nearly full, and must gather its headroom once the pods are gone.

At first, every member declines to spare addresses. The new daemon asks such a member again only after the
member's free-space hints have improved. The `headroom` checker verifies the result.
"""

from __future__ import annotations

from simulations.simulator.stage import Stage

NODES = 3
"""The default number of daemons at the start."""
MINUTES = 0.5
"""The default duration of the scenario."""
POOL = "10.32.0.0/23"
"""The address range of the pool, which is large enough for the daemons to gather headroom."""


def play(stage: Stage) -> None:
    """Fills three quarters of the pool, adds a node, and then deletes all pods."""
    pods = stage.pool_size * 3 // 4
    stage.claim("all pods get an address", stage.burst(pods, stage.names) == pods)
    stage.join(1)
    stage.run(stage.seconds / 2)
    stage.release()
    stage.run(stage.seconds / 2)
