"""
Faults in which all nodes but one go for good, and new nodes must join with no command.

Each leaves the cluster with as many nodes as it had.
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
    PATIENCE_S,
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
"""Most seconds from the loss of the nodes until a new node runs a pod."""
TAINTED_S = 5.0
"""Seconds for which the cluster autoscaler waits between its taint and the drain."""

_POD = "newcomer"


def scale_down(cluster: Cluster, chance: Random, say: Say) -> None:
    """The nodes are tainted, drained and deleted, as by the cluster autoscaler."""
    _wait_settled(cluster, say)
    stays, *going = chance.sample(cluster.nodes, len(cluster.nodes))
    names = [node.name for node in going]
    say(f"taint and drain all nodes but {stays.name}")
    kubectl(cluster, "taint", "node", *names, "ToBeDeletedByClusterAutoscaler=1:NoSchedule")
    time.sleep(TAINTED_S)
    # Before the drain, which would also cordon the nodes.
    if (electors := electors_of(stays)) != {stays.name}:
        raise FaultError(f"{TAINTED_S:.0f} s after the taint, the electors are {', '.join(sorted(electors))}")
    kubectl(cluster, "drain", *names, "--ignore-daemonsets", f"--timeout={PATIENCE_S:.0f}s")
    _replace(cluster, going, say)


def vanish(cluster: Cluster, chance: Random, say: Say) -> None:
    """The nodes lose their power unannounced, as spot instances do. If possible, all controllers go too."""
    _wait_settled(cluster, say)
    controllers = objects(cluster, "pods", "--selector=app.kubernetes.io/name=weaveipam-controller")
    busy = {pod["spec"].get("nodeName") for pod in controllers}
    order = sorted(chance.sample(cluster.nodes, len(cluster.nodes)), key=lambda node: node.name in busy)
    stays, *going = order
    say(f"{stays.name} stays, and has {'a' if stays.name in busy else 'no'} controller")
    _replace(cluster, going, say)


LOSSES: Mapping[str, Callable[[Cluster, Random, Say], None]] = {"scale-down": scale_down, "vanish": vanish}
"""By the names that `--faults` takes. They raise `FaultError`, or `OSError` if a daemon refuses."""


def _wait_settled(cluster: Cluster, say: Say) -> None:
    count = elector_count(len(cluster.nodes))
    until(f"there are {count} electors", lambda: len(electors_of(cluster.nodes[0])) >= count, say)
    until("the controller knows all nodes", lambda: are_bound(cluster), say)


def _replace(cluster: Cluster, going: Sequence[Node], say: Say) -> None:
    """Ends some nodes, and adds as many with other names. The first one must run a pod in time."""
    names = [node.name for node in going]
    say(f"power {', '.join(names)} off for good, and delete their Nodes")
    for node in going:
        node.halt()
    began = time.monotonic()
    kubectl(cluster, "delete", "node", *names)
    new = cluster.add()
    for node in going:
        shutil.rmtree(node.directory)
    wait_ready(cluster, new, say)
    workload.apply(cluster, [workload.idle_pod(_POD, new.name)])
    until(f"a pod runs on {new.name}", lambda: address_of(cluster, _POD), say)
    if (took_s := time.monotonic() - began) > JOIN_S:
        raise FaultError(f"{new.name} ran its first pod {took_s:.0f} s after the loss of the nodes")
    say(f"that is {took_s:.1f} s after the loss of the nodes")
    kubectl(cluster, "delete", "pod", _POD)
    for node in [cluster.add() for _ in going[1:]]:
        wait_ready(cluster, node, say)
    until("the pods of the lost nodes are gone", lambda: all(p.node not in names for p in pods(cluster)), say)
    _wait_settled(cluster, say)
