"""Building blocks for faults that check the cluster's behaviour: `kubectl` calls, waits and pool changes."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from typing import Any, TypeVar

from simulations.testbeds.kubernetes import workload
from simulations.testbeds.kubernetes.cluster import Cluster
from simulations.testbeds.kubernetes.node import Node
from simulations.testbeds.kubernetes.observe import ask, is_true, objects
from simulations.testbeds.waiting import WaitTimeoutError, wait_until
from weaveipam.controller.nodes.removal import GRACE_S

T = TypeVar("T")
Say = Callable[[str], None]
"""A callback that receives progress messages."""

WAIT_TIMEOUT_S = 3 * GRACE_S
"""
The timeout for every wait, in seconds.

It allows for another controller to become leader, and then to wait for its grace period.
"""


class FaultError(Exception):
    """The cluster did not behave as required during a fault."""


def kubectl(cluster: Cluster, *arguments: str) -> None:
    """Runs `kubectl`, and raises `FaultError` if it fails."""
    response = cluster.control.kubectl(arguments)
    if response.returncode != 0:
        raise FaultError(f"kubectl {' '.join(arguments)}: {response.stderr.strip()}")


def until(what: str, condition: Callable[[], T], say: Say) -> T:
    """
    Polls a function until it returns a truthy value, and returns that value.

    `what` describes the expected state for the progress message, and for the `FaultError` on timeout.
    """
    began = time.monotonic()
    try:  # an OSError means that a component is not responding yet
        result = wait_until(condition, ignoring=OSError, timeout_s=WAIT_TIMEOUT_S, pause_s=1)
    except WaitTimeoutError as error:
        why = f" ({error.last})" if error.last else ""
        raise FaultError(f"not true after {WAIT_TIMEOUT_S:.0f} s: {what}{why}") from None
    say(f"{what}, after {time.monotonic() - began:.1f} s")
    return result


def pool_object(cluster: Cluster, name: str) -> dict[str, Any]:
    """Returns the named WeavePool, or an empty dict if there is none. Raises `OSError` if `kubectl` fails."""
    return next(iter(objects(cluster, "weavepools", f"--field-selector=metadata.name={name}")), {})


def apply_pool(cluster: Cluster, name: str, ranges: Sequence[str], say: Say, *, manual: bool = True) -> None:
    """Applies a WeavePool, and waits until the controller reports that generation as Ready."""
    pool = {"apiVersion": "weaveipam.io/v1", "kind": "WeavePool", "metadata": {"name": name}}
    workload.apply(cluster, [{**pool, "spec": {"ranges": ranges, "manual": manual}}])

    def is_applied() -> bool:
        found = pool_object(cluster, name)
        ready = (found.get("status") or {}).get("conditions") or [{}]
        return (ready[0].get("reason"), ready[0].get("observedGeneration")) == (
            "Ready",
            found["metadata"]["generation"],
        )

    until(f"the WeavePool {name} with {', '.join(ranges)} is applied", is_applied, say)


def delete_pool(cluster: Cluster, name: str, node: Node, say: Say) -> None:
    """Deletes a pool through a node's daemon, and waits until its WeavePool is gone."""
    ask(node, f"/v1/pools/{name}?wait=10", "DELETE")
    until("the pool is deleted", lambda: not pool_object(cluster, name), say)


def wait_ready(cluster: Cluster, node: Node, say: Say) -> None:
    """Waits until a new node and its daemon are ready."""

    def is_ready() -> bool:
        found = objects(cluster, "nodes", f"--field-selector=metadata.name={node.name}")
        return any(is_true(item, "Ready") for item in found) and bool(ask(node, "/v1/status")["ready"])

    until(f"the new node {node.name} is Ready", is_ready, say)


def electors_of(node: Node) -> set[str]:
    """Returns the names of the electors, as one node's daemon sees them."""
    return {elector["name"] for elector in ask(node, "/v1/decisions")["electors"]}


def bindings_of(cluster: Cluster) -> str:
    """Returns the text of the ConfigMap entry in which the controller records each daemon's Node."""
    found = objects(cluster, "configmaps", "--field-selector=metadata.name=weaveipam-nodes")
    return str((found[0].get("data") or {}).get("bindings", ""))


def are_bound(cluster: Cluster) -> bool:
    """Returns whether the controller has recorded every daemon's Node, without which it cannot remove it."""
    bindings = bindings_of(cluster)
    return all(ask(node, "/v1/status")["incarnation"] in bindings for node in cluster.nodes)
