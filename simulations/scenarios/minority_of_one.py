"""One daemon is isolated from all others, and continues to allocate its own free addresses."""

from __future__ import annotations

from simulations.simulator.expected_addresses import share
from simulations.simulator.stage import Stage

NODES = 5
MINUTES = 1.0
POOL = "10.32.0.0/22"


def play(stage: Stage) -> None:
    """Checks that both sides serve right after the partition, and that the isolated daemon keeps serving."""
    lone, *others = stage.names
    count = share(stage)
    stage.load(adds_per_s=1.0, hold_s=5.0)
    stage.run(stage.seconds / 5)
    stage.split([lone], others)
    stage.claim("the lone daemon serves as soon as it is cut off", stage.burst(count, [lone]) == count)
    stage.claim("so do the others", stage.burst(count, others) == count)
    stage.run(stage.seconds * 2 / 5)
    stage.claim("it still serves when it takes all others for dead", stage.burst(count, [lone]) == count)
    stage.heal()
    stage.run(stage.seconds * 2 / 5)
