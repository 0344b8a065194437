"""
The cluster has no clients and no faults, which shows its baseline cost.

The traffic in the summary is then only the daemons' gossip. At the end, the daemons must agree with each
other, and every address must be available.
"""

from __future__ import annotations

from simulations.simulator.stage import Stage

NODES = 10
"""The default number of daemons at the start."""
MINUTES = 2.0
"""The default duration of the scenario."""
PRESET = "lan"
"""The production timings, on which the traffic depends."""
WARM_UP_S = 60.0
"""Seconds in which the new cluster chooses its electors and distributes its addresses."""


def play(stage: Stage) -> None:
    """Advances the time to the end of the run."""
    stage.run(stage.seconds)
