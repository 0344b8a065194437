"""
One daemon is isolated from all others, and continues to allocate its own free addresses.

Allocation needs no quorum. The isolated daemon must therefore serve its clients right after the partition
starts, and also after it has declared all other daemons dead. The other daemons must keep allocating too.
"""

from __future__ import annotations

from collections.abc import Sequence

from simulations.simulator.expected_addresses import minimum_share
from simulations.simulator.stage import Stage

NODES = 5
"""The default number of daemons at the start."""
MINUTES = 1.0
"""The default duration of the scenario."""
POOL = "10.32.0.0/22"
"""The address range of the pool."""
FIXED_SIDES = True
"""Declares that users cannot choose the sizes of the sides."""


def play(stage: Stage) -> None:
    """Isolates one daemon for 40% of the run, and sends bursts of requests to both sides."""
    lone, *others = stage.names
    count = minimum_share(stage)
    stage.load(adds_per_s=1.0, hold_s=5.0)
    stage.run(stage.seconds / 5)
    stage.split([lone], others)
    stage.claim("the isolated daemon allocates immediately", stage.burst(count, [lone]) == count)
    stage.claim("the other daemons allocate too", stage.burst(count, others) == count)
    stage.run(stage.seconds * 2 / 5)
    stage.claim(
        "the isolated daemon keeps allocating after it declares all others dead",
        stage.burst(count, [lone]) == count,
    )
    stage.heal()
    stage.run(stage.seconds * 2 / 5)


def sides(names: Sequence[str]) -> Sequence[Sequence[str]]:
    """Separates the first machine from the others."""
    return names[:1], names[1:]


def partition(stage: Stage, groups: Sequence[Sequence[str]], seconds: float) -> None:
    """Isolates the single machine for some time."""
    stage.split(*groups)
    stage.run(seconds)
