"""
Checks that the pods, allocations, address owners and kernel routes of a cluster are consistent.

Each check returns one message per problem, so an empty list means success. This module performs no I/O, and
works on the data that `observe` collects.

An address is *lent* if one node owns it, but a pod on another node is using it.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from ring.address import Range, parse_range


class Pod(NamedTuple):
    """A pod that has its own IP address, as opposed to one on the host network."""

    name: str
    """The pod's namespace and name, such as `default/web-1`."""
    uid: str
    node: str
    address: str
    is_ready: bool
    other_addresses: tuple[str, ...] = ()
    """The address of the second IP family, in a dual-stack cluster."""


class Run(NamedTuple):
    """A range of addresses with a single owner."""

    range: Range
    owner: str


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeView:
    """The addresses and routes that one node reports."""

    node: str
    address: str
    """The node's own IP address."""
    allocated: Mapping[str, str]
    """The addresses that the daemon has allocated to pods, each mapped to its allocation key."""
    runs: Sequence[Run]
    """The address ownership according to this daemon's copy of the ring."""
    lent: Sequence[Run]
    """The ranges that this daemon owns but reserves for another node's pods. Their `owner` is that node."""
    next_hops: Mapping[str, str]
    """The kernel's next hop for each pod address: another node's address, or `SELF` for a local pod."""


SELF = "this node"


def wrong_addresses(pods: Iterable[Pod], nodes: Mapping[str, NodeView]) -> list[str]:
    """Reports duplicate pod addresses, and those that the pod's node has not allocated or may not use."""
    problems = []
    holders: dict[str, Pod] = {}
    for pod in pods:
        other = holders.setdefault(pod.address, pod)
        if other != pod:
            problems.append(
                f"{pod.name} on {pod.node} and {other.name} on {other.node} both have {pod.address}"
            )
        view = nodes.get(pod.node)
        if view is None:
            continue
        if pod.address not in view.allocated:
            problems.append(f"the daemon of {pod.node} has not allocated {pod.address}, which {pod.name} has")
        owner = _owner(view.runs, pod.address)
        lender = nodes.get(owner or "")
        if owner != pod.node and (lender is None or _owner(lender.lent, pod.address) != pod.node):
            problems.append(
                f"{pod.name} on {pod.node} has {pod.address}, "
                f"which {owner or 'nobody'} owns and has not lent to {pod.node}"
            )
    return problems


def duplicate_allocations(allocated: Mapping[str, Iterable[str]]) -> list[str]:
    """
    Reports the addresses that two daemons have allocated at the same time.

    Args:
        allocated: The addresses that each daemon has allocated, keyed by node name.
    """
    holders: dict[str, str] = {}
    return [
        f"{address} is allocated on {other} and on {node}"
        for node, addresses in allocated.items()
        for address in addresses
        if (other := holders.setdefault(address, node)) != node
    ]


def leaked_addresses(pods: Iterable[Pod], nodes: Mapping[str, NodeView]) -> list[str]:
    """Reports allocated addresses that no pod on the node has. A terminating pod still has its address."""
    held = {(pod.node, address) for pod in pods for address in (pod.address, *pod.other_addresses)}
    return [
        f"{address} is allocated on {name} to {key}, and no pod there has it"
        for name, view in nodes.items()
        for address, key in view.allocated.items()
        if (name, address) not in held
    ]


def wrong_routes(pods: Iterable[Pod], nodes: Mapping[str, NodeView]) -> list[str]:
    """Reports the nodes that route a pod's packets neither to its node nor to the owner of its address."""
    node_addresses = {view.node: view.address for view in nodes.values()}
    problems = []
    for pod in pods:
        for view in nodes.values():
            hop = view.next_hops.get(pod.address, "nowhere")
            if pod.node == view.node:
                wanted = SELF
            else:
                next_node = _expected_next_node(pod, view, nodes)
                wanted = node_addresses.get(next_node, next_node)
            if hop != wanted:
                problems.append(
                    f"{view.node} sends packets for {pod.name} ({pod.address}) to {hop}, not to {wanted}"
                )
    return problems


def _expected_next_node(pod: Pod, view: NodeView, nodes: Mapping[str, NodeView]) -> str:
    """
    Returns the name of the node to which `view`'s node should send a pod's packets.

    Packets for a lent address go through its owner, because only the owner knows which node uses it.
    """
    owner = _owner(view.runs, pod.address)
    lender = nodes.get(owner or "")
    if lender is None or lender is view or _owner(lender.lent, pod.address) != pod.node:
        return pod.node
    return lender.node


def _owner(runs: Sequence[Run], address: str) -> str | None:
    wanted = parse_range(address)[1].start
    return next((run.owner for run in runs if wanted in run.range), None)
