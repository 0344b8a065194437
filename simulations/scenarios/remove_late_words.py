"""
Packets from a daemon arrive long after its forced removal, and must have no effect.

The daemon's link is so slow that its last packets are still in flight when its addresses are reclaimed. The
forced removal must complete without waiting for them. When they arrive, they must not give any address a
second owner, and neither may the daemon's restart at the end.
"""

from __future__ import annotations

from simulations.simulator.stage import Stage

NODES = 5
"""The default number of daemons at the start."""
MINUTES = 1.0
"""The default duration of the scenario."""
POOL = "10.32.0.0/26"
"""The address range of the pool."""


def play(stage: Stage) -> None:
    """Delays a daemon's packets, and forcibly removes it while they are in flight. It restarts at the end."""
    victim, *others = stage.names
    stage.load(adds_per_s=4.0, hold_s=8.0)
    stage.run(stage.seconds / 5)
    stage.impair([victim], delay_s=stage.seconds / 10)
    stage.run(stage.seconds / 5)
    stage.lose(victim)
    done = stage.remove([victim], others[0], stage.seconds / 20, force=True)
    stage.claim("a forced removal does not wait for the daemon's delayed packets", done)
    stage.run(stage.seconds / 5)
    stage.heal()
    stage.run(stage.seconds / 5)
    stage.start(victim)
    stage.run(stage.seconds / 5)
