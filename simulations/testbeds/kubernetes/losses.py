"""
Faults that permanently remove all nodes but one, after which new nodes must join without an operator.

Each fault leaves the cluster with its original number of nodes.
"""

from __future__ import annotations

import shutil
import time
from collections.abc import Callable, Mapping, Sequence
from random import Random

from simulations.testbeds.kubernetes import workload
from simulations.testbeds.kubernetes.cluster import Cluster
from simulations.testbeds.kubernetes.node import Node
from simulations.testbeds.kubernetes.observe import address_of, objects, pods
from simulations.testbeds.kubernetes.steps import (
    WAIT_TIMEOUT_S,
    FaultError,
    Say,
    are_bound,
    electors_of,
    kubectl,
    until,
    wait_ready,
)
from weaveipam.core.decisions.electors import elector_count

JOIN_S = 120.0
"""Seconds after the loss of the nodes within which a new node must run a pod."""
TAINTED_S = 5.0
"""Seconds that the cluster autoscaler waits between tainting a node and draining it."""

_POD = "newcomer"


def scale_down(cluster: Cluster, rng: Random, say: Say) -> None:
    """Taints, drains and deletes all nodes but one, as the cluster autoscaler would."""
    _wait_settled(cluster, say)
    survivor, *victims = rng.sample(cluster.nodes, len(cluster.nodes))
    names = [node.name for node in victims]
    say(f"taint and drain all nodes but {survivor.name}")
    kubectl(cluster, "taint", "node", *names, "ToBeDeletedByClusterAutoscaler=1:NoSchedule")
    time.sleep(TAINTED_S)
    # Check before the drain, which also cordons the nodes and would mask the effect of the taint.
    if (electors := electors_of(survivor)) != {survivor.name}:
        raise FaultError(f"{TAINTED_S:.0f} s after the taint, the electors are {', '.join(sorted(electors))}")
    kubectl(cluster, "drain", *names, "--ignore-daemonsets", f"--timeout={WAIT_TIMEOUT_S:.0f}s")
    _replace(cluster, victims, say)


def vanish(cluster: Cluster, rng: Random, say: Say) -> None:
    """
    Powers off all nodes but one without warning, as happens to spot instances.

    If possible, the surviving node is one without a controller, so that all controllers are lost too.
    """
    _wait_settled(cluster, say)
    controllers = objects(cluster, "pods", "--selector=app.kubernetes.io/name=weaveipam-controller")
    controller_nodes = {pod["spec"].get("nodeName") for pod in controllers}
    order = sorted(
        rng.sample(cluster.nodes, len(cluster.nodes)), key=lambda node: node.name in controller_nodes
    )
    survivor, *victims = order
    say(f"{survivor.name} stays, and has {'a' if survivor.name in controller_nodes else 'no'} controller")
    _replace(cluster, victims, say)


LOSSES: Mapping[str, Callable[[Cluster, Random, Say], None]] = {"scale-down": scale_down, "vanish": vanish}
"""
The faults by their `--faults` names. Each raises `FaultError`, or `OSError` if a daemon rejects a request.
"""


def _wait_settled(cluster: Cluster, say: Say) -> None:
    """Waits until the cluster has all its electors (voting members), and the controller knows every node."""
    count = elector_count(len(cluster.nodes))
    until(f"there are {count} electors", lambda: len(electors_of(cluster.nodes[0])) >= count, say)
    until("the controller knows all nodes", lambda: are_bound(cluster), say)


def _replace(cluster: Cluster, victims: Sequence[Node], say: Say) -> None:
    """Deletes nodes and adds as many with new names. The first new node must run a pod within `JOIN_S`."""
    names = [node.name for node in victims]
    say(f"power off {', '.join(names)} permanently, and delete their Nodes")
    for node in victims:
        node.halt()
    began = time.monotonic()
    kubectl(cluster, "delete", "node", *names)
    new = cluster.add()
    for node in victims:
        shutil.rmtree(node.directory)
    wait_ready(cluster, new, say)
    workload.apply(cluster, [workload.idle_pod(_POD, new.name)])
    until(f"a pod runs on {new.name}", lambda: address_of(cluster, _POD), say)
    if (took_s := time.monotonic() - began) > JOIN_S:
        raise FaultError(f"{new.name} ran its first pod {took_s:.0f} s after the loss of the nodes")
    say(f"that is {took_s:.1f} s after the loss of the nodes")
    kubectl(cluster, "delete", "pod", _POD)
    for node in [cluster.add() for _ in victims[1:]]:
        wait_ready(cluster, node, say)
    until("the pods of the lost nodes are gone", lambda: all(p.node not in names for p in pods(cluster)), say)
    _wait_settled(cluster, say)
