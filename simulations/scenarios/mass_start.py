"""A thousand pods start simultaneously on one node, which owns only a small part of the pool."""

from __future__ import annotations

from simulations.simulator.stage import Stage

NODES = 8
MINUTES = 1.0
POOL = "10.32.0.0/21"
PODS = 1000


def play(stage: Stage) -> None:
    """Lets the cluster form, and then requests the addresses of all pods in one burst."""
    stage.run(stage.seconds / 3)
    wanted = min(PODS, stage.pool_size)
    stage.claim(f"each of {wanted} pods has an address", stage.burst(wanted, stage.names[:1]) == wanted)
    stage.run(stage.seconds * 2 / 3)
