"""All hosts lose power, and with it all data that is not on stable storage, and then boot again."""

from __future__ import annotations

from simulations.simulator.expected_addresses import try_allocate
from simulations.simulator.stage import Stage

NODES = 5
MINUTES = 1.0


def play(stage: Stage) -> None:
    """Cuts the power twice. The second failure comes shortly after the hosts have booted."""
    names = stage.names
    stage.load(adds_per_s=5.0, hold_s=5.0)
    stage.run(stage.seconds * 3 / 10)
    stage.power_cut(*names)
    stage.run(stage.seconds / 10)
    stage.start(*names)
    stage.run(stage.seconds / 20)
    stage.power_cut(*names)
    stage.run(stage.seconds / 20)
    stage.start(*names)
    stage.run(stage.seconds * 2 / 10)
    stage.claim("all daemons allocate again", try_allocate(stage, names))
    stage.run(stage.seconds * 3 / 10)
