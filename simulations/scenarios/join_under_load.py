"""A cluster doubles in size under load, and every new daemon quickly becomes ready."""

from __future__ import annotations

from simulations.simulator.expected_addresses import try_allocate
from simulations.simulator.stage import Stage

NODES = 4
MINUTES = 1.0
WAVES = 2


def play(stage: Stage) -> None:
    """Adds new daemons in two waves, and checks that each wave serves immediately."""
    first = len(stage.names)
    stage.load(adds_per_s=4.0, hold_s=10.0)
    stage.run(stage.seconds / 5)
    for wave in range(WAVES):
        joined = stage.join(first * (wave + 1) // WAVES - first * wave // WAVES)
        stage.claim("new daemons allocate as soon as they receive requests", try_allocate(stage, joined))
        stage.run(stage.seconds * 3 / 10)
    stage.run(stage.seconds / 5)
