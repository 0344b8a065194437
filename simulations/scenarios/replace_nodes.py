"""All nodes are replaced, in groups and then all at once, without any command."""

from __future__ import annotations

from collections.abc import Sequence

from simulations.simulator.expected_addresses import serve
from simulations.simulator.stage import Stage

NODES = 5
MINUTES = 4.0
POOL = "10.32.0.0/22"
CLOCKS_SET = True
"""The newest daemons are recognized by the time in their identities."""
PARTS = 8
"""A large cluster is replaced in about this many groups, one after the other; a small one node by node."""


def play(stage: Stage) -> None:
    """Two thirds of the time in groups, as upgrades do. Then a new node pool beside the old one."""
    stage.load(adds_per_s=2.0, hold_s=10.0)
    old = stage.names
    new: list[str] = []
    size = max(1, len(old) // PARTS)
    parts = [old[start : start + size] for start in range(0, len(old), size)]
    for part in parts:
        new += _replace(stage, part, stage.seconds * 2 / 3 / len(parts))
    _replace(stage, new, stage.seconds / 3)


def _replace(stage: Stage, old: Sequence[str], seconds: float) -> Sequence[str]:
    """Add new nodes, move the pods there, and switch the old hosts off; returns the names of the new ones."""
    new = stage.join(len(old))
    stage.run(seconds / 4)
    stage.drain(*old)
    stage.run(seconds / 4)
    stage.delete(*old)
    stage.run(seconds / 2)
    stage.claim("new nodes serve", serve(stage, new))
    return new
