"""
A cluster doubles in size under load, and every new daemon quickly becomes ready.

A new daemon owns no addresses, so it must get some from a busy member before it can serve its first client.
Requests that are sent right after it has started must nevertheless succeed.
"""

from __future__ import annotations

from simulations.simulator.expected_addresses import try_allocate
from simulations.simulator.stage import Stage

NODES = 4
"""The default number of daemons at the start."""
MINUTES = 1.0
"""The default duration of the scenario."""
WAVES = 2
"""The number of groups in which the new daemons join."""


def play(stage: Stage) -> None:
    """Adds the new daemons in waves, and sends requests to each wave as soon as it has started."""
    first = len(stage.names)
    stage.load(adds_per_s=4.0, hold_s=10.0)
    stage.run(stage.seconds / 5)
    for wave in range(WAVES):
        joined = stage.join(first * (wave + 1) // WAVES - first * wave // WAVES)
        stage.claim("new daemons allocate as soon as they receive requests", try_allocate(stage, joined))
        stage.run(stage.seconds * 3 / 10)
    stage.run(stage.seconds / 5)
