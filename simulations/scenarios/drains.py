"""
Nodes with DaemonSet pods are drained and replaced one by one, and still need only a few routes each.

Short jobs scatter the other pods over each node's addresses. A cordoned daemon hands over the gaps between
its pods, and new pods on other nodes then pin those addresses. That must not fragment a pool that is at most
a quarter full.
"""

from __future__ import annotations

from collections.abc import Sequence

from simulations.simulator.simulated_stage import RESPONSE_POLL_S, RESPONSE_S, SimulatedStage
from simulations.simulator.world.views import count_cidrs, ranges_by_owner

NODES = 4
"""The default number of daemons at the start."""
MINUTES = 2.0
"""The default duration of the scenario."""
POOL = "10.32.0.0/22"
"""The address range of the pool."""
CLOCKS_SET = True
"""The hosts' wall clocks are correct, because the newest daemons are recognized by their creation times."""
VIRTUAL = True
"""The scenario starts DaemonSet pods and reads the ring, which only the simulated stage can do."""
UTILIZATION = 0.2
"""The fraction of the pool that long-lived pods use. Jobs and cooldowns take another few percent."""
JOBS_PER_S, JOB_S = 8.0, 0.2
BATCHES = 3
"""The number of batches in which pods start, with jobs in between."""
ROUTES_MAX = 4
"""The most CIDRs that a node may need on average."""


def play(stage: SimulatedStage) -> None:
    """Replaces every node, and then counts the CIDRs."""
    old, nodes = stage.names, [*stage.names]
    step_s = stage.seconds / (len(old) + 1) / (BATCHES + 2)
    pods_per_node = int(UTILIZATION * stage.pool_size / len(old))
    stage.load(JOBS_PER_S, JOB_S)
    _start_pods(stage, pods_per_node * len(old), old, old, step_s)
    for name in old:
        new = stage.join(1)
        stage.run(step_s)
        evicted = sum(client.machine.name == name for client in stage.clients.active.values())
        stage.drain(name)
        stage.run(step_s)
        nodes = [*nodes[1:], *new]
        _start_pods(stage, evicted, [*nodes, *[*new] * len(nodes)], new, step_s)
        stage.delete(name)
    stage.settle()
    machine = stage.world.machines[nodes[-1]]
    stage.wait(lambda: machine.idle, RESPONSE_S, RESPONSE_POLL_S)
    routes = sum(map(count_cidrs, ranges_by_owner(machine, stage.world.rings[0]).values()))
    stage.claim(
        f"{len(nodes)} nodes need at most {ROUTES_MAX} CIDRs each, but they have {routes} in all",
        routes <= ROUTES_MAX * len(nodes),
    )


def _start_pods(
    stage: SimulatedStage, count: int, at: Sequence[str], new: Sequence[str], step_s: float
) -> None:
    """Starts `count` pods on the nodes `at`, and a DaemonSet pod per batch on each of the `new` nodes."""
    for _ in range(BATCHES):
        stage.burst(count // BATCHES, at)
        for name in new:
            stage.clients.add_daemon_set_pod(stage.world.machines[name])
        stage.run(step_s)
