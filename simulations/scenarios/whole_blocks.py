"""
Nodes transfer whole blocks, and split a block only when the pool runs out.

With the pool setting `block_size`, daemons transfer aligned blocks, which keeps routing tables small. The
setting must not waste addresses. One node must be able to allocate the whole pool, and so must all nodes
together after a period in which the pool was nearly full.
"""

from __future__ import annotations

from simulations.simulator.stage import Stage

NODES = 4
"""The default number of daemons at the start."""
MINUTES = 1.0
"""The default duration of the scenario."""
POOL = "10.32.0.0/24"
"""The address range of the pool."""
BLOCK_SIZE = "/27"
"""The pool's `block_size` setting, which is the size of the blocks that daemons transfer."""
HOLD_S = 6.0
"""The mean time for which a client holds its address, in seconds."""


def play(stage: Stage) -> None:
    """Lets one node use all blocks. All nodes then fill 90% of the pool, and finally the whole pool."""
    size = stage.pool_size
    stage.claim("a busy node gets all blocks", stage.burst(size, stage.names[:1]) == size)
    stage.release()
    stage.run(stage.seconds / 5)
    stage.load(adds_per_s=0.9 * size / HOLD_S, hold_s=HOLD_S)
    stage.run(stage.seconds * 3 / 5)
    stage.load(adds_per_s=0.0, hold_s=HOLD_S)
    stage.release()
    stage.run(stage.seconds / 5)
    stage.claim("all addresses can be allocated again", stage.burst(size, stage.names) == size)
