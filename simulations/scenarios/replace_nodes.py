"""
All nodes are replaced, first in batches and then simultaneously, without operator intervention.

The old nodes are drained and their Node objects are deleted, as in an upgrade of a managed Kubernetes
cluster. No operator runs a weaveipam command, so the controller must hand the votes over to new nodes and
remove the old daemons. The new nodes must allocate after every replacement.
"""

from __future__ import annotations

from collections.abc import Sequence

from simulations.simulator.expected_addresses import try_allocate
from simulations.simulator.stage import Stage

NODES = 5
"""The default number of daemons at the start."""
MINUTES = 4.0
"""The default duration of the scenario."""
POOL = "10.32.0.0/22"
"""The address range of the pool."""
CLOCKS_SET = True
"""The hosts' wall clocks are correct, because the newest daemons are recognized by their creation times."""
BATCHES = 8
"""The approximate number of batches for a large cluster. A small cluster is replaced node by node."""


def play(stage: Stage) -> None:
    """Replaces the nodes in batches, as a rolling upgrade does, and then swaps in a whole new node pool."""
    stage.load(adds_per_s=2.0, hold_s=10.0)
    old = stage.names
    new: list[str] = []
    size = max(1, len(old) // BATCHES)
    parts = [old[start : start + size] for start in range(0, len(old), size)]
    for part in parts:
        new += _replace(stage, part, stage.seconds * 2 / 3 / len(parts))
    _replace(stage, new, stage.seconds / 3)


def _replace(stage: Stage, old: Sequence[str], seconds: float) -> Sequence[str]:
    """Adds new nodes, then drains and deletes the old nodes. Returns the names of the new nodes."""
    new = stage.join(len(old))
    stage.run(seconds / 4)
    stage.drain(*old)
    stage.run(seconds / 4)
    stage.delete(*old)
    stage.run(seconds / 2)
    stage.claim("the new nodes allocate", try_allocate(stage, new))
    return new
