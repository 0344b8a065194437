"""
Caches the pods on this node and their namespaces, so that a CNI call rarely waits for the API server.

A watch keeps the pods in memory, and the namespace of each new pod is prefetched immediately. Both are
therefore usually cached before the pod requests its addresses. Only the fields that weaveipam needs are kept.
"""

from __future__ import annotations

import asyncio
import itertools
import math
import re
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import NamedTuple

from weaveipam.core.protocol.effects import Report
from weaveipam.core.retry import Retry
from weaveipam.daemon.kubernetes.services import calico, host_ports
from weaveipam.errors import ConfigError
from weaveipam.kube import frr
from weaveipam.kube.client import (
    NAMESPACES,
    PODS,
    ApiError,
    Client,
    ForbiddenError,
    Kind,
    NotFoundError,
    Object,
)
from weaveipam.kube.informer import Informer, Key, Source
from weaveipam.kube.objects import condition_of
from weaveipam.kube.pod_addresses import TERMINAL_PHASES, has_current_addresses
from weaveipam.kube.watch import INITIAL_BACKOFF_S, MAX_BACKOFF_S
from weaveipam.system.clock import Backoff

WAIT_S = 2.0
"""Seconds that `PodCache.find` may wait for the API server."""
PAUSE_S = 0.1
"""Seconds before the first retry of a failed request. The delay doubles with each further retry."""
REREAD_S = 5.0
"""
The age in seconds beyond which a cached namespace is refreshed in the background when it is used.

The current lookup still gets the cached copy. If the pod fails because of it, the pod's retry gets the new
one.
"""
MIRROR_ANNOTATION = "kubernetes.io/config.mirror"
"""
The annotation that contains the UID that the kubelet assigns to a static pod.

The mirror pod in the API server has a different UID.
"""
LAST_APPLIED = "kubectl.kubernetes.io/last-applied-configuration"
"""The annotation in which `kubectl apply` stores a copy of the object. It can be large, so it is dropped."""

DAEMON_LABEL = ("app.kubernetes.io/name", "weaveipam")
"""The label of the pods in weaveipam's DaemonSet."""

RENAMING_OWNER_KINDS = ("DaemonSet", "Job", "ReplicaSet", "ReplicationController")
"""The kinds of owners that give each new pod a different name. A Deployment's pods belong to a ReplicaSet."""
RANDOM_SUFFIX = re.compile(r"[bcdfghjklmnpqrstvwxz2456789]{5}")
"""What the API server appends to `generateName`."""
GENERATE_NAME_MAX = 58
"""The length to which the API server truncates `generateName`."""


@dataclass(frozen=True, slots=True)
class Namespace:
    """The fields of a Kubernetes namespace that affect address allocation."""

    name: str
    labels: Mapping[str, str]
    annotations: Mapping[str, str]


@dataclass(frozen=True, slots=True)
class Pod:
    """The fields of a Kubernetes pod that affect address allocation."""

    namespace: str
    name: str
    uid: str
    """The UID in the API server. For a static pod, the runtime uses the UID in `MIRROR_ANNOTATION`."""
    labels: Mapping[str, str]
    annotations: Mapping[str, str]
    addresses: tuple[str, ...]
    """The addresses in the pod's status, one per family. Empty until the kubelet has reported them."""
    host_network: bool
    """Whether the pod uses the node's network, and so needs no address."""
    has_current_addresses: bool
    """Whether the pod runs and certainly has `addresses`, which can otherwise be out of date."""
    deleted_at: str
    """When the pod's deletion was requested, in RFC 3339 format. Empty if it is not being deleted."""
    has_stable_name: bool = True
    """Whether a later pod can have the same name, as in a StatefulSet."""
    is_stateful: bool = False
    """Whether the pod belongs to a built-in (`apps/v1`) StatefulSet."""
    created_at: str = ""
    """When the pod was created, in RFC 3339 format."""
    has_ended: bool = False
    """Whether the pod has succeeded or failed, and so will never run again."""

    def has_uid(self, uid: str) -> bool:
        """Returns whether a container runtime may know the pod by this UID."""
        return uid in (self.uid, self.annotations.get(MIRROR_ANNOTATION))


class PodLookup(NamedTuple):
    """The result of a pod lookup. The pod or its namespace is None if it is unknown."""

    pod: Pod | None
    namespace: Namespace | None


class TimedOutLookup(PodLookup):
    """The incomplete result of a pod lookup that has timed out, or whose permission was revoked."""

    __slots__ = ()


class _CachedNamespace(NamedTuple):
    """A namespace, or None if it does not exist, and the time at which it was requested."""

    namespace: Namespace | None
    asked_at: float


class PodCache:
    """
    The pods on one node and their namespaces, which `follow` keeps up to date.

    Args:
        client: The API client. It needs permission to get, list and watch pods, and to get namespaces.
        node: The name of the Node.
        report: Logs warnings for operators.
        wait_s: Seconds that `find` may wait for the API server.
    """

    def __init__(
        self, client: Client, node: str, report: Callable[[Report], None], wait_s: float = WAIT_S
    ) -> None:
        self.client = client
        self.node = node
        self.wait_s = wait_s
        self._report = report
        source = Source(PODS, _reduce_object, fields=f"spec.nodeName={node}", may_lag=True)
        self._pods = Informer(client, source, self._warn)
        self._arrivals: dict[Key, tuple[str, float]] = {}
        """The UID of each pod, and when the pod was first seen."""
        self._daemon_pods: dict[Key, bool] = {}
        """Whether each weaveipam pod on this node is ready. There can be two during an update."""
        self._calico: dict[Key, calico.Environment] = {}
        self._frr_down: set[Key] = set()
        self.on_change: Callable[[], None] = lambda: None
        """Called when `is_daemon_ready`, `calico_pods` or `is_frr_down` has changed."""
        self._namespaces: dict[str, _CachedNamespace] = {}
        self._namespaces_in_use: list[str] = []
        """
        The namespaces that lookups in progress are waiting for.

        They must not be evicted from the cache, even if the watch has not delivered any of their pods yet.
        """
        self._prefetch_queue: asyncio.Queue[tuple[str, float]] = asyncio.Queue()
        """The namespaces to prefetch, each with a time. One that was read since that time is skipped."""
        self._permitted: set[Kind] = set()
        """The kinds of objects that this process has read."""
        self._revoked_at = -math.inf
        """When a request was last denied that used to be permitted, which is as bad as a timeout."""
        self._has_warned = False

    async def follow(self) -> None:
        """Watches the pods and prefetches their namespaces until cancelled."""
        with self._pods.subscribed(self._note_pod):
            async with asyncio.TaskGroup() as group:
                group.create_task(self._pods.run())
                await self._prefetch_namespaces()

    def _note_pod(self, key: Key) -> None:
        """Updates the derived state after the watch has added, changed or deleted a pod."""
        item, was_ready = self._pods.objects.get(key), self.is_daemon_ready()
        self._daemon_pods.pop(key, None)
        if (
            item
            and key[0] == self.client.access.namespace
            and DAEMON_LABEL in _parse_pod(item).labels.items()
        ):
            self._daemon_pods[key] = item["is_ready"]
        before = self._calico.pop(key, None)
        if item and item["calico"] is not None:
            self._calico[key] = item["calico"]
        has_frr_changed = (key in self._frr_down) != bool(item and item["is_frr_down"])
        if has_frr_changed:
            self._frr_down ^= {key}
        if self.is_daemon_ready() != was_ready or self._calico.get(key) != before or has_frr_changed:
            self.on_change()
        if item is None:
            self._arrivals.pop(key, None)
            used = {namespace for namespace, _ in self._arrivals}.union(self._namespaces_in_use)
            self._namespaces = {name: read for name, read in self._namespaces.items() if name in used}
        elif item["metadata"]["uid"] != self._arrivals.get(key, ("",))[0]:
            self._arrivals[key] = item["metadata"]["uid"], time.monotonic()
            if not item["spec"]["hostNetwork"]:
                self._prefetch_queue.put_nowait((key[0], time.monotonic()))

    async def _prefetch_namespaces(self) -> None:
        while True:
            name, since = await self._prefetch_queue.get()
            await self._read_namespace(name, since, Backoff(INITIAL_BACKOFF_S, MAX_BACKOFF_S).next_s)

    def pods(self) -> tuple[Pod, ...]:
        """
        Returns the cached pods, which are out of date while the API server is down.

        During that time, new pods are missing and deleted pods remain.
        """
        return tuple(map(_parse_pod, self._pods.objects.values()))

    @property
    def is_synced(self) -> bool:
        """Whether the API server has listed the pods."""
        return self._pods.synced.is_set()

    def is_daemon_ready(self) -> bool:
        """Returns whether this daemon's pod is ready and not being deleted, or True if that is unknown."""
        return not self._daemon_pods or any(self._daemon_pods.values())

    def is_frr_down(self, namespace: str) -> bool:
        """Returns whether FRR is down in this node's pod of FRR-K8s, which runs in `namespace`."""
        return any(key[0] == namespace for key in self._frr_down)

    def calico_pods(self) -> list[calico.Environment] | None:
        """
        Returns the autodetection variables of each calico-node pod on this node.

        The result is None until the API server has listed the pods or rejected the request.
        """
        if not self._pods.answered.is_set():
            return None
        return [variables for _, variables in sorted(self._calico.items())]

    def crio_ports(self) -> dict[str, Key]:
        """Returns the pod that has each host port that CRI-O has opened on all addresses of this node."""
        return {port: key for key, item in self._pods.objects.items() for port in item["crio_ports"]}

    async def list_pods(self) -> tuple[Pod, ...]:
        """
        Lists the node's pods from the API server, bypassing the cache.

        Raises:
            ApiError, ConfigError: the request failed (see `Client`).
        """
        listing = await self.client.listing(PODS, fields=self._pods.source.fields, keep=_reduce_object)
        return tuple(map(_parse_pod, listing.items))

    async def list_namespace(self, namespace: str, *, labels: str = "", fields: str = "") -> tuple[Pod, ...]:
        """Lists the matching pods of a namespace on all nodes. Raises the same errors as `list_pods`."""
        listing = await self.client.listing(
            PODS, namespace, labels=labels, fields=fields, keep=_reduce_object
        )
        return tuple(map(_parse_pod, listing.items))

    async def find(self, namespace: str, name: str, uid: str = "") -> PodLookup:
        """
        Looks up a pod and its namespace.

        If they are not cached, this method queries the API server for up to `wait_s`, but it does not wait if
        the permissions are missing. Unless the query times out, the namespace's data is no older than the
        pod's arrival on this node.

        Args:
            namespace: The name of the namespace.
            name: The name of the pod.
            uid: The UID that the container runtime uses. A pod with the same name but another UID does not
                match. If it is empty, any pod that is not being deleted matches.

        Returns:
            The pod and its namespace. If a timeout left either unknown, the result is a `TimedOutLookup`,
            and a warning is logged.
        """
        lookup = await self._find(namespace, name, uid)
        if isinstance(lookup, TimedOutLookup):
            detail = (
                f"the API server did not return this pod's metadata within {self.wait_s:g} s, so its labels "
                "and annotations, or those of its namespace, have no effect on its addresses"
            )
            self._report(Report.warning("pod-unknown", pod=f"{namespace}/{name}", detail=detail))
        return lookup

    async def look_up(self, namespace: str, name: str, uid: str) -> PodLookup | None:
        """
        Looks up a pod like `find`, but logs no warning and never returns an uncertain result.

        Returns None if the caller should retry, because the API server does not respond or denies the
        request, as it can while it starts. A result without a pod means that the pod does not exist.
        """
        lookup = await self._find(namespace, name, uid)
        if lookup.pod is not None:
            return lookup if lookup.namespace is not None else None
        try:
            async with asyncio.timeout(self.wait_s):
                item = await self._read(PODS, name, namespace, _retry_delays())
        except (ForbiddenError, TimeoutError):
            return None
        return None if _matching_pod(item, uid) else lookup

    async def _find(self, namespace: str, name: str, uid: str) -> PodLookup:
        """Looks up a pod like `find`, without logging a warning."""
        pod, now = _matching_pod(self._pods.objects.get((namespace, name)), uid), time.monotonic()
        since = self._arrivals[namespace, name][1] if pod else now
        is_late = False
        if pod is None or self._requested_at(namespace) < since:
            self._namespaces_in_use.append(namespace)
            try:
                async with asyncio.timeout(self.wait_s), asyncio.TaskGroup() as group:
                    group.create_task(self._read_namespace(namespace, since, _retry_delays()))
                    with suppress(ForbiddenError):
                        pod = pod or _matching_pod(
                            await self._read(PODS, name, namespace, _retry_delays()), uid
                        )
            except TimeoutError:
                is_late = True
            finally:
                self._namespaces_in_use.remove(namespace)
        elif self._requested_at(namespace) < now - REREAD_S:
            self._prefetch_queue.put_nowait((namespace, now))
        read = self._namespaces.get(namespace)
        kind = TimedOutLookup if (is_late or self._revoked_at >= now) and not (pod and read) else PodLookup
        return kind(pod, read.namespace if read else None)

    def _requested_at(self, namespace: str) -> float:
        """Returns when the cached copy of a namespace was requested, or minus infinity if there is none."""
        return self._namespaces[namespace].asked_at if namespace in self._namespaces else -math.inf

    async def _read_namespace(self, name: str, since: float, pause_s: Callable[[], float]) -> None:
        """Caches a namespace unless it was read since `since`. If access is denied, the old copy stays."""
        if self._requested_at(name) < since:
            asked_at = time.monotonic()
            with suppress(ForbiddenError):
                item = await self._read(NAMESPACES, name, None, pause_s)
                if self._requested_at(name) < asked_at:
                    self._namespaces[name] = _CachedNamespace(
                        _parse_namespace(item) if item else None, asked_at
                    )

    async def _read(
        self, kind: Kind, name: str, namespace: str | None, pause_s: Callable[[], float]
    ) -> Object | None:
        """
        Reads an object, and retries until the API server responds. Returns None if it does not exist.

        Raises:
            ForbiddenError: the permission is missing. This is not remembered, because an API server that is
                starting can return the same error.
        """
        while True:
            try:
                item = _reduce_object(await self.client.get(kind, name, namespace))
            except NotFoundError:
                return None
            except ForbiddenError as error:
                if kind in self._permitted or (kind == PODS and self._pods.synced.is_set()):
                    self._revoked_at = time.monotonic()
                self._warn(error)
                raise
            except (ApiError, ConfigError):
                await asyncio.sleep(pause_s())
            else:
                self._permitted.add(kind)
                return item

    def _warn(self, error: ApiError | ConfigError) -> None:
        """Logs a missing permission once, and ignores other errors."""
        if isinstance(error, ForbiddenError) and not self._has_warned:
            self._has_warned = True
            detail = (
                f"{error}. So labels and annotations of pods and namespaces have no effect on addresses. To "
                "grant the RBAC permissions, apply the manifest of this version"
            )
            self._report(Report.warning("pods-unread", detail=detail))


def _matching_pod(item: Object | None, uid: str) -> Pod | None:
    """Returns the pod if it matches `uid` as `PodCache.find` describes, and otherwise None."""
    if not item:
        return None
    pod = _parse_pod(item)
    is_match = pod.has_uid(uid) if uid else not pod.deleted_at
    return pod if is_match else None


def _retry_delays() -> Callable[[], float]:
    """Returns a function that gives the next retry delay on each call, doubling from `PAUSE_S`."""
    return (Retry(PAUSE_S, doublings=number).pause_s for number in itertools.count()).__next__


def _reduce_object(item: Object) -> Object:
    """Returns a pod or namespace with only the fields that this module uses."""
    metadata, spec, status = item["metadata"], item.get("spec") or {}, item.get("status") or {}
    annotations = metadata.get("annotations") or {}
    metadata_keys = (
        "namespace",
        "name",
        "generateName",
        "uid",
        "resourceVersion",
        "labels",
        "creationTimestamp",
        "deletionTimestamp",
        "ownerReferences",
    )
    return {
        "metadata": {
            **{key: metadata[key] for key in metadata_keys if key in metadata},
            "annotations": {key: text for key, text in annotations.items() if key != LAST_APPLIED},
        },
        "spec": {"hostNetwork": spec.get("hostNetwork", False)},
        "status": {"podIPs": status.get("podIPs") or []},
        "has_current_addresses": has_current_addresses(item),
        "has_ended": status.get("phase") in TERMINAL_PHASES,
        "is_ready": condition_of(item, "Ready").get("status") == "True"
        and "deletionTimestamp" not in metadata,
        "calico": calico.environment_of(item),
        "is_frr_down": frr.is_down_in(item),
        "crio_ports": host_ports.crio_ports_of(item),
    }


def _parse_pod(item: Object) -> Pod:
    metadata, status = item["metadata"], item["status"]
    owners = metadata.get("ownerReferences") or ()
    return Pod(
        metadata["namespace"],
        metadata["name"],
        metadata["uid"],
        metadata.get("labels") or {},
        metadata["annotations"],
        tuple(address["ip"] for address in status["podIPs"] if address.get("ip")),
        bool(item["spec"]["hostNetwork"]),
        item["has_current_addresses"],
        metadata.get("deletionTimestamp") or "",
        _has_stable_name(metadata),
        any((owner.get("apiVersion"), owner["kind"]) == ("apps/v1", "StatefulSet") for owner in owners),
        metadata.get("creationTimestamp") or "",
        item["has_ended"],
    )


def _has_stable_name(metadata: Object) -> bool:
    kinds = {owner["kind"] for owner in metadata.get("ownerReferences") or ()}
    if "StatefulSet" in kinds:  # its pods have a `generateName` too, and an ordinal can have five digits
        return True
    name, prefix = metadata["name"], metadata.get("generateName", "")[:GENERATE_NAME_MAX]
    is_generated = prefix and name.startswith(prefix) and RANDOM_SUFFIX.fullmatch(name, len(prefix))
    return not is_generated and kinds.isdisjoint(RENAMING_OWNER_KINDS)


def _parse_namespace(item: Object) -> Namespace:
    metadata = item["metadata"]
    return Namespace(metadata["name"], metadata.get("labels") or {}, metadata["annotations"])
