"""
The network link of one daemon repeatedly goes down and comes back up.

Each outage gives the other daemons a reason to suspect that the daemon has failed, and can interrupt a
transfer of addresses. No address may be lost or allocated twice, and the daemon must allocate once its link
is stable.
"""

from __future__ import annotations

from collections.abc import Sequence

from simulations.simulator.expected_addresses import try_allocate
from simulations.simulator.stage import Stage

NODES = 5
"""The default number of daemons at the start."""
MINUTES = 1.0
"""The default duration of the scenario."""
FLAPS = 10
"""The number of times that the link goes down."""


def play(stage: Stage) -> None:
    """Flaps the link for 60% of the run, and then sends the daemon a request."""
    flapping = stage.names[0]
    stage.load(adds_per_s=2.0, hold_s=10.0)
    stage.run(stage.seconds / 10)
    partition(stage, sides(stage.names), stage.seconds * 3 / 5)
    stage.claim("the daemon allocates after its link stops flapping", try_allocate(stage, [flapping]))
    stage.run(stage.seconds * 3 / 10)


def sides(names: Sequence[str]) -> Sequence[Sequence[str]]:
    """Separates the first machine from the others."""
    return names[:1], names[1:]


def partition(stage: Stage, groups: Sequence[Sequence[str]], seconds: float) -> None:
    """Separates and reconnects two groups `FLAPS` times, for equal periods."""
    for _ in range(FLAPS):
        stage.split(*groups)
        stage.run(seconds / 2 / FLAPS)
        stage.heal()
        stage.run(seconds / 2 / FLAPS)
