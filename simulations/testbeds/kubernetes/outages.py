"""
Faults in which the cluster must keep working while a node is down, but its Node object still exists.

Each fault leaves the cluster with its original nodes. The faults require at least three nodes, because a
smaller cluster has no quorum of electors (voting members) while one is down.

A *name* identifies a cluster-wide key or a sticky pod. Each name corresponds to a special IPv6 address, and
the daemon that owns this address serves the name.
"""

from __future__ import annotations

import shutil
import time
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from random import Random
from typing import Any

from simulations.testbeds.kubernetes import workload
from simulations.testbeds.kubernetes.cluster import Cluster
from simulations.testbeds.kubernetes.node import Node
from simulations.testbeds.kubernetes.observe import address_of, ask, objects, pod_allocations
from simulations.testbeds.kubernetes.steps import (
    WAIT_TIMEOUT_S,
    FaultError,
    Say,
    apply_pool,
    are_bound,
    bindings_of,
    delete_pool,
    electors_of,
    kubectl,
    pool_object,
    until,
    wait_ready,
)
from weaveipam.kube.node import OUT_OF_SERVICE

NODES_MIN = 3
NAMES = 40
"""The number of new cluster-wide keys to request, enough for every member to own the name of at least one."""

_POOL = "outage"
_RANGES = ("10.200.0.0/24", "10.200.1.0/24")


def change_pools(cluster: Cluster, rng: Random, say: Say) -> None:
    """Creates and widens a pool while a node is down. The node must learn of the pool when it returns."""
    down, other = rng.sample(cluster.nodes, 2)
    with _powered_off(cluster, down, say):
        began = time.monotonic()
        ask(other, "/v1/pools?wait=10", "POST", {"name": _POOL, "ranges": _RANGES[:1], "manual": True})
        say(f"a pool is created in {time.monotonic() - began:.1f} s")
        until("the pool has its object", lambda: pool_object(cluster, _POOL), say)
        apply_pool(cluster, _POOL, _RANGES, say)
    until(f"{down.name} knows the wider pool", lambda: _RANGES[1] in str(ask(down, "/v1/pools")), say)
    delete_pool(cluster, _POOL, down, say)


def replace_electors(cluster: Cluster, rng: Random, say: Say) -> None:
    """
    Checks that an elector that is down gets replaced, so that the cluster can lose a second one.

    The second elector is then deleted, and a new node in its place must become Ready.
    """
    electors = electors_of(cluster.nodes[0])
    down, deleted = rng.sample([node for node in cluster.nodes if node.name in electors], 2)
    with _spare_node(cluster, say) as spare, _powered_off(cluster, down, say):
        until(f"{down.name} is not an elector", lambda: down.name not in electors_of(spare), say)
        _delete(cluster, deleted, say)
        cluster.replace(deleted)
        wait_ready(cluster, deleted, say)


def delete_another(cluster: Cluster, rng: Random, say: Say) -> None:
    """
    Drains and deletes a second node while one is down.

    The drained node must first transfer its free addresses, and its pending removal must not block other
    decisions.
    """
    down, deleted = rng.sample(cluster.nodes, 2)
    with _spare_node(cluster, say) as spare, _powered_off(cluster, down, say):
        until(f"{down.name} is not an elector", lambda: down.name not in electors_of(spare), say)
        _drain(cluster, deleted, say)
        _delete(cluster, deleted, say)
        until("the removal has begun", lambda: ask(spare, "/v1/decisions")["fenced"], say)
        until(
            "an event reports what the removal is waiting for",
            lambda: _event_advises_taint(cluster, "RemovalWaits", down.name),
            say,
        )
        apply_pool(cluster, _POOL, _RANGES, say)
        cluster.replace(deleted)
        wait_ready(cluster, deleted, say)
    other = next(node for node in cluster.nodes if node.name != down.name)
    until("the removal is complete", lambda: not ask(other, "/v1/decisions")["fenced"], say)
    delete_pool(cluster, _POOL, other, say)


def new_names(cluster: Cluster, rng: Random, say: Say) -> None:
    """Requests new cluster-wide keys and a sticky pod while the owner of most unused names is down."""
    first, keys = rng.choice(cluster.nodes), [f"outage-{rng.getrandbits(32)}" for _ in range(NAMES + 1)]
    ask(first, "/v1/allocations", "POST", {"key": keys[0], "cluster_key": True})
    ask(first, f"/v1/allocations/{keys[0]}", "DELETE")
    sizes = _owned(first, family=6)
    down = max(cluster.nodes, key=lambda node: sizes[node.name])
    other = rng.choice([node for node in cluster.nodes if node.name != down.name])
    with _powered_off(cluster, down, say):
        for key in keys[1:]:
            ask(other, "/v1/allocations?wait=10", "POST", {"key": key, "cluster_key": True})
            ask(other, f"/v1/allocations/{key}", "DELETE")
        say(f"{NAMES} new cluster-wide keys are served")
        with _sticky_pod(cluster, rng) as start:
            start(other, say)


def move_sticky_pod(cluster: Cluster, rng: Random, say: Say) -> None:
    """Checks that a sticky pod keeps its address on another node after its first node has been removed."""
    down, other = rng.sample(cluster.nodes, 2)
    with _sticky_pod(cluster, rng) as start:
        before = start(down, say)
        with _powered_off(cluster, down, say):
            kubectl(cluster, "taint", "node", down.name, f"{OUT_OF_SERVICE}=nodeshutdown:NoExecute")
            until(f"{down.name} is removed", lambda: not _owned(other)[down.name], say)
            after = start(other, say)
            kubectl(cluster, "taint", "node", down.name, f"{OUT_OF_SERVICE}-")
        # The restarted node still has the allocation on disk, until its kubelet notices that the pod is gone.
        until(f"{down.name} has released {before}", lambda: before not in pod_allocations(down), say)
    if before != after:
        raise FaultError(f"the sticky pod had {before} on {down.name}, and has {after} on {other.name}")


def empty_disk(cluster: Cluster, rng: Random, say: Say) -> None:
    """Restarts a node with an empty disk but the same Node object. Its old identity must get removed."""
    node, other = rng.sample(cluster.nodes, 2)
    old_incarnation = ask(node, "/v1/status")["incarnation"]
    until("the controller knows the node", lambda: old_incarnation in bindings_of(cluster), say)
    say(f"start {node.name} again with an empty disk, and keep its Node")
    node.halt()
    cluster.replace(node)

    def is_removed() -> bool:
        return all(run["owner_incarnation"] != old_incarnation for run in ask(other, "/v1/ring"))

    until(f"the earlier identity of {node.name} is removed", is_removed, say)


OUTAGES: Mapping[str, Callable[[Cluster, Random, Say], None]] = {
    "away-delete": delete_another,
    "away-electors": replace_electors,
    "away-names": new_names,
    "away-pools": change_pools,
    "away-sticky": move_sticky_pod,
    "empty-disk": empty_disk,
}
"""
The faults by their `--faults` names. Each raises `FaultError`, or `OSError` if a daemon rejects a request.
"""


@contextmanager
def _powered_off(cluster: Cluster, node: Node, say: Say) -> Iterator[None]:
    """Powers a node off inside a `with` block. After a failure it stays off, to allow debugging."""
    until("the controller knows all nodes", lambda: are_bound(cluster), say)
    say(f"power {node.name} off, and keep its Node")
    node.halt()
    yield
    say(f"power {node.name} on")
    cluster.resume(node)
    until(f"the daemon of {node.name} is ready", lambda: ask(node, "/v1/status")["ready"], say)


@contextmanager
def _spare_node(cluster: Cluster, say: Say) -> Iterator[Node]:
    """Adds a node that can become an elector, and removes it after the block as an autoscaler would."""
    node = cluster.add()
    wait_ready(cluster, node, say)
    yield node
    _drain(cluster, node, say)
    until(f"{node.name} is not an elector", lambda: node.name not in electors_of(cluster.nodes[0]), say)
    _delete(cluster, node, say)
    shutil.rmtree(node.directory)
    until(f"{node.name} is removed", lambda: f"{node.name}#" not in bindings_of(cluster), say)


@contextmanager
def _sticky_pod(cluster: Cluster, rng: Random) -> Iterator[Callable[[Node, Say], str]]:
    """Yields a function that moves a sticky pod to a given node, and returns the pod's address."""
    name = f"sticky-{rng.getrandbits(32)}"

    def delete() -> None:
        kubectl(cluster, "delete", "pod", name, "--ignore-not-found", "--force")

    def start(node: Node, say: Say) -> str:
        delete()
        workload.apply(cluster, [workload.sticky_pod(name, node.name)])
        return until(f"a sticky pod runs on {node.name}", lambda: address_of(cluster, name), say)

    yield start
    delete()


def _drain(cluster: Cluster, node: Node, say: Say) -> None:
    """Drains a node, and waits until it has transferred all of its free addresses."""
    kubectl(cluster, "drain", node.name, "--ignore-daemonsets", f"--timeout={WAIT_TIMEOUT_S:.0f}s")

    def has_no_free_addresses() -> bool:
        return all(pool["owned"] == pool["used"] for pool in ask(node, "/v1/pools"))

    until(f"{node.name} is drained, and has transferred its free addresses", has_no_free_addresses, say)


def _delete(cluster: Cluster, node: Node, say: Say) -> None:
    say(f"power off {node.name} permanently, and delete its Node")
    node.halt()
    kubectl(cluster, "delete", "node", node.name)


def _owned(node: Node, family: int = 4) -> Counter[str]:
    """Returns how many addresses of a family each daemon owns, according to one node's ring."""
    sizes: Counter[str] = Counter()
    for run in ask(node, "/v1/ring"):
        sizes[run["owner"]] += int(run["size"]) if run["family"] == family else 0
    return sizes


def _event_advises_taint(cluster: Cluster, reason: str, name: str) -> bool:
    """Returns whether an event with the given reason advises tainting a node as out of service."""
    events: list[dict[str, Any]] = objects(cluster, "events", f"--field-selector=reason={reason}")
    return any(f"kubectl taint node {name} {OUT_OF_SERVICE}" in event["message"] for event in events)
