"""Faults that imitate everyday mistakes by operators and their tools. None may disrupt running pods."""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping
from ipaddress import ip_address, ip_network
from random import Random

from simulations.testbeds.kubernetes import workload
from simulations.testbeds.kubernetes.cluster import Cluster
from simulations.testbeds.kubernetes.disruption_check import undisturbed
from simulations.testbeds.kubernetes.layout import NODES_RANGE
from simulations.testbeds.kubernetes.node import Node
from simulations.testbeds.kubernetes.observe import address_of, ask, is_true, objects
from simulations.testbeds.kubernetes.steps import FaultError, Say, apply_pool, delete_pool, kubectl, until

NO_DAEMON_MINUTES = 12
"""
How long a node runs without a daemon in `wrong_image`.

This is longer than Kubernetes would take to mark the node NotReady after 5 minutes of failures, and then to
evict its pods.
"""

_NAMESPACE_OPTION = "--namespace=kube-system"
_DAEMONS, _CONTROLLER = "daemonset/weaveipam", "weaveipam-controller"


def wrong_image(cluster: Cluster, _rng: Random, say: Say) -> None:
    """Rolls out a nonexistent image. The rollout stalls at the first node, which must stay Ready."""
    with undisturbed(cluster, say):
        say("update the DaemonSet to an image that does not exist")
        kubectl(cluster, "set", "image", _NAMESPACE_OPTION, _DAEMONS, "*=weaveipam:no-such-tag")
        node, *_ = until("a node has no daemon", lambda: _nodes_without_daemon(cluster), say)
        for minute in range(1, NO_DAEMON_MINUTES + 1):
            _stay_ready(cluster, 60)
            if node.name not in {each.name for each in _nodes_without_daemon(cluster)}:
                raise FaultError(f"{node.name} has a daemon again, so this run shows nothing")
            say(f"{node.name} is Ready without a daemon: {minute} of {NO_DAEMON_MINUTES} minutes")
        kubectl(cluster, "rollout", "undo", _NAMESPACE_OPTION, _DAEMONS)
        until("every node has a daemon", lambda: not _nodes_without_daemon(cluster), say)


def no_leases(cluster: Cluster, _rng: Random, say: Say) -> None:
    """Starts the controllers without their Lease, as Argo CD would, and later prunes the Lease again."""
    deployment, selector = f"deployment/{_CONTROLLER}", f"--selector=app.kubernetes.io/name={_CONTROLLER}"
    (before,) = objects(cluster, "deployments", selector)
    with undisturbed(cluster, say):
        kubectl(cluster, "scale", _NAMESPACE_OPTION, deployment, "--replicas=0")
        until("no controller runs", lambda: not objects(cluster, "pods", selector), say)
        say("delete the Lease, and start the controllers")
        kubectl(cluster, "delete", _NAMESPACE_OPTION, f"lease/{_CONTROLLER}", "--ignore-not-found")
        kubectl(cluster, "scale", _NAMESPACE_OPTION, deployment, f"--replicas={before['spec']['replicas']}")
        apply_pool(cluster, "gitops", ["10.201.0.0/24"], say)
        say("delete the Lease while a controller leads")
        kubectl(cluster, "delete", _NAMESPACE_OPTION, f"lease/{_CONTROLLER}")
        until("a controller leads again", lambda: _has_leader(cluster), say)
        apply_pool(cluster, "gitops", ["10.201.0.0/24", "10.201.1.0/24"], say)
        delete_pool(cluster, "gitops", cluster.nodes[0], say)


def second_network(cluster: Cluster, rng: Random, say: Say) -> None:
    """Adds a pool for the node network without `manual`. Ordinary pods must not get addresses from it."""
    with undisturbed(cluster, say):
        apply_pool(cluster, "lan", [NODES_RANGE], say, manual=False)
        for node in cluster.nodes:
            address = _new_pod(cluster, node, f"ordinary-{rng.getrandbits(32)}", say)
            if ip_address(address) in ip_network(NODES_RANGE):
                raise FaultError(f"an ordinary pod on {node.name} has {address}, of the second network")
        delete_pool(cluster, "lan", cluster.nodes[0], say)


MISTAKES: Mapping[str, Callable[[Cluster, Random, Say], None]] = {
    "no-leases": no_leases,
    "second-network": second_network,
    "wrong-image": wrong_image,
}
"""
The faults by their `--faults` names. Each raises `FaultError`, or `OSError` if a daemon rejects a request.
"""


def _nodes_without_daemon(cluster: Cluster) -> list[Node]:
    nodes = []
    for node in cluster.nodes:
        try:
            ask(node, "/v1/status")
        except OSError:
            nodes.append(node)
    return nodes


def _has_leader(cluster: Cluster) -> bool:
    leases = objects(cluster, "leases", f"--field-selector=metadata.name={_CONTROLLER}")
    return any(lease.get("spec", {}).get("holderIdentity") for lease in leases)


def _stay_ready(cluster: Cluster, for_s: float) -> None:
    """Watches the nodes for `for_s` seconds, and raises `FaultError` as soon as one is not Ready."""
    deadline = time.monotonic() + for_s
    while time.monotonic() < deadline:
        for node in objects(cluster, "nodes"):
            if not is_true(node, "Ready"):
                raise FaultError(f"{node['metadata']['name']} is not Ready, so its pods will be evicted")
        time.sleep(5)


def _new_pod(cluster: Cluster, node: Node, name: str, say: Say) -> str:
    """Starts a pod once its node knows the `lan` pool, deletes it again, and returns its address."""
    until(f"{node.name} knows the pool", lambda: NODES_RANGE in str(ask(node, "/v1/pools")), say)
    workload.apply(cluster, [workload.idle_pod(name, node.name)])
    address = until(f"a new pod runs on {node.name}", lambda: address_of(cluster, name), say)
    kubectl(cluster, "delete", "pod", name)
    return address
