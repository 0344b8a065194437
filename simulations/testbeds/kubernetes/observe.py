"""
Collects the state of a test cluster: the API server's pods, the daemons' allocations and kernel routes.

The checks in `findings` compare these sources with each other.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from ring.address import parse_range
from simulations.testbeds.hosts.processes import HttpError, http_request
from simulations.testbeds.kubernetes import cgroups
from simulations.testbeds.kubernetes.cluster import Cluster
from simulations.testbeds.kubernetes.findings import SELF, NodeView, Pod, Run
from simulations.testbeds.kubernetes.network import UPLINK
from simulations.testbeds.kubernetes.node import Node
from simulations.testbeds.kubernetes.programs import program

DAEMON_SOCKET = "run/weaveipam/api.sock"
"""The path of the daemon's API socket, relative to a node's disk."""

_POD_KEYS = "cni/"
"""The prefix of the allocation keys for pods. The other keys belong to the node itself."""


def objects(cluster: Cluster, kind: str, *options: str) -> list[dict[str, Any]]:
    """
    Lists the objects of a kind in all namespaces. `options` are passed to `kubectl get`.

    Raises:
        OSError: `kubectl` failed, for example because the API server is down.
    """
    response = cluster.control.kubectl(["get", kind, "--all-namespaces", "--output=json", *options])
    if response.returncode != 0:
        raise OSError(response.stderr.strip())
    items = json.loads(response.stdout)["items"]
    assert isinstance(items, list)
    return items


def is_true(item: dict[str, Any], condition: str) -> bool:
    """Returns whether one of an object's status conditions, such as `Ready`, is true."""
    conditions = item["status"].get("conditions") or ()
    return any(entry["type"] == condition and entry["status"] == "True" for entry in conditions)


def pods(cluster: Cluster) -> list[Pod]:
    """Returns all pods that have their own IP, even terminating ones. Raises `OSError` if `kubectl` fails."""
    return [
        Pod(
            f"{item['metadata']['namespace']}/{item['metadata']['name']}",
            item["metadata"]["uid"],
            item["spec"]["nodeName"],
            item["status"]["podIP"],
            is_true(item, "Ready") and "deletionTimestamp" not in item["metadata"],
            tuple(entry["ip"] for entry in item["status"].get("podIPs", ())[1:]),
        )
        for item in objects(cluster, "pods")
        if item["status"].get("podIP") and not item["spec"].get("hostNetwork")
    ]


def address_of(cluster: Cluster, name: str) -> str:
    """
    Returns the IP address of a pod in the `default` namespace, or an empty string if it has none.

    Raises:
        OSError: `kubectl` failed.
    """
    return next((pod.address for pod in pods(cluster) if pod.name == f"default/{name}"), "")


def views(cluster: Cluster, addresses: Collection[str]) -> dict[str, NodeView]:
    """
    Returns the allocations, ring and routes of each running node, keyed by node name.

    Args:
        cluster: The cluster to inspect.
        addresses: The pod addresses whose routes are looked up.

    Raises:
        OSError: a daemon did not respond.
    """
    nodes = [node for node in cluster.nodes if node.is_up]
    with ThreadPoolExecutor() as pool:
        return {view.node: view for view in pool.map(lambda node: _view(node, sorted(addresses)), nodes)}


def unreachable_pools(cluster: Cluster) -> list[str]:
    """Reports the pools in which some addresses have an unreachable owner. Raises `OSError` like `ask`."""
    return [
        f"{node.name} reports that {pool['unreachable']} addresses of the pool {pool['name']} are unreachable"
        for node in cluster.nodes
        if node.is_up
        for pool in ask(node, "/v1/pools")
        if pool["unreachable"]
    ]


def network_namespace(node: Node, pod: Pod) -> Path:
    """
    Returns the path of a pod's network namespace, which is found through one of its processes.

    Raises:
        OSError: the pod has no running process.
    """
    for pid in cgroups.processes(node.group, f"pod{pod.uid}"):
        return Path(f"/proc/{pid}/ns/net")
    raise OSError(f"{pod.name} has no process on {node.name}")


def ask(node: Node, path: str, method: str = "GET", body: Mapping[str, Any] | None = None) -> Any:
    """
    Sends an HTTP request to a node's daemon, and returns the decoded response.

    Raises:
        OSError: the daemon did not respond, or rejected the request.
    """
    try:
        return http_request(node.root / DAEMON_SOCKET, method, path, body)
    except HttpError as error:
        raise OSError(f"the daemon of {node.name}: {error}") from None


def pod_allocations(node: Node) -> dict[str, str]:
    """Maps each pod address that a node's daemon has allocated to its key. Raises `OSError` like `ask`."""
    return {
        address["address"]: item["key"]
        for item in ask(node, "/v1/allocations")
        for address in item["addresses"]
        if item["key"].startswith(_POD_KEYS)
    }


def _view(node: Node, addresses: Sequence[str]) -> NodeView:
    lent = [Run(parse_range(run["range"])[1], run["holder"]) for run in ask(node, "/v1/conflicts")["lent"]]
    runs = [Run(parse_range(run["range"])[1], run["owner"]) for run in ask(node, "/v1/ring")]
    return NodeView(
        node=node.name,
        address=str(node.address),
        allocated=pod_allocations(node),
        runs=runs,
        lent=lent,
        next_hops=_next_hops(node, addresses),
    )


def _next_hops(node: Node, addresses: Sequence[str]) -> dict[str, str]:
    """Returns the node's next hop for each address, omitting the addresses that have no usable route."""
    hops = {}
    if addresses:
        text = "".join(f"route get {address}\n" for address in addresses)
        response = node.run([program("ip"), "-force", "-oneline", "-batch", "-"], text=text)
        for line in response.stdout.splitlines():
            words = line.split()
            if words[0] in {"unreachable", "blackhole", "prohibit"}:
                continue
            device = words[words.index("dev") + 1]
            gateway = words[words.index("via") + 1] if "via" in words else None
            # Without a gateway, a route through the uplink is wrong, and any other device leads to a local
            # pod.
            hops[words[0]] = gateway or (device if device == UPLINK else SELF)
    return hops
