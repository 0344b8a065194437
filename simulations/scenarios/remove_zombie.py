"""
A paused daemon is removed, and resumes after the others have allocated its addresses.

When the daemon resumes, it still believes that it owns its old addresses. It must learn of its removal, and
must allocate none of them. It must then rejoin the cluster under a new identity, and allocate again once
addresses are free.
"""

from __future__ import annotations

from simulations.simulator.expected_addresses import try_allocate
from simulations.simulator.stage import Stage

NODES = 5
"""The default number of daemons at the start."""
MINUTES = 1.0
"""The default duration of the scenario."""


def play(stage: Stage) -> None:
    """Removes a paused daemon, exhausts the pool, and then resumes the daemon and sends it requests."""
    zombie, *others = stage.names
    size = stage.pool_size
    stage.run(stage.seconds / 5)
    stage.pause(zombie)
    stage.run(stage.seconds / 5)
    stage.claim("the paused daemon is removed", stage.remove([zombie], others[0], stage.seconds / 5))
    allocated = stage.burst(size, others)
    stage.claim("the other daemons allocate the whole pool", allocated == size)
    stage.run(stage.seconds / 5)
    stage.resume(zombie)
    stage.run(stage.seconds / 10)
    stage.claim("the removed daemon has nothing left to allocate", stage.burst(1, [zombie]) == 0)
    stage.release(others)
    stage.run(stage.seconds / 10)
    stage.claim("the removed daemon allocates again with a new identity", try_allocate(stage, [zombie]))
    stage.run(stage.seconds / 5)
