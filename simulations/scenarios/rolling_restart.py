"""The daemons are restarted one at a time under load."""

from __future__ import annotations

from simulations.simulator.expected_addresses import try_allocate
from simulations.simulator.stage import Stage

NODES = 5
MINUTES = 1.5


def play(stage: Stage) -> None:
    """Stops each daemon for a third of its turn, and checks that the next daemon serves meanwhile."""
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
