"""Chooses the nodes that a node probes. This module performs no I/O."""

from __future__ import annotations

from collections.abc import Sequence

TARGETS_MAX = 6
"""The most nodes that one node probes. In a cluster of up to seven nodes, each probes all the others."""


def choose_partners(names: Sequence[str], me: str) -> list[str]:
    """
    Returns the nodes that `me` probes, or none if it is not among the `names`, which must be sorted.

    They are the two nodes next to `me` in that order, and a few distant ones, which are likely to be in other
    zones. All nodes use the same rule, so every node is probed equally often, and every chosen pair is probed
    in both directions.
    """
    if me not in names:
        return []
    if len(names) <= TARGETS_MAX + 1:
        return [name for name in names if name != me]
    index, count = names.index(me), len(names)
    steps = (1, max(2, count // 5), max(3, 2 * count // 5))
    return sorted({names[(index + sign * step) % count] for step in steps for sign in (1, -1)})
