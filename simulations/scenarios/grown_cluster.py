"""
A cluster grows node by node, and every node can then fill itself while it is isolated.

Daemons that join late get their addresses from the earlier ones. The pool has a /24 for each node, so a
static split would let every node reach the kubelet's limit on its own. The ring must do as well.
"""

from __future__ import annotations

from simulations.simulator.stage import Stage

NODES = 3
"""The default number of daemons at the start."""
MINUTES = 1.0
"""The default duration of the scenario."""
POOL = "10.32.0.0/21"
"""The address range of the pool."""
GROWN_NODES = 8
"""The number of daemons to which the cluster grows."""
FIRST_PODS, PODS_MAX = 20, 110
"""The pods on each node before the partition, and at its end."""


def play(stage: Stage) -> None:
    """Adds one node after another, waits, and then isolates and fills all nodes."""
    share = stage.pool_size // max(GROWN_NODES, len(stage.names))
    first = min(FIRST_PODS, share // 4)
    stage.burst(first * len(stage.names), stage.names)
    for _ in range(len(stage.names), GROWN_NODES):
        stage.burst(first, stage.join(1))
    stage.run(stage.seconds * 9 / 10)
    stage.split(*([name] for name in stage.names))
    if share >= 2 * PODS_MAX:
        count = (PODS_MAX - first) * len(stage.names)
        stage.claim(f"each isolated node reaches {PODS_MAX} pods", stage.burst(count, stage.names) == count)
    stage.heal()
    stage.release()
    stage.run(stage.seconds / 10)
