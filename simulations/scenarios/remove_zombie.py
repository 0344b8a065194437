"""A paused daemon is removed, and resumes after the others have allocated its addresses."""

from __future__ import annotations

from simulations.simulator.expected_addresses import serve
from simulations.simulator.stage import Stage

NODES = 5
MINUTES = 1.0


def play(stage: Stage) -> None:
    """Checks that the resumed daemon allocates none of its old addresses, and serves under a new identity."""
    zombie, *others = stage.names
    size = stage.pool_size
    stage.run(stage.seconds / 5)
    stage.pause(zombie)
    stage.run(stage.seconds / 5)
    stage.claim("it is removed", stage.remove([zombie], others[0], stage.seconds / 5))
    given = stage.burst(size, others)
    stage.claim("the others hand out all there is", given == size)
    stage.run(stage.seconds / 5)
    stage.resume(zombie)
    stage.run(stage.seconds / 10)
    stage.claim("it has nothing left to hand out", stage.burst(1, [zombie]) == 0)
    stage.release(others)
    stage.run(stage.seconds / 10)
    stage.claim("it serves again, in its next life", serve(stage, [zombie]))
    stage.run(stage.seconds / 5)
