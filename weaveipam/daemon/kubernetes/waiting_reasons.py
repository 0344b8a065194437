"""
Builds the messages that explain why a daemon on Kubernetes has no cluster yet, or has the wrong one.

The messages include the commands that fix the problem. See `formation` for the ConfigMap that they refer to.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from weaveipam.config.cluster_facts import explain_shared_address
from weaveipam.core.forming.seeds import WHY_LISTENING
from weaveipam.core.protocol.requests.status import FormationStatus
from weaveipam.core.protocol.wording import listed
from weaveipam.daemon.kubernetes.formation import FOUNDER_READ_S, FormationPlanner, is_agent
from weaveipam.daemon.kubernetes.origin import SET_ASIDE_NAME
from weaveipam.kube.discovery import DAEMON_SET, OBJECT, SERVICE, Agent, Entry

ADVICE_AFTER_S = 30.0
"""Seconds of waiting after which a message also includes advice."""
JOIN_ADVICE_AFTER_S = 120.0
"""
Replaces `ADVICE_AFTER_S` if the ConfigMap already names a cluster.

If all nodes of that cluster are gone, the controller resets the ConfigMap after a minute, so no advice is
needed before then.
"""


def why_waiting(formation: FormationPlanner, node: FormationStatus, namespace: str) -> str:
    """Returns why the daemon is waiting for a cluster. After a while, the text also includes advice."""
    entry = formation.entry
    if formation.last_error:
        return (
            f"cannot ask the API server: {formation.last_error}. A new cluster cannot form without it, but "
            "this daemon can join one that exists"
        )
    if formation.missing:
        return f"there is no ConfigMap {namespace}/{OBJECT}. Apply the manifest of weaveipam again"
    if entry is None:
        return "asking the API server how the cluster was formed"
    same_endpoint = [agent.name for agent in formation.agents if agent.endpoint == node.endpoint]
    if len(same_endpoint) > 1:
        shared = explain_shared_address(node.endpoint.host, f"the nodes {listed(same_endpoint)}")
        return f"{shared}. If one of these hosts no longer exists: kubectl delete node NAME"
    is_late = node.now >= formation.waiting_since + ADVICE_AFTER_S
    if entry.cluster:
        is_late = node.now >= formation.waiting_since + JOIN_ADVICE_AFTER_S
        return _why_not_joined(formation, node, f"cluster {entry.cluster}", namespace, is_late=is_late)
    if entry.founder:
        name = entry.founder.partition("#")[0]
        if name == node.peer.name and entry.founder not in {name, str(node.peer)}:
            lost = f"this daemon may have formed a cluster as {entry.founder}, and has lost its disk since"
            return f"{lost}. {_reset_advice(namespace)}"
        return _why_not_joined(formation, node, f"the cluster that {name} forms", namespace, is_late=is_late)
    return _why_not_formed(formation, node, namespace, is_late=is_late)


def why_differing(entry: Entry | None, node: FormationStatus, namespace: str, data_dir: Path) -> str:
    """Returns advice if the ConfigMap names a different cluster than the daemon's, and otherwise ""."""
    if entry is None or not node.cluster_id or entry.cluster in {"", node.cluster_id}:
        return ""
    return advise_on_differing(entry, node.cluster_id, namespace, data_dir)


def advise_on_differing(entry: Entry, cluster: str, namespace: str, data_dir: Path) -> str:
    """Returns the advice for a ConfigMap that names a different cluster than this daemon's `cluster`."""
    return (
        f"this daemon belongs to cluster {cluster}, and ConfigMap {namespace}/{OBJECT} names "
        f"{entry.cluster}. If other nodes belong to {entry.cluster}, drain this node, run "
        f"mkdir {data_dir / SET_ASIDE_NAME} on it, and delete its weaveipam pod. If no node does, as after "
        "an etcd restore, run " + patch(namespace, f'{{"data":{{"cluster":"{cluster}"}}}}')
    )


def _why_not_joined(
    formation: FormationPlanner, node: FormationStatus, which: str, namespace: str, *, is_late: bool
) -> str:
    """Returns the message for a daemon that has reached no member of the cluster described by `which`."""
    contacted = (
        _format_agents([agent for agent in formation.contacted if not is_agent(agent, node)])
        or "no other daemon"
    )
    if len(formation.agents) > len(formation.contacted):
        contacted = f"a few of {len(formation.agents)} daemons at a time"
    text = f"waiting for a member of {which} to respond; contacting {contacted}"
    return f"{text}. {_reset_advice(namespace)}" if is_late else text


def _why_not_formed(
    formation: FormationPlanner, node: FormationStatus, namespace: str, *, is_late: bool
) -> str:
    """Returns why the daemon is waiting while the ConfigMap names no founder."""
    agents = formation.agents
    if not agents:
        return f"waiting for Service {namespace}/{SERVICE} to list this daemon and the others"
    if not formation.is_would_be_founder(node):
        return (
            f"waiting for {_format_agents(agents[:1])} to form the cluster. Its log shows what it is "
            "waiting for"
        )
    # The daemons are asked again every few seconds, so do not name those that replied a moment ago.
    unresponsive = formation.unresponsive_since(node.now - 2 * FOUNDER_READ_S, node)
    if node.is_listening and not unresponsive:
        return WHY_LISTENING
    if formation.awaited:
        awaited = _format_agents(unresponsive or formation.awaited)
        text = f"waiting for {awaited} to report whether there is a cluster"
        if not is_late:
            return text
        return (
            f"{text}. Is weaveipam running there, and is the gossip port open (default 6783, UDP and TCP)? "
            "If a host is permanently down: kubectl delete node NAME. To form a cluster without them, if "
            "none of them has ever belonged to a weaveipam cluster: "
            + patch(namespace, f'{{"data":{{"founder":"{node.peer.name}"}}}}')
        )
    if not formation.are_all_listed:
        desired_count = "all" if formation.desired_count is None else str(formation.desired_count)
        is_reforming = formation.entry is not None and formation.entry.ended
        text = (
            f"waiting {'' if is_reforming else 'up to a minute '}for {desired_count} pods of DaemonSet "
            f"{namespace}/{DAEMON_SET} to have an address; {len(agents)} have one"
        )
        return (
            f"{text}. If a host is permanently down: kubectl delete node NAME"
            if is_reforming and is_late
            else text
        )
    return "forming the cluster"


def _reset_advice(namespace: str) -> str:
    return (
        "If no host has the data of a member any more, let a new cluster form: "
        + patch(namespace, '{"data":null}')
    )  # fmt: skip


def patch(namespace: str, change: str) -> str:
    """Returns the kubectl command that applies a JSON merge patch to the cluster's ConfigMap."""
    return f"kubectl -n {namespace} patch configmap {OBJECT} --type=merge -p '{change}'"


def _format_agents(agents: Sequence[Agent]) -> str:
    return listed([f"{agent.name} ({agent.endpoint})" for agent in agents])
