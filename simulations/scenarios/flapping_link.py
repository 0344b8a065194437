"""
The network link of one daemon repeatedly goes down and comes back up.

Each outage gives the other daemons a reason to suspect that the daemon has failed, and can interrupt a
transfer of addresses. No address may be lost or allocated twice, and the daemon must allocate once its link
is stable.
"""

from __future__ import annotations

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
    flapping, *others = stage.names
    stage.load(adds_per_s=2.0, hold_s=10.0)
    stage.run(stage.seconds / 10)
    for _ in range(FLAPS):
        stage.split([flapping], others)
        stage.run(stage.seconds * 3 / 10 / FLAPS)
        stage.heal()
        stage.run(stage.seconds * 3 / 10 / FLAPS)
    stage.claim("the daemon allocates after its link stops flapping", try_allocate(stage, [flapping]))
    stage.run(stage.seconds * 3 / 10)
