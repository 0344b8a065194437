"""
Some nodes stay down without being removed, while the others are replaced, pools grow and names move.

A few nodes, including electors (voting members), fail early and are not removed until the end. They must not
block the rest of the cluster. While the other nodes are replaced one by one, every pool change and every
request must succeed promptly. That includes requests for *sticky names*, which keep their addresses when a
pod moves to another node. At the end, the failed nodes must be removable.
"""

from __future__ import annotations

from simulations.simulator.expected_addresses import try_allocate
from simulations.simulator.stage import Stage

NODES = 100
"""The default number of daemons at the start."""
MINUTES = 10.0
"""The default duration of the scenario."""
POOL = "10.32.0.0/16"
"""The address range of the pool."""
PRESET = "lan"
"""The preset for the daemons' timeouts and intervals."""
CLOCKS_SET = True
"""The hosts' wall clocks are correct, because the newest daemons are recognized by their creation times."""
DOWN_MAX = 5
"""The maximum number of nodes that stay down."""
SEEDS = 3
"""The number of daemons that form the cluster, and so are its first electors."""
NAMES = 10
"""The number of sticky names that move between daemons. Each replacement also creates a new name."""
STEPS_PER_POOL = 10
"""
The number of node replacements after which a new pool is created. Each other one widens the latest pool.
"""
REMOVAL_S = 60.0
"""Seconds within which the removal of the failed nodes must complete."""


def play(stage: Stage) -> None:
    """Powers off a few nodes, replaces all other nodes one by one, and finally removes the failed nodes."""
    initial = stage.names
    count = min(DOWN_MAX, (len(initial) - 1) // 2)
    descending = sorted(initial, reverse=True)  # additional electors are chosen in name order
    down = [*initial[: min(count, SEEDS)], *descending[: max(0, count - SEEDS)]]
    staying = [name for name in initial if name not in down]
    stage.expect_majority()
    stage.use_name("first", down[0])  # the first daemon to use a name becomes the owner of all unused names
    stage.load(adds_per_s=2.0, hold_s=10.0)
    stage.run(stage.seconds / 10)
    stage.lose(*down)
    steps = len(staying)
    for step in range(steps):
        staying = [*staying[1:], _replace(stage, step, staying, stage.seconds * 0.8 / steps)]
    stage.claim("the new nodes allocate", try_allocate(stage, staying))
    stage.run(stage.seconds / 10)
    stage.claim(
        "the removals complete when the last node is removed", stage.remove(down, staying[0], REMOVAL_S)
    )
    stage.use_name("first", staying[-1])


def _replace(stage: Stage, step: int, staying: list[str], seconds: float) -> str:
    """Replaces the oldest node while a pool changes and names move. Returns the new node's name."""
    old, *others = staying
    (new,) = stage.join(1)
    stage.run(seconds / 4)
    number, part = divmod(step, STEPS_PER_POOL)
    ranges = [f"10.{64 + number}.{16 * piece}.0/20" for piece in range(part + 1)]
    # The stride of 7 spreads the pool changes over the nodes.
    stage.set_pool(f"pool-{number}", ranges, others[step * 7 % len(others)])
    stage.use_name(f"new-{step}", new)
    stage.use_name(f"moving-{step % NAMES}", old)
    stage.run(seconds / 4)
    stage.drain(old)
    stage.run(seconds * 3 / 8)
    stage.delete(old)
    stage.run(seconds / 8)
    return new
