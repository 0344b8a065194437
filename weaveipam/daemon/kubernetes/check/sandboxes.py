"""
Finds the pods whose kubelet cannot set up their network, whether or not a request reaches any daemon.

A pod's status does not say why it has no address, so the kubelet's events are read too. That is expensive for
the API server, and happens only in the namespaces of pods that have been waiting for a while.
"""

from __future__ import annotations

import asyncio
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from weaveipam.client.cluster_problems import ClusterProblem
from weaveipam.core.protocol.findings import (
    FINDINGS_MAX,
    POD_REJECTION,
    REQUESTS_REFUSED,
    Reference,
    one_line,
)
from weaveipam.core.protocol.wording import listed
from weaveipam.daemon.kubernetes.check.nodes import Host, NodeState, read_nodes
from weaveipam.daemon.kubernetes.check.object_helpers import age_s, is_pod_network, seconds_since
from weaveipam.daemon.kubernetes.check.pods import Phase
from weaveipam.daemon.kubernetes.pod_cache import UNREACHABLE_CAUSES
from weaveipam.daemon.kubernetes.pods import MIRROR_ANNOTATION
from weaveipam.kube.client import ANY_VERSION, EVENTS, PODS, Client, Object
from weaveipam.kube.discovery import DAEMON_SET

POD_STUCK, POD_REJECTED = "pod-without-network", "pod-rejected"
FAILING_S = 60.0
"""Seconds for which a pod's network setup must have failed before it is reported."""
NAMESPACES_MAX = 10
"""The most namespaces whose events one scan reads. Those of the pods that were created last are chosen."""
_MESSAGE_CHARACTERS_MAX = 500

_WITHOUT_ADDRESS = "spec.nodeName!=,status.podIP=,status.phase!=Succeeded,status.phase!=Failed"
_NOT_READY = "NetworkNotReady"
_FAILURES = frozenset({"FailedCreatePodSandBox", _NOT_READY})
_PROGRESS = frozenset({"Pulling", "Pulled", "Created", "Started", "Failed", "BackOff"})
"""The reasons of events about containers, which the kubelet handles only after the network is set up."""
_ANY_NETWORK = re.compile(r"\b(network|plugin|cni)\b", re.IGNORECASE)
"""Matches the runtimes' messages about the network, but not those about the sandbox's image or runtime."""
_OUR_NETWORK = re.compile("weaveipam")
_PREAMBLE = re.compile(r'^.*?\bsandbox "[0-9a-f]+": ')
"""The start of containerd's message, which differs in each attempt."""
_SHIM_CONFIG = re.compile(r"\s*': StdinData: .*")
"""The end of the thick Multus plugin's message, which is long enough to displace the error from a finding."""
_NO_PLUGIN = re.compile(
    r"failed to find plugin|cni plugin not initialized|no CNI configuration", re.IGNORECASE
)
_PLUGIN = re.compile(r'(?:plugin type=|failed to find plugin )\\*"([\w.-]+)')
"""Matches a plugin's name in an error of libcni. Nested calls have the innermost plugin last."""
_OUR_PLUGINS = re.compile("weaveipam.*|loopback|portmap|ptp|whereabouts")
_DELEGATING_PLUGINS = re.compile("multus.*|.*vlan|.*sriov|bridge|dummy|host-device|ipoib|ovs|tap")
"""Matches the plugins that call an IPAM plugin, and so report our errors under their own name."""
_BLAMES_MANIFEST = re.compile(
    f"{POD_REJECTION}: "
    r"|error loading k8s delegates.*("
    r"cannot find a network-attachment-definition .* not found|parsePodNetworkAnnotation: "
    r"|failed to parse (IP address|CIDR)|annotation violates permission|more than one default network"
    r"|LoadDelegateNetConf: |GetCNIConfig: )"
)
"""Matches the errors with which we or Multus reject a pod's annotations or NetworkAttachmentDefinitions."""
_REJECTION_CURES = (
    (
        "cannot find a network-attachment-definition",
        "Create the NetworkAttachmentDefinition in that namespace, unless its name is misspelled.",
    ),
    ("LoadDelegateNetConf: |GetCNIConfig: ", "Correct spec.config of the NetworkAttachmentDefinition."),
    ("error loading k8s delegates", "Correct the pod's Multus annotation."),
    (f"{POD_REJECTION}: annotation ", "Correct that annotation."),
    (rf"{POD_REJECTION}: .*\branges? .* full", "Widen the range in the NetworkAttachmentDefinition."),
    ("", "Correct the pod's network annotations or its NetworkAttachmentDefinition."),
)
"""The remedies for the errors of `_BLAMES_MANIFEST`. The first pattern that matches applies."""


class StuckPod(NamedTuple):
    """A pod whose network setup keeps failing."""

    name: str
    """`NAMESPACE/NAME`."""
    node: str
    message: str
    """The kubelet's latest error."""


class _Event(NamedTuple):
    """An event of a kubelet, which may have been repeated."""

    last_at: str
    """An RFC 3339 timestamp in UTC. Such timestamps sort as text."""
    first_at: str
    reason: str
    message: str
    is_warning: bool = False


async def read_stuck(client: Client, daemons: Object | None, failing_s: float = FAILING_S) -> list[StuckPod]:
    """Returns the pods that have been failing for `failing_s`, sorted. API client errors propagate."""
    listing = await client.listing(PODS, fields=_WITHOUT_ADDRESS, keep=_if_waiting, since=ANY_VERSION)
    waiting = sorted(
        (pod for pod in listing.items if pod and pod["age_s"] >= failing_s), key=lambda pod: pod["age_s"]
    )
    if not waiting:
        return []
    namespaces = [*dict.fromkeys(pod["namespace"] for pod in waiting)][:NAMESPACES_MAX]
    fields = "involvedObject.kind=Pod,source=kubelet"
    events: dict[str, list[_Event]] = defaultdict(list)
    for page in await asyncio.gather(
        *(client.listing(EVENTS, namespace, fields=fields, keep=_reduce_event) for namespace in namespaces)
    ):
        for item in page.items:
            events[item["uid"]].append(item["event"])
    relevant = _ANY_NETWORK if is_pod_network(daemons) else _OUR_NETWORK
    suspects = [pod for pod in waiting if relevant.search(_lasting_failure(events[pod["uid"]], failing_s))]
    # Only some Nodes are read, so start with those whose kubelets have complained last.
    suspects.sort(
        key=lambda pod: max(it for it in events[pod["uid"]] if it.reason in _FAILURES), reverse=True
    )
    nodes = await read_nodes(client, [*dict.fromkeys(pod["node"] for pod in suspects)])
    stuck = []
    for pod in suspects:
        current = _current_events(events[pod["uid"]], nodes.get(pod["node"], NodeState()))
        if relevant.search(message := _lasting_failure(current, failing_s)):
            stuck.append(StuckPod(f"{pod['namespace']}/{pod['name']}", pod["node"], message))
    return sorted(stuck)


async def read_failure(client: Client, pod: Object) -> tuple[str, str] | None:
    """
    Returns the kubelet's newest warning about a pod that has no address, and the remedy.

    The remedy is empty unless the warning is about the network. API client errors propagate.
    """
    if not pod["spec"].get("nodeName") or not (waiting := _if_waiting(pod)):
        return None
    fields, node = f"involvedObject.uid={waiting['uid']},source=kubelet", waiting["node"]
    listing, nodes = await asyncio.gather(
        client.listing(EVENTS, waiting["namespace"], fields=fields, keep=_reduce_event),
        read_nodes(client, [node]),
    )
    events = [item["event"] for item in listing.items]
    if nodes[node].is_ready:
        events = _without_readiness(events)
    progress_at = max((it.last_at for it in events if it.reason in _PROGRESS), default="")
    warnings = [it for it in events if it.last_at > progress_at and (it.is_warning or it.reason in _FAILURES)]
    if not warnings:
        return None
    newest = max(warnings)
    message = _cause_in(newest)
    is_ours = newest.reason in _FAILURES and _ANY_NETWORK.search(newest.message)
    return _quote(message), " ".join(_advise(message, node, client.access.namespace)) if is_ours else ""


def _current_events(events: Sequence[_Event], node: NodeState) -> Sequence[_Event]:
    """Returns a pod's events without those that are outdated, or expected while the node's daemon starts."""
    if node.pod.phase is Phase.STARTING or node.host not in {Host.RUNNING, Host.UNKNOWN}:
        return ()
    if node.host is Host.RUNNING and not node.is_ready:
        return events
    return _without_readiness(events)


def _without_readiness(events: Sequence[_Event]) -> list[_Event]:
    """Drops the events that a ready node has outdated, because no event says that its network is ready."""
    return [event for event in events if event.reason != _NOT_READY]


def _if_waiting(pod: Object) -> Object:
    """Returns the few fields that are needed, or nothing if the pod needs no address."""
    metadata = pod["metadata"]
    if pod["spec"].get("hostNetwork") or "deletionTimestamp" in metadata:
        return {}
    # The events of a static pod refer to the UID that its kubelet has assigned.
    uid = (metadata.get("annotations") or {}).get(MIRROR_ANNOTATION, metadata["uid"])
    names = {"namespace": metadata["namespace"], "name": metadata["name"], "node": pod["spec"]["nodeName"]}
    return {**names, "uid": uid, "age_s": age_s(pod)}


def _reduce_event(item: Object) -> Object:
    created = item["metadata"]["creationTimestamp"]
    last_at, first_at = (item.get(key) or created for key in ("lastTimestamp", "firstTimestamp"))
    event = _Event(
        last_at, first_at, item.get("reason", ""), item.get("message", ""), item.get("type") == "Warning"
    )
    return {"uid": item["involvedObject"].get("uid", ""), "event": event}


def _lasting_failure(events: Sequence[_Event], failing_s: float) -> str:
    """Returns the latest error if the sandbox has failed for `failing_s` without progress, or else ""."""
    progress_at = max((event.last_at for event in events if event.reason in _PROGRESS), default="")
    failures = [event for event in events if event.reason in _FAILURES and event.last_at > progress_at]
    if not failures or seconds_since(max(progress_at, min(it.first_at for it in failures))) < failing_s:
        return ""
    return _cause_in(max(failures))


def _cause_in(event: _Event) -> str:
    return _SHIM_CONFIG.sub("", _PREAMBLE.sub("", event.message))


def findings(
    stuck: Sequence[StuckPod], node_findings: Sequence[ClusterProblem], namespace: str
) -> Iterator[ClusterProblem]:
    """
    Yields a finding for each of the most frequent errors.

    Pods on the nodes of `node_findings` are only a symptom, because those findings say what is wrong there.
    """
    rejected = [pod for pod in stuck if _BLAMES_MANIFEST.search(pod.message)]
    stuck = [pod for pod in stuck if not _BLAMES_MANIFEST.search(pod.message)]
    explained_nodes = {name for finding in node_findings for name in finding.nodes}
    stuck_nodes = {pod.node for pod in stuck}
    for finding in node_findings:
        if not stuck_nodes.isdisjoint(finding.nodes):
            yield ClusterProblem(POD_STUCK, "Pods have no network.", causes=(Reference(finding.kind),))
    for pods in _most_frequent(pod for pod in stuck if pod.node not in explained_nodes):
        yield _describe(POD_STUCK, pods, namespace)
    for pods in _most_frequent(rejected):
        yield _describe(POD_REJECTED, pods, namespace)


def _most_frequent(pods: Iterable[StuckPod]) -> list[list[StuckPod]]:
    """Groups pods by their error, and returns the largest groups."""
    groups: dict[str, list[StuckPod]] = {}
    for pod in pods:
        # Multus and CRI-O put the pod's name and IDs into their messages.
        words = (word for word in pod.message.split() if word.isalpha())
        groups.setdefault(" ".join((_other_plugin(pod.message), *words)), []).append(pod)
    return sorted(groups.values(), key=len, reverse=True)[:FINDINGS_MAX]


def _describe(kind: str, pods: Sequence[StuckPod], namespace: str) -> ClusterProblem:
    """Returns the finding for pods that have the same error."""
    names, nodes = listed([pod.name for pod in pods]), tuple(sorted({pod.node for pod in pods}))
    subject = f"Pods {names} have" if pods[1:] else f"Pod {names} has"
    message, advice = _quote(pods[0].message), _advise(pods[0].message, nodes[0], namespace)
    cause = f"{subject} had no network for over a minute, on {listed(nodes)}. The kubelet says: {message}"
    causes = () if _NO_PLUGIN.search(pods[0].message) else (Reference(REQUESTS_REFUSED),)
    concerned = tuple(pod.name for pod in pods)
    return ClusterProblem(kind, cause, steps=advice, nodes=nodes, pods=concerned, causes=causes)


def _quote(message: str) -> str:
    return one_line(message[-_MESSAGE_CHARACTERS_MAX:], _MESSAGE_CHARACTERS_MAX)


def _advise(message: str, node: str, namespace: str) -> tuple[str, ...]:
    """Returns the remedy for a kubelet's error."""
    if _BLAMES_MANIFEST.search(message):
        return next((cure,) for pattern, cure in _REJECTION_CURES if re.search(pattern, message))
    if plugin := _other_plugin(message):
        return (
            f"Repair or reinstall the CNI plugin {plugin}, which is not part of weaveipam.",
            (
                "If it is a leftover, remove its entry from the CNI configuration, usually in /etc/cni/net.d "
                "on each node."
            ),
        )
    if _NO_PLUGIN.search(message):
        return (
            (
                "Check that the Helm values podNetwork.cniBinDir and podNetwork.cniConfDir are the container "
                "runtime's directories."
            ),
            f"To reinstall the files, run `kubectl -n {namespace} rollout restart daemonset/{DAEMON_SET}`.",
        )
    if UNREACHABLE_CAUSES in message:
        return (
            f"Start kube-proxy on {node}.",
            "If it runs, check that the node reaches the API server.",
            "The Helm value k8sServiceHost makes the daemons independent of kube-proxy.",
        )
    return ("Correct that error.", f"To check the node, run `weaveipam check` on {node}.")


def _other_plugin(message: str) -> str:
    """Returns the third-party plugin that has failed, or "" if the error may come from one of ours."""
    names: list[str] = _PLUGIN.findall(message)
    if not names or _OUR_PLUGINS.fullmatch(names[-1]):
        return ""
    if _DELEGATING_PLUGINS.fullmatch(names[-1]) and not _NO_PLUGIN.search(message):
        return ""
    return names[-1]
