"""Most nodes vanish without notice and their Node objects are deleted. A new node joins automatically."""

from __future__ import annotations

from simulations.simulator.expected_addresses import try_allocate
from simulations.simulator.stage import Stage

NODES = 7
MINUTES = 2.0
POOL = "10.32.0.0/22"
CLOCKS_SET = True
"""The wall clocks must be right, because the controller compares the times in identities and Node objects."""


def play(stage: Stage) -> None:
    """Deletes all but the last two nodes, having drained only one of them, and then adds a new node."""
    stage.load(adds_per_s=1.0, hold_s=10.0)
    *lost, kept, last = stage.names
    stage.drain(lost[0])
    stage.use_name("db", kept)
    stage.run(stage.seconds / 4)
    stage.delete(*lost)
    new = stage.join(1)
    stage.run(stage.seconds * 3 / 4)
    stage.claim("the new node and the surviving node allocate", try_allocate(stage, [*new, last]))
    stage.use_name("db", new[0])
