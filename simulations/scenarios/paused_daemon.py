"""
Daemons are paused one after another, as on an overloaded hypervisor.

A paused daemon keeps its connections open but responds to nothing, and later continues with an outdated view
of the cluster. The other daemons must keep allocating during each pause, and all daemons must allocate at the
end.
"""

from __future__ import annotations

from simulations.simulator.expected_addresses import try_allocate
from simulations.simulator.stage import Stage

NODES = 5
"""The default number of daemons at the start."""
MINUTES = 1.5
"""The default duration of the scenario."""
PAUSES = 3
"""The number of daemons that are paused."""


def play(stage: Stage) -> None:
    """Pauses some daemons in turn, each for longer than the last, and sends requests to the others."""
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
