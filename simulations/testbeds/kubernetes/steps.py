"""The steps of faults that demand something of the cluster: commands, waits, and a pool to work with."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from typing import Any, TypeVar

from simulations.testbeds.kubernetes import workload
from simulations.testbeds.kubernetes.cluster import Cluster
from simulations.testbeds.kubernetes.node import Node
from simulations.testbeds.kubernetes.observe import ask, is_true, objects
from weaveipam.controller.nodes.removal import GRACE_S

T = TypeVar("T")
Say = Callable[[str], None]

PATIENCE_S = 3 * GRACE_S
"""Seconds for anything: another controller may have to lead, and then wait for its grace time."""


class FaultError(Exception):
    """The cluster did not do its work during a fault."""


def kubectl(cluster: Cluster, *arguments: str) -> None:
    """Runs `kubectl`, and raises `FaultError` if it fails."""
    response = cluster.control.kubectl(arguments)
    if response.returncode != 0:
        raise FaultError(f"kubectl {' '.join(arguments)}: {response.stderr.strip()}")


def until(what: str, holds: Callable[[], T], say: Say) -> T:
    """The first true result, or `FaultError` if none comes. `what` is the sentence for that state."""
    began, why = time.monotonic(), ""
    while time.monotonic() < began + PATIENCE_S:
        try:
            if result := holds():
                say(f"{what}, after {time.monotonic() - began:.1f} s")
                return result
            why = ""
        except OSError as error:  # something does not answer yet
            why = f" ({error})"
        time.sleep(0.5)
    raise FaultError(f"not true after {PATIENCE_S:.0f} s: {what}{why}")


def pool_object(cluster: Cluster, name: str) -> dict[str, Any]:
    """The WeavePool of this name; empty if there is none. Errors as of `objects`."""
    return next(iter(objects(cluster, "weavepools", f"--field-selector=metadata.name={name}")), {})


def apply_pool(cluster: Cluster, name: str, ranges: Sequence[str], say: Say, *, manual: bool = True) -> None:
    """Applies a WeavePool, and waits until the controller has put it in force."""
    pool = {"apiVersion": "weaveipam.io/v1", "kind": "WeavePool", "metadata": {"name": name}}
    workload.apply(cluster, [{**pool, "spec": {"ranges": ranges, "manual": manual}}])

    def is_in_force() -> bool:
        found = pool_object(cluster, name)
        ready = (found.get("status") or {}).get("conditions") or [{}]
        return (ready[0].get("reason"), ready[0].get("observedGeneration")) == (
            "Ready",
            found["metadata"]["generation"],
        )

    until(f"the WeavePool {name} with {', '.join(ranges)} is in force", is_in_force, say)


def delete_pool(cluster: Cluster, name: str, node: Node, say: Say) -> None:
    """Deletes a pool at the daemon of a node, and waits until its WeavePool is gone."""
    ask(node, f"/v1/pools/{name}?wait=10", "DELETE")
    until("the pool is deleted", lambda: not pool_object(cluster, name), say)


def wait_ready(cluster: Cluster, node: Node, say: Say) -> None:
    """Waits until a new node and its daemon are ready."""

    def is_ready() -> bool:
        found = objects(cluster, "nodes", f"--field-selector=metadata.name={node.name}")
        return any(is_true(item, "Ready") for item in found) and bool(ask(node, "/v1/status")["ready"])

    until(f"the new node {node.name} is Ready", is_ready, say)


def electors_of(node: Node) -> set[str]:
    """The names of the electors, as one node sees them."""
    return {elector["name"] for elector in ask(node, "/v1/decisions")["electors"]}


def bindings_of(cluster: Cluster) -> str:
    """The lines in which the controller stores the Node of each daemon."""
    found = objects(cluster, "configmaps", "--field-selector=metadata.name=weaveipam-nodes")
    return str((found[0].get("data") or {}).get("bindings", ""))


def are_bound(cluster: Cluster) -> bool:
    """The controller removes only daemons that it has seen on their nodes."""
    bindings = bindings_of(cluster)
    return all(ask(node, "/v1/status")["incarnation"] in bindings for node in cluster.nodes)
