"""The cluster has no clients and no faults, which shows its baseline cost."""

from __future__ import annotations

from simulations.simulator.stage import Stage

NODES = 10
MINUTES = 2.0


def play(stage: Stage) -> None:
    """Lets the time pass."""
    stage.run(stage.seconds)
