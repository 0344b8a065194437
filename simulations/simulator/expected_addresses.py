"""How many addresses a scenario may expect from daemons, for any number of daemons and any pool size."""

from __future__ import annotations

from collections.abc import Sequence

from simulations.simulator.stage import Stage

CAUTION = 5
"""Scenarios ask for at most one in this many addresses at a time: clients hold some, and some are cooling."""
UNEVEN = 16
"""
The daemon that owns the fewest addresses owns at least an even share divided by this.

A new daemon gets half of the largest aligned block that is free at another daemon.
"""


def share(stage: Stage) -> int:
    """Addresses that each daemon has free while clients hold few, even if it is cut off; may be 0."""
    return stage.pool_size // (UNEVEN * len(stage.names))


def serve(stage: Stage, at: Sequence[str]) -> bool:
    """Whether each of these daemons allocates an address, or as many of them as the pool has room for."""
    count = min(len(at), stage.pool_size // CAUTION)
    return stage.burst(count, at) == count
