"""
Determines why some nodes have no responding daemon, so that the advice fits each Node and its pod.

Three groups of nodes are checked: members that are unreachable, *newcomers*, whose daemon should have joined
the cluster but has not, and nodes that need a daemon although the DaemonSet excludes them.
"""

from __future__ import annotations

import asyncio
import shlex
from collections.abc import Collection, Iterator, Mapping, Sequence
from enum import Enum, auto
from functools import partial
from typing import NamedTuple

from weaveipam.client.cluster_problems import ClusterProblem
from weaveipam.core.protocol.findings import NO_ANSWER
from weaveipam.core.protocol.requests.status import MemberView
from weaveipam.core.protocol.values import MemberState
from weaveipam.core.protocol.wording import REMOVAL_RISK, listed, unreachable_causes
from weaveipam.daemon.kubernetes.check.object_helpers import age_s, get_or_none, is_pod_network
from weaveipam.daemon.kubernetes.check.pods import REPLACEMENT_S, Phase, PodState, advice, read_pods
from weaveipam.kube.client import NODES, Client, Object
from weaveipam.kube.discovery import DAEMON_SET, Discovery
from weaveipam.kube.node import OUT_OF_SERVICE, taints_of
from weaveipam.kube.objects import condition_of

DAEMON_MISSING = "daemon-missing"
INSPECTED_MAX = 20
"""
The most unreachable members, and the most newcomers, that one scan inspects.

Inspecting a node takes two API requests, one for its Node and one for its daemon's pod.
"""
NO_POD_S = 10.0
"""Seconds that the DaemonSet may take to create a pod after the previous one is gone."""
NEW_NODE_S = 60.0
"""Seconds for which a new Node may have neither a daemon pod nor a pod network."""
_EFFECT = "weaveipam cannot assign addresses there."
_PORT = "6783 or your ports.gossip"


class Host(Enum):
    """The state of a host according to Kubernetes."""

    UNKNOWN = auto()
    """The Node has not been read."""
    NO_NODE = auto()
    OUT_OF_SERVICE = auto()
    SILENT = auto()
    """The kubelet has stopped reporting its status."""
    RUNNING = auto()


class NodeState(NamedTuple):
    """The state of a node's host and of its daemon pod. `pod` is meaningful only if the host is running."""

    host: Host = Host.UNKNOWN
    pod: PodState = PodState(Phase.MISSING)
    is_ready: bool = False
    """Whether the Node is Ready, which implies that the runtime has a network configuration."""


class Newcomers(NamedTuple):
    """The running nodes whose daemons should have become members by now, but have not."""

    states: Mapping[str, NodeState] = {}
    """The state of each newcomer, by node name."""
    without_pod: int = 0
    """The number of additional nodes for which the DaemonSet has no pod."""


async def read_nodes(client: Client, names: Sequence[str]) -> dict[str, NodeState]:
    """Returns the states of the first `INSPECTED_MAX` nodes, by name. API client errors propagate."""
    inspected = names[:INSPECTED_MAX]
    return dict(
        zip(inspected, await asyncio.gather(*(_read_node(client, name) for name in inspected)), strict=True)
    )


async def read_restarting(
    client: Client, members: Sequence[MemberView], suspects: Collection[str]
) -> set[str]:
    """
    Returns the members whose pod is being replaced on a running Node. API client errors propagate.

    Only members whose state is newer than `REPLACEMENT_S` are inspected, and live members among `suspects`.
    So a member that stays down is reported after that time, even if its pod is replaced again and again.
    """
    down_s: dict[str, float] = {}
    alive = []
    for member in members:
        name, is_recent = member.peer.name, member.seconds_in_state < REPLACEMENT_S
        if member.state is not MemberState.ALIVE and is_recent:
            down_s[name] = member.seconds_in_state
        elif member.state is MemberState.ALIVE and (is_recent or name in suspects):
            alive.append(name)
    states = await read_nodes(client, [*down_s, *sorted(alive, key=lambda name: name not in suspects)])
    return {
        name
        for name, (host, pod, _) in states.items()
        if host is Host.RUNNING
        if pod.is_in_replacement or (pod.phase is Phase.MISSING and down_s.get(name, NO_POD_S) < NO_POD_S)
    }


async def read_newcomers(client: Client, daemons: Object | None, members: Collection[str]) -> Newcomers:
    """
    Returns the nodes whose daemons are not among `members`. API client errors propagate.

    The daemons are listed only if the DaemonSet has pods that are not ready.
    """
    status = (daemons or {}).get("status") or {}
    desired_count = status.get("desiredNumberScheduled", 0)
    if status.get("numberReady", 0) >= desired_count:
        return Newcomers()
    names = await Discovery(client).list_nodes()
    states = await read_nodes(client, sorted(names.difference(members)))
    overdue_states = {
        name: state
        for name, state in states.items()
        if state.host is Host.RUNNING and state.pod.phase is not Phase.STARTING
    }
    # During an upgrade, a member briefly has no pod. It still counts here, so that it is not reported as
    # missing.
    scheduled_count = max(status.get("currentNumberScheduled", 0), len(names.union(members)))
    return Newcomers(overdue_states, max(0, desired_count - scheduled_count))


async def excluded_findings(
    client: Client, daemons: Object | None, members: Collection[str], new_s: float = NEW_NODE_S
) -> list[ClusterProblem]:
    """
    Returns a finding if the DaemonSet excludes Nodes that have no pod network. API client errors propagate.

    The Nodes are listed only if there are more of them than the DaemonSet selects.
    """
    namespace = client.access.namespace
    status = (daemons or {}).get("status") or {}
    if not is_pod_network(daemons) or await client.count(NODES) <= status.get("desiredNumberScheduled", 0):
        return []
    listing = await client.listing(
        NODES, labels="kubernetes.io/os=linux", keep=partial(_if_without_network, new_s)
    )
    states = await read_nodes(client, sorted({it["name"] for it in listing.items if it}.difference(members)))
    names = tuple(name for name, state in states.items() if state == NodeState(Host.RUNNING))
    if not names:
        return []
    cure = (
        (
            f"Compare the taints and labels in `kubectl describe node {names[0]}` with the tolerations and "
            f"the node selector in `kubectl -n {namespace} describe daemonset/{DAEMON_SET}`."
        ),
    )
    cause = f"No pod can get a network on {listed(names)}, because the DaemonSet has no pod there."
    return [ClusterProblem(DAEMON_MISSING, cause, steps=cure, nodes=names)]


def _if_without_network(new_s: float, node: Object) -> Object:
    is_missing = "NetworkReady=false" in condition_of(node, "Ready").get("message", "")
    return {"name": node["metadata"]["name"]} if is_missing and age_s(node) >= new_s else {}


async def get_node(client: Client, name: str) -> Object | None:
    """Returns a member's Node, or None if it has none. API client errors propagate."""
    # A host outside Kubernetes can have a name that is not valid in a URL path.
    is_valid_name = name.replace("-", "").replace(".", "").isalnum()
    return await get_or_none(client, NODES, name) if is_valid_name else None


async def read_host(client: Client, name: str) -> NodeState:
    """Returns the state of a node, without that of its daemon pod. API client errors propagate."""
    node = await get_node(client, name)
    if node is None:
        return NodeState(Host.NO_NODE)
    if (ready := condition_of(node, "Ready").get("status")) in {"True", "False"}:
        return NodeState(Host.RUNNING, is_ready=ready == "True")
    return NodeState(Host.OUT_OF_SERVICE if OUT_OF_SERVICE in taints_of(node) else Host.SILENT)


async def _read_node(client: Client, name: str) -> NodeState:
    state = await read_host(client, name)
    if state.host is not Host.RUNNING:
        return state
    return state._replace(pod=(await read_pods(client, DAEMON_SET, name))[0])


def findings(
    unreachable: Sequence[str],
    states: Mapping[str, NodeState],
    newcomers: Newcomers,
    namespace: str,
    *,
    has_controller: bool,
    blocked_pools: Sequence[str] = (),
) -> Iterator[ClusterProblem]:
    """
    Yields one finding for each group of nodes in the same state, starting with the largest group.

    Args:
        unreachable: The names of the unreachable members.
        states: The states of those unreachable members that were inspected, by name.
        newcomers: The nodes whose daemons are not members.
        namespace: The namespace of the DaemonSet.
        has_controller: Whether a controller is running, and so removes the daemons of deleted Nodes.
        blocked_pools: The pools that have unreachable addresses.
    """
    all_states = {**newcomers.states, **(states or dict.fromkeys(unreachable, NodeState()))}
    by_state: dict[object, list[str]] = {}
    for name, (host, pod, _) in sorted(all_states.items()):
        has_joined = pod.phase is Phase.RUNNING and name in unreachable
        by_state.setdefault((host, pod.phase, pod.image, has_joined), []).append(name)
    uninspected = [name for name in unreachable if name not in all_states]
    for names in sorted(by_state.values(), key=len, reverse=True):
        state, is_member = all_states[names[0]], any(name in unreachable for name in names)
        pools: tuple[str, ...] = ()
        if state.host is Host.RUNNING:
            cure, cause = _diagnose_pods(state.pod, names, namespace, is_member=is_member)
        else:
            cure, cause = _diagnose_hosts(state.host, names, has_controller=has_controller)
            pools = tuple(blocked_pools)
            cause += _describe_blocked(pools)
        more: list[str] = []
        if is_member:  # the first finding about members also covers those that were not inspected
            more, uninspected = uninspected, []
        if more:
            cause += f" {len(more)} more members are not responding, and were not inspected."
        kind = NO_ANSWER if is_member else DAEMON_MISSING
        yield ClusterProblem(kind, cause, steps=cure, nodes=(*names, *more), pools=pools)
    if newcomers.without_pod:
        cure, _ = advice(PodState(Phase.MISSING), f"daemonset/{DAEMON_SET}", namespace)
        cause = f"The DaemonSet has no pod for {newcomers.without_pod} of its nodes. {_EFFECT}"
        yield ClusterProblem(DAEMON_MISSING, cause, steps=cure)


def _describe_blocked(pools: Sequence[str]) -> str:
    """Returns a sentence about the pools with unreachable addresses, with a leading space, or ""."""
    if not pools:
        return ""
    return (
        f" Meanwhile, no node can use some addresses of {'pools' if pools[1:] else 'pool'} {listed(pools)}."
    )


def _diagnose_pods(
    pod: PodState, nodes: Sequence[str], namespace: str, *, is_member: bool
) -> tuple[tuple[str, ...], str]:
    """
    Returns the remedy and the cause for hosts that are running.

    The workloads on these hosts are running too, so the remedy must never be to remove their daemons.
    """
    kubectl, names = f"kubectl -n {namespace}", listed(nodes)
    option = "" if namespace == "kube-system" else f" -n {namespace}"
    plugin = f"kubectl weaveipam{option} --node {nodes[0]}"
    if pod.phase is not Phase.RUNNING:
        cure, state = advice(pod, f"daemonset/{DAEMON_SET}", namespace)
        return cure, f"No daemon runs on {names}: its pod {state}. {_EFFECT}"
    if not is_member:
        cure = (f"See what it waits for: `{plugin} status`.",)
        return cure, f"The daemon on {names} is running, but is not a member. {_EFFECT}"
    cure = (
        f"Run `{plugin} check`.",
        (
            f"If that shows no cause, see `{kubectl} logs {pod.name} -c weaveipam`, and look for "
            f"{unreachable_causes(_PORT)}."
        ),
    )
    caveat = "Kubernetes needs a minute to notice that a host is down."
    return (
        cure,
        f"There is no response from {names}, although Kubernetes reports its daemon as running. {caveat}",
    )


def _diagnose_hosts(host: Host, names: Sequence[str], *, has_controller: bool) -> tuple[tuple[str, ...], str]:
    """Returns the remedy and the cause for hosts that may be down."""
    arguments, is_one = shlex.join(names), len(names) == 1
    hosts, nodes_are = ("the host", "its Node is") if is_one else ("the hosts", "their Nodes are")
    remove = f"`weaveipam peer remove {arguments}`"
    first_steps = (
        f"First check the console of {hosts}.",
        f"If a host is running, repair its daemon or its network: look for {unreachable_causes(_PORT)}.",
        f"{REMOVAL_RISK}.",
    )
    if_down = f"Only if {hosts} {'is' if is_one else 'are'} permanently down"
    if host in {Host.NO_NODE, Host.OUT_OF_SERVICE}:
        cure: tuple[str, ...] = (*first_steps, f"{if_down}, run {remove}.")
        if has_controller:
            cure += (
                "The controller does this after a minute or two only if it has seen the daemon on a Node.",
            )
        state = f"{nodes_are} {'gone' if host is Host.NO_NODE else 'out of service'}"
    elif host is Host.SILENT:
        taint = f"`kubectl taint node {arguments} {OUT_OF_SERVICE}=nodeshutdown:NoExecute`"
        commands = f"`kubectl delete node {arguments}` or {taint}" if has_controller else remove
        cure = (*first_steps, "Start any host that is powered off.", f"{if_down}, run {commands}.")
        state = f"Kubernetes does not hear from {hosts} either"
    else:
        cure = (f"See the state of {hosts}: `kubectl describe node {shlex.join(names[:INSPECTED_MAX])}`.",)
        state = f"{nodes_are} unknown to this daemon"
    return cure, f"There is no response from {listed(names)}, and {state}."
