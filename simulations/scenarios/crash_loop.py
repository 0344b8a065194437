"""
One daemon repeatedly crashes before it is ready, while its clients send requests.

Each crash can interrupt a request or a transfer of addresses. No allocation that a client has received may be
lost, and the daemon must allocate again once the crashes stop.
"""

from __future__ import annotations

from simulations.simulator.expected_addresses import try_allocate
from simulations.simulator.stage import Stage

NODES = 4
"""The default number of daemons at the start."""
MINUTES = 1.0
"""The default duration of the scenario."""
CRASHES = 10
"""The number of times that the daemon is killed."""


def play(stage: Stage) -> None:
    """Kills and restarts one daemon for 60% of the run, and then checks that it allocates."""
    victim = stage.names[0]
    turn_s = stage.seconds * 6 / 10 / CRASHES
    stage.load(adds_per_s=2.0, hold_s=5.0)
    stage.run(stage.seconds / 10)
    for _ in range(CRASHES):
        stage.kill(victim)
        stage.run(turn_s / 3)
        stage.start(victim)
        stage.run(turn_s * 2 / 3)
    stage.claim("the daemon allocates again after the crash loop", try_allocate(stage, [victim]))
    stage.run(stage.seconds * 3 / 10)
