"""
A virtual machine is restored from a snapshot after its daemon has transferred addresses.

According to its restored disk, the daemon still owns addresses that it has since given to other daemons. It
must learn that from its peers before it allocates, so that no address is allocated twice. Once addresses are
free, it must allocate again.
"""

from __future__ import annotations

from simulations.simulator.expected_addresses import try_allocate
from simulations.simulator.stage import Stage

NODES = 4
"""The default number of daemons at the start."""
MINUTES = 1.0
"""The default duration of the scenario."""


def play(stage: Stage) -> None:
    """Snapshots a host, lets the other daemons take over its addresses, and restores the snapshot."""
    restored, *others = stage.names
    stage.load(adds_per_s=1.0, hold_s=5.0)
    stage.run(stage.seconds / 5)
    stage.snapshot(restored)
    stage.run(stage.seconds / 10)
    stage.burst(stage.pool_size * 3 // 4, others)
    stage.run(stage.seconds / 10)
    stage.roll_back(restored)
    stage.run(stage.seconds / 5)
    stage.burst(stage.pool_size // 4, [restored])
    stage.run(stage.seconds / 5)
    stage.release(others)
    stage.run(stage.seconds / 5)
    stage.claim("the restored daemon allocates again", try_allocate(stage, [restored]))
