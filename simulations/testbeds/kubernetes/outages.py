"""
Faults in which a node is off and keeps its Node object, while the cluster must go on with its work.

Each leaves the cluster with the nodes that it had.  They need three nodes: fewer have no majority to spare.
"""

from __future__ import annotations

import shutil
import time
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from random import Random
from typing import Any, TypeVar

from simulations.testbeds.kubernetes import workload
from simulations.testbeds.kubernetes.cluster import Cluster
from simulations.testbeds.kubernetes.looking import allocated, ask, is_true, objects, pods
from simulations.testbeds.kubernetes.node import Node
from weaveipam.controller.nodes.advice import OFF
from weaveipam.controller.nodes.removal import GRACE_S

T = TypeVar("T")
Say = Callable[[str], None]

NODES_MIN = 3
PATIENCE_S = 3 * GRACE_S
"""Seconds for anything: another controller may have to lead, and then wait for its grace time."""
NAMES = 40
"""New cluster-wide keys: so many that each member would own the name of one."""

_POOL = "outage"
_SELECTOR = f"--field-selector=metadata.name={_POOL}"
_RANGES = ("10.200.0.0/24", "10.200.1.0/24")


class OutageError(Exception):
    """The cluster did not do its work while a node was off."""


def change_pools(cluster: Cluster, chance: Random, say: Say) -> None:
    """Pools are created and widened, and the node learns of it when it is back."""
    away, other = chance.sample(cluster.nodes, 2)
    with _off(cluster, away, say):
        began = time.monotonic()
        ask(other, "/v1/pools?wait=10", "POST", {"name": _POOL, "ranges": _RANGES[:1], "manual": True})
        say(f"a pool is created in {time.monotonic() - began:.1f} s")
        _until("the pool has its object", lambda: objects(cluster, "weavepools", _SELECTOR), say)
        _apply_pool(cluster, _RANGES, say)
    _until(f"{away.name} knows the wider pool", lambda: _RANGES[1] in str(ask(away, "/v1/pools")), say)
    _delete_pool(cluster, away, say)


def replace_electors(cluster: Cluster, chance: Random, say: Say) -> None:
    """An elector that is off is replaced. So a new node becomes Ready after another elector was deleted."""
    electors = _electors(cluster.nodes[0])
    away, deleted = chance.sample([node for node in cluster.nodes if node.name in electors], 2)
    with _spare_node(cluster, say) as spare, _off(cluster, away, say):
        _until(f"{away.name} is no elector", lambda: away.name not in _electors(spare), say)
        _delete(cluster, deleted, say)
        cluster.replace(deleted)
        _wait_ready(cluster, deleted, say)


def delete_another(cluster: Cluster, chance: Random, say: Say) -> None:
    """A drained node takes no free addresses with it, and no decision waits behind its removal."""
    away, deleted = chance.sample(cluster.nodes, 2)
    with _spare_node(cluster, say) as spare, _off(cluster, away, say):
        _until(f"{away.name} is no elector", lambda: away.name not in _electors(spare), say)
        _drain(cluster, deleted, say)
        _delete(cluster, deleted, say)
        _until("the removal has begun", lambda: ask(spare, "/v1/decisions")["fenced"], say)
        _until("an event says what it waits for", lambda: _is_told(cluster, "RemovalWaits", away.name), say)
        _apply_pool(cluster, _RANGES, say)
        cluster.replace(deleted)
        _wait_ready(cluster, deleted, say)
    other = next(node for node in cluster.nodes if node.name != away.name)
    _until("the removal is complete", lambda: not ask(other, "/v1/decisions")["fenced"], say)
    _delete_pool(cluster, other, say)


def new_names(cluster: Cluster, chance: Random, say: Say) -> None:
    """New cluster-wide keys and sticky pods are served while the node with most unused names is off."""
    first, keys = chance.choice(cluster.nodes), [f"outage-{chance.getrandbits(32)}" for _ in range(NAMES + 1)]
    ask(first, "/v1/allocations", "POST", {"key": keys[0], "cluster_key": True})
    ask(first, f"/v1/allocations/{keys[0]}", "DELETE")
    sizes = _owned(first, family=6)
    away = max(cluster.nodes, key=lambda node: sizes[node.name])
    other = chance.choice([node for node in cluster.nodes if node.name != away.name])
    with _off(cluster, away, say):
        for key in keys[1:]:
            ask(other, "/v1/allocations?wait=10", "POST", {"key": key, "cluster_key": True})
            ask(other, f"/v1/allocations/{key}", "DELETE")
        say(f"{NAMES} new cluster-wide keys are served")
        with _sticky_pod(cluster, chance) as start:
            start(other, say)


def move_sticky_pod(cluster: Cluster, chance: Random, say: Say) -> None:
    """A sticky pod has its address on another node after its node was removed."""
    away, other = chance.sample(cluster.nodes, 2)
    with _sticky_pod(cluster, chance) as start:
        before = start(away, say)
        with _off(cluster, away, say):
            _kubectl(cluster, "taint", "node", away.name, f"{OFF}=nodeshutdown:NoExecute")
            _until(f"{away.name} is removed", lambda: not _owned(other)[away.name], say)
            after = start(other, say)
            _kubectl(cluster, "taint", "node", away.name, f"{OFF}-")
        # Its disk still has the allocation, until its kubelet finds that the pod is gone.
        _until(f"{away.name} has released {before}", lambda: before not in allocated(away), say)
    if before != after:
        raise OutageError(f"the sticky pod had {before} on {away.name}, and has {after} on {other.name}")


def empty_disk(cluster: Cluster, chance: Random, say: Say) -> None:
    """A node comes back with an empty disk under its Node object, and its earlier identity is removed."""
    node, other = chance.sample(cluster.nodes, 2)
    earlier = ask(node, "/v1/status")["incarnation"]
    _until("the controller knows the node", lambda: earlier in _bindings(cluster), say)
    say(f"start {node.name} again with an empty disk, and keep its Node")
    node.halt()
    cluster.replace(node)

    def is_removed() -> bool:
        return all(run["owner_incarnation"] != earlier for run in ask(other, "/v1/ring"))

    _until(f"the earlier identity of {node.name} is removed", is_removed, say)


OUTAGES: Mapping[str, Callable[[Cluster, Random, Say], None]] = {
    "away-delete": delete_another,
    "away-electors": replace_electors,
    "away-names": new_names,
    "away-pools": change_pools,
    "away-sticky": move_sticky_pod,
    "empty-disk": empty_disk,
}
"""By the names that `--faults` takes. They raise `OutageError`, or `OSError` if a daemon refuses."""


@contextmanager
def _off(cluster: Cluster, node: Node, say: Say) -> Iterator[None]:
    """A node has no power meanwhile. After a failure it stays off, so that you can look at the cluster."""
    _until("the controller knows all nodes", lambda: _are_bound(cluster), say)
    say(f"power {node.name} off, and keep its Node")
    node.halt()
    yield
    say(f"power {node.name} on")
    cluster.resume(node)
    _until(f"the daemon of {node.name} is ready", lambda: ask(node, "/v1/status")["ready"], say)


@contextmanager
def _spare_node(cluster: Cluster, say: Say) -> Iterator[Node]:
    """One more node, which can become an elector. Afterwards it goes as with an autoscaler."""
    node = cluster.add()
    _wait_ready(cluster, node, say)
    yield node
    _drain(cluster, node, say)
    _until(f"{node.name} is no elector", lambda: node.name not in _electors(cluster.nodes[0]), say)
    _delete(cluster, node, say)
    shutil.rmtree(node.directory)
    _until(f"{node.name} is removed", lambda: f"{node.name}#" not in _bindings(cluster), say)


@contextmanager
def _sticky_pod(cluster: Cluster, chance: Random) -> Iterator[Callable[[Node, Say], str]]:
    """A function that starts a pod of one name on a node, and returns its address."""
    name = f"sticky-{chance.getrandbits(32)}"

    def delete() -> None:
        _kubectl(cluster, "delete", "pod", name, "--ignore-not-found", "--force")

    def start(node: Node, say: Say) -> str:
        def address() -> str:
            return next((pod.address for pod in pods(cluster) if pod.name == f"default/{name}"), "")

        delete()
        workload.apply(cluster, [workload.sticky_pod(name, node.name)])
        return _until(f"a sticky pod runs on {node.name}", address, say)

    yield start
    delete()


def _apply_pool(cluster: Cluster, ranges: tuple[str, ...], say: Say) -> None:
    pool = {"apiVersion": "weaveipam.io/v1", "kind": "WeavePool", "metadata": {"name": _POOL}}
    workload.apply(cluster, [{**pool, "spec": {"ranges": ranges, "manual": True}}])

    def is_in_force() -> bool:
        (found,) = objects(cluster, "weavepools", _SELECTOR)
        ready = (found.get("status") or {}).get("conditions") or [{}]
        return (ready[0].get("reason"), ready[0].get("observedGeneration")) == (
            "Ready",
            found["metadata"]["generation"],
        )

    _until(f"a WeavePool with {len(ranges)} ranges is in force", is_in_force, say)


def _delete_pool(cluster: Cluster, node: Node, say: Say) -> None:
    ask(node, f"/v1/pools/{_POOL}?wait=10", "DELETE")
    _until("the pool is deleted", lambda: not objects(cluster, "weavepools", _SELECTOR), say)


def _drain(cluster: Cluster, node: Node, say: Say) -> None:
    """Drains a node, and waits until it owns only what is allocated there."""
    _kubectl(cluster, "drain", node.name, "--ignore-daemonsets", f"--timeout={PATIENCE_S:.0f}s")

    def has_none_to_spare() -> bool:
        return all(pool["owned"] == pool["used"] for pool in ask(node, "/v1/pools"))

    _until(f"{node.name} is drained, and has given its free addresses away", has_none_to_spare, say)


def _delete(cluster: Cluster, node: Node, say: Say) -> None:
    say(f"power {node.name} off for good, and delete its Node")
    node.halt()
    _kubectl(cluster, "delete", "node", node.name)


def _wait_ready(cluster: Cluster, node: Node, say: Say) -> None:
    def is_ready() -> bool:
        found = objects(cluster, "nodes", f"--field-selector=metadata.name={node.name}")
        return any(is_true(item, "Ready") for item in found) and bool(ask(node, "/v1/status")["ready"])

    _until(f"the new node {node.name} is Ready", is_ready, say)


def _electors(node: Node) -> set[str]:
    return {elector["name"] for elector in ask(node, "/v1/decisions")["electors"]}


def _owned(node: Node, family: int = 4) -> Counter[str]:
    """How many addresses of a family each daemon owns, as one node sees it."""
    sizes: Counter[str] = Counter()
    for run in ask(node, "/v1/ring"):
        sizes[run["owner"]] += int(run["size"]) if run["family"] == family else 0
    return sizes


def _bindings(cluster: Cluster) -> str:
    found = objects(cluster, "configmaps", "--field-selector=metadata.name=weaveipam-nodes")
    return str((found[0].get("data") or {}).get("bindings", ""))


def _are_bound(cluster: Cluster) -> bool:
    """The controller removes only daemons that it has seen on their nodes."""
    bindings = _bindings(cluster)
    return all(ask(node, "/v1/status")["incarnation"] in bindings for node in cluster.nodes)


def _is_told(cluster: Cluster, reason: str, name: str) -> bool:
    events: list[dict[str, Any]] = objects(cluster, "events", f"--field-selector=reason={reason}")
    return any(f"kubectl taint node {name} {OFF}" in event["message"] for event in events)


def _kubectl(cluster: Cluster, *arguments: str) -> None:
    answer = cluster.control.kubectl(arguments)
    if answer.returncode != 0:
        raise OutageError(f"kubectl {' '.join(arguments)}: {answer.stderr.strip()}")


def _until(what: str, holds: Callable[[], T], say: Say) -> T:
    """Waits for a true result, and returns it. `what` is the sentence for that state."""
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
    raise OutageError(f"not true after {PATIENCE_S:.0f} s: {what}{why}")
