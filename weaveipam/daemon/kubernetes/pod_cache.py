"""
The pods of one node and all namespaces, as the API server has them.

Watches keep both in memory, so an answer is usually there before a pod asks for addresses. Only the parts
that matter for addresses are kept.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import NamedTuple

from weaveipam.core.protocol.effects import Report
from weaveipam.errors import ConfigError
from weaveipam.kube.client import NAMESPACES, PODS, ApiError, Client, ForbiddenError, NotFoundError, Object
from weaveipam.kube.informer import Informer, Source

WAIT_S = 2.0
"""Seconds that `PodCache.find` may wait for the API server."""
PAUSE_S = 0.1
"""Seconds after the first request that failed. Each further pause is twice as long."""
MIRRORED = "kubernetes.io/config.mirror"
"""
The annotation with the UID that the kubelet gives to a static pod.

The pod's object at the API server has another UID.
"""
LAST_APPLIED = "kubectl.kubernetes.io/last-applied-configuration"
"""The annotation of `kubectl apply` with a copy of the object, which can be large."""

RENAMING = ("DaemonSet", "Job", "ReplicaSet", "ReplicationController")
"""Kinds of controllers that give each new pod another name. Deployments have ReplicaSets."""


@dataclass(frozen=True, slots=True)
class Namespace:
    """A namespace."""

    name: str
    labels: Mapping[str, str]
    annotations: Mapping[str, str]


@dataclass(frozen=True, slots=True)
class Pod:
    """A pod."""

    namespace: str
    name: str
    uid: str
    """Of the object. For static pods, the container runtime has the one in the annotation `MIRRORED`."""
    labels: Mapping[str, str]
    annotations: Mapping[str, str]
    addresses: tuple[str, ...]
    """From its status, one of each family. Empty until the kubelet has reported them."""
    host_network: bool
    """Whether it uses the network of the node, and so needs no address."""
    phase: str
    """`Pending`, `Running`, `Succeeded`, `Failed` or `Unknown`."""
    deleted_at: str
    """When its deletion was requested (RFC 3339). Empty: it was not."""
    name_returns: bool = True
    """Whether a later pod can have the same name, as for StatefulSets."""

    def has_uid(self, uid: str) -> bool:
        """Whether a container runtime calls the pod by this UID."""
        return uid in (self.uid, self.annotations.get(MIRRORED))


class Found(NamedTuple):
    """A pod and its namespace, as far as they are known."""

    pod: Pod | None
    namespace: Namespace | None


class PodCache:
    """
    The pods of one node, and all namespaces. `follow` keeps them up to date.

    Args:
        client: Connected to the API server. Needs the rights to get, list and watch pods and namespaces.
        node: The name of the Node.
        report: Gets warnings for operators.
        wait_s: Seconds that `find` may wait for the API server.
    """

    def __init__(
        self, client: Client, node: str, report: Callable[[Report], None], wait_s: float = WAIT_S
    ) -> None:
        self.client = client
        self.wait_s = wait_s
        self._report = report
        source = Source(PODS, _reduced, fields=f"spec.nodeName={node}", may_lag=True)
        self._pods = Informer(client, source, self._warn)
        self._namespaces = Informer(client, Source(NAMESPACES, _reduced), self._warn)
        self._has_warned = False

    async def follow(self) -> None:
        """Runs until it is cancelled."""
        await asyncio.gather(self._pods.run(), self._namespaces.run())

    def pods(self) -> tuple[Pod, ...]:
        """The pods in memory. While the API server is away, new ones are missing and deleted ones remain."""
        return tuple(map(_pod, self._pods.objects.values()))

    async def list_pods(self) -> tuple[Pod, ...]:
        """
        Reads the pods of the node from the API server.

        Raises:
            ApiError, ConfigError: as `Client`.
        """
        listing = await self.client.listing(PODS, fields=self._pods.source.fields, keep=_reduced)
        return tuple(map(_pod, listing.items))

    async def find(self, namespace: str, name: str, uid: str = "") -> Found:
        """
        The pod and its namespace.

        If they are not in memory, asks the API server for up to `wait_s`. It does not wait if the rights are
        missing.

        Args:
            namespace: The name of the namespace.
            name: Of the pod.
            uid: As the container runtime knows it. A pod of the same name with another UID is another pod.
                Empty: any pod that is not being deleted.
        """

        def wanted(item: Object | None) -> Pod | None:
            pod = _pod(item) if item else None
            return pod if pod and (pod.has_uid(uid) if uid else not pod.deleted_at) else None

        pod = wanted(self._pods.objects.get((namespace, name)))
        space = self._namespaces.objects.get(("", namespace))
        try:
            async with asyncio.timeout(self.wait_s):
                pod = pod or wanted(await self._read(self._pods, name, namespace))
                space = space or await self._read(self._namespaces, namespace)
        except TimeoutError:
            detail = (
                f"the API server did not describe this pod within {self.wait_s:g} s. So its labels and "
                "annotations, or those of its namespace, have no effect on its addresses"
            )
            self._report(Report.warning("pod-unknown", pod=f"{namespace}/{name}", detail=detail))
        return Found(pod, None if space is None else _namespace(space))

    async def _read(self, informer: Informer, name: str, namespace: str | None = None) -> Object | None:
        """
        An object from the API server, which is asked again until it answers.

        None: there is no such object, or the right to read it is missing.
        """
        pause_s = PAUSE_S
        while informer.synced.is_set() or not informer.answered.is_set():  # else the list was forbidden
            try:
                return _reduced(await self.client.get(informer.source.kind, name, namespace))
            except (NotFoundError, ForbiddenError) as error:
                self._warn(error)
                break
            except (ApiError, ConfigError):
                await asyncio.sleep(pause_s)
                pause_s *= 2
        return None

    def _warn(self, error: ApiError | ConfigError) -> None:
        """Reports once that a right is missing. Other errors are not reported."""
        if isinstance(error, ForbiddenError) and not self._has_warned:
            self._has_warned = True
            detail = (
                f"{error}. So labels and annotations of pods and namespaces have no effect on addresses. To "
                "grant the rights, apply the manifest of this version"
            )
            self._report(Report.warning("pods-unread", detail=detail))


def _reduced(item: Object) -> Object:
    """A pod or namespace with only the parts that this module uses."""
    about, spec, status = item["metadata"], item.get("spec") or {}, item.get("status") or {}
    annotations = about.get("annotations") or {}
    kept = ("namespace", "name", "uid", "resourceVersion", "labels", "deletionTimestamp", "ownerReferences")
    return {
        "metadata": {
            **{key: about[key] for key in kept if key in about},
            "annotations": {key: text for key, text in annotations.items() if key != LAST_APPLIED},
        },
        "spec": {"hostNetwork": spec.get("hostNetwork", False)},
        "status": {"phase": status.get("phase", ""), "podIPs": status.get("podIPs") or []},
    }


def _pod(item: Object) -> Pod:
    about, status = item["metadata"], item["status"]
    return Pod(
        about["namespace"],
        about["name"],
        about["uid"],
        about.get("labels") or {},
        about["annotations"],
        tuple(address["ip"] for address in status["podIPs"] if address.get("ip")),
        bool(item["spec"]["hostNetwork"]),
        status["phase"],
        about.get("deletionTimestamp") or "",
        not any(owner["kind"] in RENAMING for owner in about.get("ownerReferences") or ()),
    )


def _namespace(item: Object) -> Namespace:
    about = item["metadata"]
    return Namespace(about["name"], about.get("labels") or {}, about["annotations"])
