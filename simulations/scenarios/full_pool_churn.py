"""
The pool is nearly full, so almost every request needs a transfer from another daemon.

Clients come and go until they demand more addresses than the pool has, so the few free addresses keep moving
between daemons. None may be lost on the way: after all clients have left, the whole pool must be available
again.
"""

from __future__ import annotations

from simulations.simulator.stage import Stage

NODES = 5
"""The default number of daemons at the start."""
MINUTES = 1.0
"""The default duration of the scenario."""
POOL = "10.32.0.0/26"
"""The address range of the pool."""
HOLD_S = 6.0
"""The mean time for which a client holds its address, in seconds."""


def play(stage: Stage) -> None:
    """Raises the demand to 50%, 90% and 120% of the pool, and then checks that no address has leaked."""
    # Each pair is the demand in tenths of the pool, and its duration in fifths of the run.
    for tenths, fifths in ((5, 1), (9, 2), (12, 1)):
        stage.load(adds_per_s=stage.pool_size * tenths / 10 / HOLD_S, hold_s=HOLD_S)
        stage.run(stage.seconds * fifths / 5)
    stage.load(adds_per_s=0.0, hold_s=HOLD_S)
    stage.release()
    stage.run(stage.seconds / 5)
    size = stage.pool_size
    stage.claim(f"all {size} addresses can be allocated again", stage.burst(size, stage.names) == size)
