"""
A removal waits for an isolated daemon, while new daemons join and another one restarts.

A dead daemon may have transferred addresses to any other member, so its removal cannot complete while a
member is isolated. The removal must wait, must survive the membership changes that happen meanwhile, and must
complete once the partition has healed. The new daemons must then allocate.
"""

from __future__ import annotations

from simulations.simulator.expected_addresses import try_allocate
from simulations.simulator.stage import Stage

NODES = 5
"""The default number of daemons at the start."""
MINUTES = 1.0
"""The default duration of the scenario."""


def play(stage: Stage) -> None:
    """Starts a removal during a partition, and checks that it completes once the partition has healed."""
    victim, isolated, *others = stage.names
    stage.load(adds_per_s=2.0, hold_s=10.0, at=[isolated, *others])
    stage.run(stage.seconds / 5)
    stage.lose(victim)
    stage.split([isolated], others)
    stage.run(stage.seconds / 5)
    stage.claim("the removal waits for the isolated daemon", not stage.remove([victim], others[0], 0.0))
    joined = stage.join(2)
    stage.run(stage.seconds / 10)
    stage.kill(others[-1])
    stage.run(stage.seconds / 20)
    stage.start(others[-1])
    stage.run(stage.seconds / 20)
    stage.heal()
    done = stage.remove([victim], others[0], stage.seconds / 5)
    stage.claim("the removal completes after the isolated daemon reconnects", done)
    stage.run(stage.seconds / 5)
    stage.claim("the new daemons allocate", try_allocate(stage, joined))
    stage.run(stage.seconds / 5)
