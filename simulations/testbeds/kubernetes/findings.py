"""
Checks of a pod network as pure data: pods, allocations, owners and kernel routes.

Each function returns a sentence for each problem; none if all is well.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from ring.address import Range, parse_range


class Pod(NamedTuple):
    """A pod that has an address of its own."""

    name: str
    """With its namespace: `default/web-1`."""
    uid: str
    node: str
    address: str
    is_ready: bool


class Run(NamedTuple):
    """Addresses with one owner."""

    range: Range
    owner: str


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeView:
    """The addresses and routes that one node reports."""

    node: str
    address: str
    """Its own, on the cluster's network."""
    allocated: Mapping[str, str]
    """The key of each address that the daemon has allocated to a pod."""
    runs: Sequence[Run]
    """The owners of addresses, as the daemon knows them."""
    lent: Sequence[Run]
    """Addresses that the daemon owns and reserves for another node's pods; the owner here is that node."""
    next_hops: Mapping[str, str]
    """Where the kernel sends packets to each pod: a node's address, or `SELF` for pods of the node."""


SELF = "this node"


def wrong_addresses(pods: Iterable[Pod], nodes: Mapping[str, NodeView]) -> list[str]:
    """Addresses that two pods have, that a pod's daemon has not allocated, or that its node does not own."""
    wrong = []
    holders: dict[str, Pod] = {}
    for pod in pods:
        other = holders.setdefault(pod.address, pod)
        if other != pod:
            wrong.append(f"{pod.name} on {pod.node} and {other.name} on {other.node} both have {pod.address}")
        view = nodes.get(pod.node)
        if view is None:
            continue
        if pod.address not in view.allocated:
            wrong.append(f"the daemon of {pod.node} has not allocated {pod.address}, which {pod.name} has")
        owner = _owner(view.runs, pod.address)
        lender = nodes.get(owner or "")
        if owner != pod.node and (lender is None or _owner(lender.lent, pod.address) != pod.node):
            wrong.append(
                f"{pod.name} on {pod.node} has {pod.address}, "
                f"which {owner or 'nobody'} owns and has not lent to {pod.node}"
            )
    return wrong


def given_twice(allocated: Mapping[str, Iterable[str]]) -> list[str]:
    """
    Addresses that two daemons have allocated at once.

    Args:
        allocated: The addresses that each daemon has allocated, by the name of its node.
    """
    holders: dict[str, str] = {}
    return [
        f"{address} is allocated on {other} and on {node}"
        for node, addresses in allocated.items()
        for address in addresses
        if (other := holders.setdefault(address, node)) != node
    ]


def without_pod(pods: Iterable[Pod], nodes: Mapping[str, NodeView]) -> list[str]:
    """Allocated addresses that no pod of the node has; a pod that is being deleted still has its address."""
    held = {(pod.node, pod.address) for pod in pods}
    return [
        f"{address} is allocated on {name} to {key}, and no pod there has it"
        for name, view in nodes.items()
        for address, key in view.allocated.items()
        if (name, address) not in held
    ]


def wrong_routes(pods: Iterable[Pod], nodes: Mapping[str, NodeView]) -> list[str]:
    """Nodes whose kernel sends packets for a pod neither to its node nor to the owner of its address."""
    places = {view.node: view.address for view in nodes.values()}
    return [
        f"{view.node} sends packets for {pod.name} ({pod.address}) to {hop}, not to {wanted}"
        for pod in pods
        for view in nodes.values()
        if (hop := view.next_hops.get(pod.address, "nowhere"))
        != (wanted := SELF if pod.node == view.node else places.get(node := _next(pod, view, nodes), node))
    ]


def _next(pod: Pod, view: NodeView, nodes: Mapping[str, NodeView]) -> str:
    """Where a node sends a pod's packets: only the owner of an address knows which node uses it."""
    owner = _owner(view.runs, pod.address)
    lender = nodes.get(owner or "")
    if lender is None or lender is view or _owner(lender.lent, pod.address) != pod.node:
        return pod.node
    return lender.node


def _owner(runs: Sequence[Run], address: str) -> str | None:
    wanted = parse_range(address)[1].start
    return next((run.owner for run in runs if wanted in run.range), None)
