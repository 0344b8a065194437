"""
The faults that a run can inject into a cluster of real Kubernetes nodes.

Each fault is a function that breaks something and then undoes it, or leaves the recovery to Kubernetes. This
module defines the simple faults, and its `FAULTS` table also includes those from `losses`, `mistakes` and
`outages`.
"""

from __future__ import annotations

import os
import signal
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from random import Random

from simulations.testbeds.kubernetes import cgroups
from simulations.testbeds.kubernetes.cluster import Cluster
from simulations.testbeds.kubernetes.losses import LOSSES
from simulations.testbeds.kubernetes.mistakes import MISTAKES
from simulations.testbeds.kubernetes.node import CONTAINERD, KUBELET, Node
from simulations.testbeds.kubernetes.observe import objects
from simulations.testbeds.kubernetes.outages import OUTAGES
from simulations.testbeds.kubernetes.steps import Say, kubectl

Fault = Callable[[Cluster, Random, Say], None]

_DOWNTIME_S = 5.0
"""Seconds for which a killed component stays down."""
_PARTITION_S = 15.0
"""The duration of a network partition in seconds, long enough for daemons to declare each other dead."""

DAEMONS = ("--namespace=kube-system", "--selector=app.kubernetes.io/name=weaveipam")
"""The `kubectl` options that select the daemons' pods."""


def _kill_daemon(cluster: Cluster, rng: Random, say: Say) -> None:
    node = rng.choice(cluster.nodes)
    say(f"kill the daemon of {node.name}")
    kill_container(cluster, node, "weaveipam")


def _kill_routes(cluster: Cluster, rng: Random, say: Say) -> None:
    node = rng.choice(cluster.nodes)
    say(f"kill the routes process of {node.name}")
    kill_container(cluster, node, "routes")


def _kill_kubelet(cluster: Cluster, rng: Random, say: Say) -> None:
    node = rng.choice(cluster.nodes)
    say(f"kill the kubelet of {node.name} for {_DOWNTIME_S:.0f} s")
    node.kill(KUBELET)
    time.sleep(_DOWNTIME_S)
    node.start_kubelet()


def _kill_containerd(cluster: Cluster, rng: Random, say: Say) -> None:
    node = rng.choice(cluster.nodes)
    say(f"kill containerd of {node.name} for {_DOWNTIME_S:.0f} s")
    node.kill(CONTAINERD)
    time.sleep(_DOWNTIME_S)
    node.start_containerd()


def _stop_api_server(cluster: Cluster, _rng: Random, say: Say) -> None:
    say(f"stop the API server for {_DOWNTIME_S:.0f} s, and kill every daemon meanwhile")
    pids = [pid for node in cluster.nodes for pid in container_processes(cluster, node, "weaveipam")]
    cluster.control.stop_api_server()
    for pid in pids:
        _kill(pid)
    time.sleep(_DOWNTIME_S)
    cluster.control.start_api_server()
    cluster.control.wait_api_server()


def _partition(cluster: Cluster, rng: Random, say: Say) -> None:
    nodes = cluster.nodes
    group = rng.sample(nodes, max(1, len(nodes) // 2))
    say(
        f"partition {', '.join(sorted(node.name for node in group))} from all other nodes for "
        f"{_PARTITION_S:.0f} s"
    )
    numbers = [node.number for node in group]
    cluster.network.cut(numbers)
    time.sleep(_PARTITION_S)
    cluster.network.heal(numbers)


def _power_cut(cluster: Cluster, rng: Random, say: Say) -> None:
    node = rng.choice(cluster.nodes)
    say(f"cut the power of {node.name}")
    node.halt()
    cluster.resume(node)


def _replace_node(cluster: Cluster, rng: Random, say: Say) -> None:
    node = rng.choice(cluster.nodes)
    say(f"delete {node.name} permanently, and start a new node with the same name and an empty disk")
    node.halt()
    kubectl(cluster, "delete", "node", node.name)
    cluster.replace(node)


def _rolling_update(cluster: Cluster, _rng: Random, say: Say) -> None:
    say("restart the DaemonSet, node by node")
    for verb in ("restart", "status"):
        cluster.control.kubectl(["rollout", verb, "daemonset/weaveipam", "--namespace=kube-system"])


FAULTS: Mapping[str, Fault] = {
    **LOSSES,
    **MISTAKES,
    **OUTAGES,
    "api-server": _stop_api_server,
    "containerd": _kill_containerd,
    "daemon": _kill_daemon,
    "kubelet": _kill_kubelet,
    "partition": _partition,
    "power-cut": _power_cut,
    "replace-node": _replace_node,
    "rolling-update": _rolling_update,
    "routes": _kill_routes,
}
"""All faults, keyed by the names that `--faults` accepts."""


def container_processes(cluster: Cluster, node: Node, container: str) -> list[int]:
    """Returns the PIDs in a container of a node's weaveipam pod. Raises `OSError` if `kubectl` fails."""
    for pod in objects(cluster, "pods", *DAEMONS[1:], f"--field-selector=spec.nodeName={node.name}"):
        for status in pod["status"].get("containerStatuses") or ():
            if status["name"] == container and status.get("containerID"):
                return cgroups.processes(node.group, status["containerID"].rpartition("/")[2])
    return []


def kill_container(cluster: Cluster, node: Node, container: str) -> None:
    """
    Kills a container of a node's weaveipam pod with SIGKILL, after which the kubelet restarts it.

    Raises:
        OSError: the API server did not respond.
    """
    for pid in container_processes(cluster, node, container):
        _kill(pid)


def _kill(pid: int) -> None:
    with suppress(ProcessLookupError):
        os.kill(pid, signal.SIGKILL)
