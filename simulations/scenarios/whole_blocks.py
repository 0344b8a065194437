"""Nodes transfer whole blocks, and split a block only when the pool runs out."""

from __future__ import annotations

from simulations.simulator.stage import Stage

NODES = 4
MINUTES = 1.0
POOL = "10.32.0.0/24"
BLOCK_SIZE = "/27"
HOLD_S = 6.0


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
