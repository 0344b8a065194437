"""Nothing happens. Shows what a cluster costs without load."""

from __future__ import annotations

from simulations.simulator.stage import Stage

NODES = 10
MINUTES = 2.0


def play(stage: Stage) -> None:
    """Time passes."""
    stage.run(stage.seconds)
