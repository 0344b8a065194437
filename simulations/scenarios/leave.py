"""
Daemons leave the cluster permanently, and transfer all their addresses before they exit.

Each host is drained, and its daemon is then told to leave. No address may be lost with a daemon that leaves,
so the two remaining daemons must be able to allocate the whole pool.
"""

from __future__ import annotations

from simulations.simulator.expected_addresses import try_allocate
from simulations.simulator.stage import Stage

NODES = 5
"""The default number of daemons at the start."""
MINUTES = 1.0
"""The default duration of the scenario."""


def play(stage: Stage) -> None:
    """Decommissions all but two daemons in turn, and checks that those two can allocate the whole pool."""
    *leaving, _, _ = stage.names
    staying = stage.names[-2:]
    stage.load(adds_per_s=2.0, hold_s=10.0)
    stage.run(stage.seconds / 5)
    stage.load(adds_per_s=2.0, hold_s=10.0, at=staying)
    for name in leaving:
        stage.leave(name)
        stage.run(stage.seconds * 3 / 5 / len(leaving))
    stage.load(adds_per_s=0.0, hold_s=10.0)
    stage.release()
    stage.run(stage.seconds / 5)
    allocated = stage.burst(stage.pool_size, staying)
    stage.claim("the remaining daemons can allocate the whole pool", allocated == stage.pool_size)
    stage.release()
    stage.claim("the remaining daemons keep allocating", try_allocate(stage, staying))
