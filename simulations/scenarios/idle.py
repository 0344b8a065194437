"""
The cluster has no clients and no faults, which shows its baseline cost.

The traffic in the summary is then only the daemons' gossip, plus the cluster's formation and the final
checks. At the end, the daemons must agree with each other, and every address must be available.
"""

from __future__ import annotations

from simulations.simulator.stage import Stage

NODES = 10
"""The default number of daemons at the start."""
MINUTES = 2.0
"""The default duration of the scenario."""


def play(stage: Stage) -> None:
    """Advances the time to the end of the run."""
    stage.run(stage.seconds)
