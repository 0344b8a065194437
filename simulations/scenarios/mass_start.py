"""
A thousand pods start simultaneously on one node, which owns only a small part of the pool.

The node's own addresses run out early in the burst, so its daemon must fetch more from the other daemons
while the requests wait. Every pod must get an address.
"""

from __future__ import annotations

from simulations.simulator.stage import Stage

NODES = 8
"""The default number of daemons at the start."""
MINUTES = 1.0
"""The default duration of the scenario."""
POOL = "10.32.0.0/21"
"""The address range of the pool."""
PODS = 1000
"""The number of pods in the burst."""


def play(stage: Stage) -> None:
    """Lets the cluster form, and then requests the addresses of all pods in one burst."""
    stage.run(stage.seconds / 3)
    pods = min(PODS, stage.pool_size)
    stage.claim(f"each of {pods} pods has an address", stage.burst(pods, stage.names[:1]) == pods)
    stage.run(stage.seconds * 2 / 3)
