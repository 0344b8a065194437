"""
One node is isolated throughout, while spot nodes join, run a pod with a sticky name, and disappear.

The isolated node is called *parked*. It keeps serving its own clients, but takes no part in the cluster's
decisions. It must not block the removal of the spot nodes: the pod of each lost spot node must restart
elsewhere under its *sticky name*, which keeps the pod's address. At most a tenth of the pool may become
unreachable meanwhile, and there must be no duplicate IPs once the parked node reconnects.
"""

from __future__ import annotations

from simulations.simulator.expected_addresses import try_allocate
from simulations.simulator.stage import Stage

NODES = 4
"""The default number of daemons at the start."""
MINUTES = 101.0
"""The default duration of the scenario."""
POOL = "10.32.0.0/16"
"""The address range of the pool."""
PRESET = "lan"
"""The preset for the daemons' timeouts and intervals."""
CLOCKS_SET = True
"""The hosts' wall clocks are correct, because the controller compares the ages of daemons and Nodes."""
SPOT_S = 30.0
"""Seconds from the start of a spot node to its removal. A run of the default length has 200 spot nodes."""
MARKED_S = 60.0
"""Seconds to wait before the first spot node, so that the members can mark the parked node as absent."""
NAMES = 10
"""The number of sticky names, which the pods reuse in turn."""


def play(stage: Stage) -> None:
    """Isolates one node, adds and deletes one spot node after another, and reconnects the node at the end."""
    first, parked, *others = stage.names  # the controller runs on the last node
    staying = [first, *others]
    stage.load(adds_per_s=0.2, hold_s=20.0)
    stage.split(staying, [parked])
    marked_s = min(MARKED_S, stage.seconds / 2)
    stage.run(marked_s)
    before = stage.unreachable(staying[0])
    steps = max(1, int((stage.seconds - marked_s) / SPOT_S))
    spot_s = (stage.seconds - marked_s) / steps
    for step in range(steps):
        (spot,) = stage.join(1)
        stage.split([*staying, spot], [parked])
        stage.run(spot_s / 10)
        name = f"db-{step % NAMES}"
        stage.use_name(name, spot)
        stage.run(spot_s / 10)
        stage.delete(spot)
        stage.run(spot_s * 8 / 10)
        moved = stage.use_name(name, staying[step % len(staying)])
        stage.claim(f"the sticky pod of {spot} restarts elsewhere", moved)
    lost = stage.unreachable(staying[0]) - before
    stage.claim(
        f"at most a tenth of the pool becomes unreachable ({lost} addresses did)",
        lost <= stage.pool_size / 10,
    )
    stage.settle()
    stage.claim("the parked node allocates again", try_allocate(stage, [parked]))
    stage.claim("there are no duplicate IPs", not stage.used_twice())
