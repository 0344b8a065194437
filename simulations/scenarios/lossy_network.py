"""Every link loses a tenth, then a third of its packets. Changes of owners still spread."""

from __future__ import annotations

from simulations.simulator.expected_addresses import serve
from simulations.simulator.stage import Stage

NODES = 6
MINUTES = 1.5


def play(stage: Stage) -> None:
    """A fifth without loss, two fifths with some, a fifth with much, then without."""
    names = stage.names
    stage.load(adds_per_s=2.0, hold_s=10.0)
    stage.run(stage.seconds / 5)
    stage.impair(names, loss=0.1)
    stage.run(stage.seconds * 2 / 5)
    stage.claim("all serve with a tenth lost", serve(stage, names))
    stage.impair(names, loss=0.3)
    stage.run(stage.seconds / 5)
    stage.claim("and with a third lost", serve(stage, names))
    stage.heal()
    stage.run(stage.seconds / 5)
