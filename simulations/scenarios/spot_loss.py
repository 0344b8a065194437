"""
Most nodes vanish without notice and their Node objects are deleted. A new node joins automatically.

The lost nodes include the electors (voting members), so the cluster has no quorum until the controller
removes their daemons. It must do that without an operator. The new node and a surviving node must then
allocate, and the pod with the sticky name `db` is restarted on the new node.
"""

from __future__ import annotations

from simulations.simulator.expected_addresses import try_allocate
from simulations.simulator.stage import Stage

NODES = 7
"""The default number of daemons at the start."""
MINUTES = 2.0
"""The default duration of the scenario."""
POOL = "10.32.0.0/22"
"""The address range of the pool."""
CLOCKS_SET = True
"""The hosts' wall clocks are correct, because the controller compares the ages of daemons and Nodes."""


def play(stage: Stage) -> None:
    """Deletes all but the last two nodes, having drained only one of them, and then adds a new node."""
    stage.load(adds_per_s=1.0, hold_s=10.0)
    *lost, survivor, last = stage.names
    stage.drain(lost[0])
    stage.use_name("db", survivor)
    stage.run(stage.seconds / 4)
    stage.delete(*lost)
    new = stage.join(1)
    stage.run(stage.seconds * 3 / 4)
    stage.claim("the new node and the surviving node allocate", try_allocate(stage, [*new, last]))
    stage.use_name("db", new[0])
