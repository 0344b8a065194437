"""
The daemons are restarted one at a time under load.

This is what a rolling update of the DaemonSet does. No allocation may be lost in a restart. While one daemon
is down, the next one in line must keep allocating, and all daemons must allocate at the end.
"""

from __future__ import annotations

from simulations.simulator.expected_addresses import try_allocate
from simulations.simulator.stage import Stage

NODES = 5
"""The default number of daemons at the start."""
MINUTES = 1.5
"""The default duration of the scenario."""


def play(stage: Stage) -> None:
    """Stops each daemon for a while, and meanwhile sends the next daemon a request."""
    names = stage.names
    turn_s = stage.seconds * 8 / 10 / len(names)
    stage.load(adds_per_s=2.0, hold_s=10.0)
    stage.run(stage.seconds / 10)
    for name, next_name in zip(names, [*names[1:], names[0]], strict=True):
        stage.stop(name)
        stage.run(turn_s / 3)
        stage.claim(f"{next_name} keeps allocating while {name} is down", try_allocate(stage, [next_name]))
        stage.start(name)
        stage.run(turn_s * 2 / 3)
    stage.claim("all daemons allocate again", try_allocate(stage, names))
    stage.run(stage.seconds / 10)
