"""Determines why one of weaveipam's own pods is not working, and suggests a remedy."""

from __future__ import annotations

from collections.abc import Sequence
from enum import Enum, auto
from typing import NamedTuple

from weaveipam.daemon.kubernetes.check.object_helpers import age_s, seconds_since
from weaveipam.kube.client import ANY_VERSION, PODS, Client, Object

IMAGE_PULL_S = 300.0
"""Seconds that a new pod may take to be scheduled and to pull its image."""
START_S = 45.0
"""Seconds that a process may take to start once its container is running."""
REPLACEMENT_S = 60.0
"""Seconds for which a member may be unavailable while its pod is replaced, as in a rollout."""

_IMAGE_ERRORS = ("ErrImagePull", "ImagePullBackOff", "InvalidImageName", "ErrImageNeverPull")
_SIDECARS = ("routes", "cni-restore")
"""The sidecar containers whose state is ignored, because the daemon works without them."""


class Phase(Enum):
    """How far a pod has progressed towards running, in ascending order."""

    MISSING = auto()
    NO_IMAGE = auto()
    CRASHING = auto()
    STUCK = auto()
    """The pod has taken too long to start or to terminate."""
    STARTING = auto()
    RUNNING = auto()


class PodState(NamedTuple):
    """The state of a pod, with the names that the advice refers to."""

    phase: Phase
    name: str = ""
    container: str = ""
    """The name of the crashing container."""
    image: str = ""
    """The image that cannot be pulled."""
    is_in_replacement: bool = False
    """Whether the pod is being deleted, or is younger than `REPLACEMENT_S`. Set only if it is `STARTING`."""


async def read_pods(client: Client, application: str, node: str = "") -> list[PodState]:
    """
    Returns the states of the pods whose `app.kubernetes.io/name` is `application`, newest first.

    If `node` is set, only the pods on that node are read. If there is no pod, the result is a single state
    with the phase `MISSING`.
    """
    labels, fields = f"app.kubernetes.io/name={application}", f"spec.nodeName={node}" if node else ""
    namespace = client.access.namespace
    pods = (await client.listing(PODS, namespace, labels=labels, fields=fields, since=ANY_VERSION)).items
    return [state_of(pod) for pod in sorted(pods, key=age_s)] or [PodState(Phase.MISSING)]


def state_of(pod: Object) -> PodState:
    """Classifies a pod by the status of its containers and by its age."""
    name, status = pod["metadata"]["name"], pod.get("status") or {}
    main = [entry for entry in status.get("containerStatuses") or () if entry["name"] not in _SIDECARS]
    for container in (*(status.get("initContainerStatuses") or ()), *main):
        reason = _state(container, "waiting").get("reason")
        if reason in _IMAGE_ERRORS:
            return PodState(Phase.NO_IMAGE, name, image=container["image"])
        if reason == "CrashLoopBackOff" or _state(container, "terminated").get("exitCode"):
            return PodState(Phase.CRASHING, name, container["name"])
    deleted_at = pod["metadata"].get("deletionTimestamp")
    starting = PodState(
        Phase.STARTING, name, is_in_replacement=bool(deleted_at) or age_s(pod) < REPLACEMENT_S
    )
    if deleted_at:
        return starting if seconds_since(deleted_at) < START_S else PodState(Phase.STUCK, name)
    if not main or not all(_state(container, "running") for container in main):
        return starting if age_s(pod) < IMAGE_PULL_S else PodState(Phase.STUCK, name)
    return starting if _uptime_s(main) < START_S else PodState(Phase.RUNNING, name)


def advice(pod: PodState, owner: str, namespace: str) -> tuple[tuple[str, ...], str]:
    """
    Returns the remedy for a pod that is not running, and a description of its state.

    The description completes a sentence that begins with "its pod". `owner` is the pod's DaemonSet or
    Deployment in kubectl's notation, such as `daemonset/weaveipam`.
    """
    kubectl = f"kubectl -n {namespace}"
    match pod.phase:
        case Phase.NO_IMAGE:
            undo = f"`{kubectl} rollout undo {owner}`"
            cure = (
                f"Correct the image of {owner}, or make it available.",
                f"To undo an upgrade, run {undo}.",
            )
            return cure, f"cannot pull the image {pod.image}"
        case Phase.CRASHING:
            return (f"Correct the error in `{kubectl} logs {pod.name} -c {pod.container}`.",), "keeps exiting"
        case Phase.STUCK:
            return (f"See what the pod waits for: `{kubectl} describe pod {pod.name}`.",), "does not start"
        case Phase.STARTING:
            return ("Wait a minute.",), "is starting"
        case _:
            return (f"See why Kubernetes creates no pod: `{kubectl} describe {owner}`.",), "does not exist"


def _state(container: Object, name: str) -> Object:
    return (container.get("state") or {}).get(name) or {}


def _uptime_s(containers: Sequence[Object]) -> float:
    """Returns the seconds since the last of these containers started."""
    return min(seconds_since(_state(container, "running").get("startedAt")) for container in containers)
