"""
Two operators simultaneously remove two dead daemons, through different members.

One operator removes both daemons, and the other operator removes only one of them, so the two proposals
compete. Both commands must complete, and each address of the dead daemons must get exactly one new owner,
even after those daemons start again.
"""

from __future__ import annotations

from simulations.simulator.stage import Stage

NODES = 6
"""The default number of daemons at the start."""
MINUTES = 1.0
"""The default duration of the scenario."""


def play(stage: Stage) -> None:
    """Starts two overlapping removals, checks that both complete, and then restarts the removed daemons."""
    one, other, *remaining = stage.names
    stage.load(adds_per_s=2.0, hold_s=10.0, at=remaining)
    stage.run(stage.seconds / 5)
    stage.lose(one, other)
    stage.run(stage.seconds / 5)
    stage.remove([one, other], remaining[0], 0.0)
    stage.remove([other], remaining[-1], 0.0)
    wait_s = stage.seconds / 5
    done = stage.remove([one, other], remaining[0], wait_s), stage.remove([other], remaining[-1], wait_s)
    stage.claim("both removals complete", all(done))
    stage.run(stage.seconds / 5)
    stage.start(one, other)
    stage.run(stage.seconds * 2 / 5)
