"""
The daemon that is removing a dead member crashes midway, and a third daemon completes the removal.

The daemon that proposes the removal is lost before all members have replied, so the decision is left half
finished. Another daemon must be able to remove both lost daemons. The proposer finally starts again with its
old disk, which must not cause duplicate IPs.
"""

from __future__ import annotations

from simulations.simulator.stage import Stage

NODES = 5
"""The default number of daemons at the start."""
MINUTES = 1.0
"""The default duration of the scenario."""


def play(stage: Stage) -> None:
    """Loses the proposer of a removal, removes both dead daemons, and finally restarts the proposer."""
    victim, proposer, *others = stage.names
    stage.load(adds_per_s=2.0, hold_s=10.0, at=others)
    stage.run(stage.seconds / 5)
    stage.lose(victim)
    stage.run(stage.seconds / 5)
    stage.impair([others[-1]], delay_s=stage.seconds / 100)  # delays one reply until after the crash
    stage.remove([victim], proposer, 0.0)
    stage.run(stage.seconds / 120)
    stage.lose(proposer)
    stage.heal()
    stage.run(stage.seconds / 5)
    done = stage.remove([victim, proposer], others[0], stage.seconds / 5)
    stage.claim("another daemon removes both lost daemons", done)
    stage.run(stage.seconds / 5)
    stage.start(proposer)
    stage.run(stage.seconds / 5)
