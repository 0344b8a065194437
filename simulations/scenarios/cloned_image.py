"""
A virtual machine is cloned with its data directory, so two daemons have the same identity.

Both copies of the disk record the same free addresses, so duplicate IPs would result if both daemons
allocated from them. The clone must therefore allocate nothing, while the original continues to serve its
clients. After the clone has been shut down, all other daemons must still allocate.
"""

from __future__ import annotations

from simulations.simulator.expected_addresses import try_allocate
from simulations.simulator.stage import Stage

NODES = 4
"""The default number of daemons at the start."""
MINUTES = 1.0
"""The default duration of the scenario."""


def play(stage: Stage) -> None:
    """Clones a host under load, sends requests to both copies, and then shuts down the clone."""
    original = stage.names[0]
    stage.load(adds_per_s=2.0, hold_s=10.0, at=stage.names)
    stage.run(stage.seconds / 3)
    copy = stage.clone(original)
    count = min(stage.pool_size // 8, 32)
    stage.claim(
        "half of the requests succeed when they are divided between the original and its clone",
        stage.burst(2 * count, [original, copy]) == count,
    )
    stage.run(stage.seconds / 6)
    stage.claim("the clone allocates nothing", not stage.burst(count, [copy]))
    stage.claim("the original keeps allocating", try_allocate(stage, [original]))
    stage.scrap(copy)
    stage.run(stage.seconds / 6)
    stage.claim(
        "all daemons allocate after the clone is gone",
        try_allocate(stage, [name for name in stage.names if name != copy]),
    )
    stage.run(stage.seconds / 6)
