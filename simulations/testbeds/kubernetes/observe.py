"""Observe a cluster from all sides: the API server's pods, daemons' allocations, kernels' routes."""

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
"""The daemon's socket, on a node's disk."""

_POD_KEYS = "cni/"
"""Prefix of the keys of pods; other keys are those of the node itself."""


def objects(cluster: Cluster, kind: str, *options: str) -> list[dict[str, Any]]:
    """
    The API server's objects of a kind, in all namespaces.

    Raises:
        OSError: it does not answer.
    """
    response = cluster.control.kubectl(["get", kind, "--all-namespaces", "--output=json", *options])
    if response.returncode != 0:
        raise OSError(response.stderr.strip())
    items = json.loads(response.stdout)["items"]
    assert isinstance(items, list)
    return items


def is_true(item: dict[str, Any], condition: str) -> bool:
    """Whether an object has a condition, such as `Ready`."""
    conditions = item["status"].get("conditions") or ()
    return any(entry["type"] == condition and entry["status"] == "True" for entry in conditions)


def pods(cluster: Cluster) -> list[Pod]:
    """Every pod that has an address of its own, also those that are being deleted; errors as of `objects`."""
    return [
        Pod(
            f"{item['metadata']['namespace']}/{item['metadata']['name']}",
            item["metadata"]["uid"],
            item["spec"]["nodeName"],
            item["status"]["podIP"],
            is_true(item, "Ready") and "deletionTimestamp" not in item["metadata"],
        )
        for item in objects(cluster, "pods")
        if item["status"].get("podIP") and not item["spec"].get("hostNetwork")
    ]


def address_of(cluster: Cluster, name: str) -> str:
    """The address of a pod in the namespace `default`; empty if it has none. Errors as of `objects`."""
    return next((pod.address for pod in pods(cluster) if pod.name == f"default/{name}"), "")


def views(cluster: Cluster, addresses: Collection[str]) -> dict[str, NodeView]:
    """
    What each running node reports, by its name.

    Args:
        cluster: The cluster.
        addresses: Those whose routes are looked up.

    Raises:
        OSError: a daemon does not answer.
    """
    nodes = [node for node in cluster.nodes if node.is_up]
    with ThreadPoolExecutor() as pool:
        return {view.node: view for view in pool.map(lambda node: _view(node, sorted(addresses)), nodes)}


def out_of_reach(cluster: Cluster) -> list[str]:
    """Pools that partly belong to lost daemons, in sentences; errors as of `views`."""
    return [
        f"{pool['unreachable']} addresses of the pool {pool['name']} are out of reach, says {node.name}"
        for node in cluster.nodes
        if node.is_up
        for pool in ask(node, "/v1/pools")
        if pool["unreachable"]
    ]


def network_namespace(node: Node, pod: Pod) -> Path:
    """
    The network namespace of a pod, by one of its processes.

    Raises:
        OSError: the pod has no process.
    """
    for pid in cgroups.processes(node.group, f"pod{pod.uid}"):
        return Path(f"/proc/{pid}/ns/net")
    raise OSError(f"{pod.name} has no process on {node.name}")


def ask(node: Node, path: str, method: str = "GET", body: Mapping[str, Any] | None = None) -> Any:
    """
    The answer of a node's daemon.

    Raises:
        OSError: it does not answer, or refuses.
    """
    try:
        return http_request(node.directory / "disk" / DAEMON_SOCKET, method, path, body)
    except HttpError as error:
        raise OSError(f"the daemon of {node.name}: {error}") from None


def allocated(node: Node) -> dict[str, str]:
    """The key of each address that a node's daemon has allocated to a pod; errors as of `ask`."""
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
        allocated=allocated(node),
        runs=runs,
        lent=lent,
        next_hops=_next_hops(node, addresses),
    )


def _next_hops(node: Node, addresses: Sequence[str]) -> dict[str, str]:
    """Where the node's kernel sends packets for these addresses."""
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
            hops[words[0]] = gateway or (device if device == UPLINK else SELF)
    return hops
