"""Daemons are paused one after another, as on an overloaded hypervisor."""

from __future__ import annotations

from simulations.simulator.expected_addresses import try_allocate
from simulations.simulator.stage import Stage

NODES = 5
MINUTES = 1.5
PAUSES = 3


def play(stage: Stage) -> None:
    """Pauses three daemons in turn, each for longer than the last, and checks that the others serve."""
    names = stage.names
    stage.load(adds_per_s=2.0, hold_s=10.0)
    stage.run(stage.seconds / 10)
    for number, name in enumerate(names[:PAUSES], start=1):
        others = [other for other in names if other != name]
        stage.pause(name)
        stage.run(stage.seconds * number / 20)
        stage.claim(f"the other daemons keep allocating while {name} is paused", try_allocate(stage, others))
        stage.resume(name)
        stage.run(stage.seconds / 10)
    stage.claim("all daemons allocate again", try_allocate(stage, names))
    stage.run(stage.seconds * 3 / 10)
