"""Finds out why nodes have no daemon that answers, so that the advice fits their Nodes and pods."""

from __future__ import annotations

import asyncio
import shlex
from collections.abc import Collection, Iterator, Mapping, Sequence
from enum import Enum, auto
from typing import NamedTuple

from weaveipam.core.protocol.wording import REMOVAL_RISK, cut_off_by, listed
from weaveipam.daemon.findings import NO_ANSWER, Finding
from weaveipam.daemon.kubernetes.check.object_helpers import get_or_none
from weaveipam.daemon.kubernetes.check.pods import Phase, PodState, advice, read_pods
from weaveipam.kube.client import DAEMON_SETS, NODES, Client
from weaveipam.kube.discovery import DAEMON_SET, Discovery
from weaveipam.kube.node import OUT_OF_SERVICE, taints_of
from weaveipam.kube.objects import condition_of

DAEMON_MISSING = "daemon-missing"
LOOKED_MAX = 20
"""Members, and other nodes, whose objects one check reads. It takes two requests for each."""
_EFFECT = "weaveipam cannot assign addresses there."
_PORT = "6783 or your ports.gossip"


class Host(Enum):
    """What Kubernetes knows of a host."""

    UNKNOWN = auto()
    """Its Node was not read."""
    NO_NODE = auto()
    OUT_OF_SERVICE = auto()
    SILENT = auto()
    """Its kubelet does not report."""
    RUNS = auto()


class NodeState(NamedTuple):
    """The state of a node. The pod counts only if the host runs."""

    host: Host = Host.UNKNOWN
    pod: PodState = PodState(Phase.MISSING)


class Newcomers(NamedTuple):
    """The nodes that run, and whose daemons should be members by now."""

    states: Mapping[str, NodeState] = {}
    without_pod: int = 0
    """The number of further nodes, for which the DaemonSet has no pod."""


async def read_nodes(client: Client, names: Sequence[str]) -> dict[str, NodeState]:
    """The states of the first `LOOKED_MAX` of these nodes. Raises as `Client`."""
    some = names[:LOOKED_MAX]
    return dict(zip(some, await asyncio.gather(*(_read_node(client, name) for name in some)), strict=True))


async def read_newcomers(client: Client, members: Collection[str]) -> Newcomers:
    """Reads the list of all daemons only if the DaemonSet has pods that are not ready. Raises as `Client`."""
    namespace = client.access.namespace
    status = (await get_or_none(client, DAEMON_SETS, DAEMON_SET, namespace) or {}).get("status") or {}
    wanted = status.get("desiredNumberScheduled", 0)
    if status.get("numberReady", 0) >= wanted:
        return Newcomers()
    names = await Discovery(client).list_nodes()
    states = await read_nodes(client, sorted(names.difference(members)))
    late = {
        name: state
        for name, state in states.items()
        if state.host is Host.RUNS and state.pod.phase is not Phase.STARTING
    }
    # In an upgrade, members have no pod for a moment.
    known = max(status.get("currentNumberScheduled", 0), len(names.union(members)))
    return Newcomers(late, max(0, wanted - known))


async def _read_node(client: Client, name: str) -> NodeState:
    # Hosts outside Kubernetes can have names that are not allowed in a path.
    is_possible = name.replace("-", "").replace(".", "").isalnum()
    node = await get_or_none(client, NODES, name) if is_possible else None
    if node is None:
        return NodeState(Host.NO_NODE)
    if condition_of(node, "Ready").get("status") in {"True", "False"}:
        return NodeState(Host.RUNS, (await read_pods(client, DAEMON_SET, name))[0])
    return NodeState(Host.OUT_OF_SERVICE if OUT_OF_SERVICE in taints_of(node) else Host.SILENT)


def findings(
    silent: Sequence[str],
    states: Mapping[str, NodeState],
    newcomers: Newcomers,
    namespace: str,
    *,
    has_controller: bool,
) -> Iterator[Finding]:
    """
    One finding for all nodes with the same state, the most frequent state first.

    Args:
        silent: The members that do not answer.
        states: Of these members, as far as they were read.
        newcomers: The nodes that are no members.
        namespace: Of the DaemonSet.
        has_controller: Whether a controller removes the daemons of deleted Nodes.
    """
    known = {**newcomers.states, **(states or dict.fromkeys(silent, NodeState()))}
    alike: dict[object, list[str]] = {}
    for name, (host, pod) in sorted(known.items()):
        has_joined = pod.phase is Phase.RUNNING and name in silent
        alike.setdefault((host, pod.phase, pod.image, has_joined), []).append(name)
    unread = [name for name in silent if name not in known]
    for names in sorted(alike.values(), key=len, reverse=True):
        state, is_member = known[names[0]], any(name in silent for name in names)
        if state.host is Host.RUNS:
            cure, cause = _about_pods(state.pod, names, namespace, is_member=is_member)
        else:
            cure, cause = _about_hosts(state.host, names, has_controller=has_controller)
        more, unread = (unread, []) if is_member else ([], unread)
        cause += f" {len(more)} more members do not answer, and were not looked at." if more else ""
        yield Finding(NO_ANSWER if is_member else DAEMON_MISSING, cure, cause, (*names, *more))
    if newcomers.without_pod:
        cure, _ = advice(PodState(Phase.MISSING), f"daemonset/{DAEMON_SET}", namespace)
        cause = f"The DaemonSet has no pod for {newcomers.without_pod} of its nodes. {_EFFECT}"
        yield Finding(DAEMON_MISSING, cure, cause)


def _about_pods(pod: PodState, nodes: Sequence[str], namespace: str, *, is_member: bool) -> tuple[str, str]:
    """The cure and the cause for hosts that run. Their pods run too, so their daemons must not be removed."""
    kubectl, names = f"kubectl -n {namespace}", listed(nodes)
    option = "" if namespace == "kube-system" else f" -n {namespace}"
    plugin = f"kubectl weaveipam{option} --node {nodes[0]}"
    if pod.phase is not Phase.RUNNING:
        cure, state = advice(pod, f"daemonset/{DAEMON_SET}", namespace)
        return cure, f"No daemon runs on {names}: its pod {state}. {_EFFECT}"
    if not is_member:
        cure = f"See what it waits for: `{plugin} status`."
        return cure, f"The daemon on {names} runs, but is no member. {_EFFECT}"
    cure = (
        f"Run `{plugin} check`. If that shows no cause, see "
        f"`{kubectl} logs {pod.name} -c weaveipam`, and look for {cut_off_by(_PORT)}."
    )
    late = "Kubernetes needs a minute to notice that a host is down."
    return (
        cure,
        f"There is no response from {names}, although Kubernetes reports its daemon as running. {late}",
    )


def _about_hosts(host: Host, names: Sequence[str], *, has_controller: bool) -> tuple[str, str]:
    """The cure and the cause for hosts that may be off."""
    words, is_one = shlex.join(names), len(names) == 1
    hosts, nodes_are = ("the host", "its Node is") if is_one else ("the hosts", "their Nodes are")
    remove = f"`weaveipam peer remove {words}`"
    look = (
        f"First look at the console of {hosts}. If a host runs, repair its daemon or its network: look for "
        f"{cut_off_by(_PORT)}. {REMOVAL_RISK}."
    )
    if_off = f"Only if {hosts} {'is' if is_one else 'are'} permanently down"
    if host in {Host.NO_NODE, Host.OUT_OF_SERVICE}:
        cure = f"{look} {if_off}, run {remove}."
        if has_controller:
            cure += (
                " The controller does this after a minute or two only if it has seen the daemon on a Node."
            )
        state = f"{nodes_are} {'gone' if host is Host.NO_NODE else 'out of service'}"
    elif host is Host.SILENT:
        taint = f"`kubectl taint node {words} {OUT_OF_SERVICE}=nodeshutdown:NoExecute`"
        ways = f"`kubectl delete node {words}` or {taint}" if has_controller else remove
        cure = f"{look} Start a host that is off. {if_off}, run {ways}."
        state = f"Kubernetes does not hear from {hosts} either"
    else:
        cure = f"See the state of {hosts}: `kubectl describe node {shlex.join(names[:LOOKED_MAX])}`."
        state = f"{nodes_are} unknown to this daemon"
    effect = f"No other node can use {'its' if is_one else 'their'} addresses meanwhile."
    return cure, f"There is no response from {listed(names)}, and {state}. {effect}"
