"""One daemon is isolated from all others, and continues to allocate its own free addresses."""

from __future__ import annotations

from simulations.simulator.expected_addresses import minimum_share
from simulations.simulator.stage import Stage

NODES = 5
MINUTES = 1.0
POOL = "10.32.0.0/22"


def play(stage: Stage) -> None:
    """Checks that both sides serve right after the partition, and that the isolated daemon keeps serving."""
    lone, *others = stage.names
    count = minimum_share(stage)
    stage.load(adds_per_s=1.0, hold_s=5.0)
    stage.run(stage.seconds / 5)
    stage.split([lone], others)
    stage.claim("the isolated daemon allocates immediately", stage.burst(count, [lone]) == count)
    stage.claim("the other daemons allocate too", stage.burst(count, others) == count)
    stage.run(stage.seconds * 2 / 5)
    stage.claim(
        "the isolated daemon keeps allocating after it declares all others dead",
        stage.burst(count, [lone]) == count,
    )
    stage.heal()
    stage.run(stage.seconds * 2 / 5)
