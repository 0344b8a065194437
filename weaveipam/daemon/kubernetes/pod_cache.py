"""
Caches the pods on this node and their namespaces, so that a CNI call rarely waits for the API server.

A watch keeps the pods in memory, and the namespace of each new pod is prefetched immediately. Both are
therefore usually cached before the pod requests its addresses. Only the fields that weaveipam needs are kept.

A copy on disk stands in for the watch after a restart. That matters at each reboot, because the kubelet can
start pods before kube-proxy has given the daemon a path to the API server.
"""

from __future__ import annotations

import asyncio
import itertools
import math
import re
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from weaveipam.core.protocol.effects import Report
from weaveipam.core.retry import Retry
from weaveipam.daemon.kubernetes.pods import Namespace, Pod, PodLookup, encode_pods, named_ports_of, read_pods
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
from weaveipam.system import files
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
STORE_S = 1.0
"""Minimum seconds between two writes of the copy on disk."""
UNREACHABLE_CAUSES = "so the API server or this node's kube-proxy may be down"
"""The end of the error for a lookup that timed out. A pod's events have no other hint."""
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
        file: Where to keep the copy on disk, or None to keep none.
    """

    def __init__(
        self,
        client: Client,
        node: str,
        report: Callable[[Report], None],
        wait_s: float = WAIT_S,
        file: Path | None = None,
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
        self.on_pod: Callable[[Key], None] = lambda _: None
        """Called after a pod has been added, changed or deleted."""
        self._file = file
        self._has_unstored = asyncio.Event()
        pods, namespaces = read_pods(file) if file else ((), ())
        self._stored = {(pod.namespace, pod.name): pod for pod in pods}
        """The pods from before the restart, which count only until the API server has listed the pods."""
        self._namespaces = {it.name: _CachedNamespace(it, -math.inf) for it in namespaces}
        self._namespaces_in_use: list[str] = []
        """
        The namespaces that lookups in progress are waiting for.

        They must not be evicted from the cache, even if the watch has not delivered any of their pods yet.
        """
        self._prefetch_queue: asyncio.Queue[tuple[str, float]] = asyncio.Queue()
        """The namespaces to prefetch, each with a time. One that was read since that time is skipped."""
        self._has_warned = False

    async def follow(self) -> None:
        """Watches the pods and prefetches their namespaces until cancelled."""
        with self._pods.subscribed(self._note_pod):
            async with asyncio.TaskGroup() as group:
                group.create_task(self._pods.run())
                if self._file is not None:
                    group.create_task(self._store(self._file))
                await self._prefetch_namespaces()

    def _note_pod(self, key: Key) -> None:
        """Updates the derived state after the watch has added, changed or deleted a pod."""
        item, was_ready = self._pods.objects.get(key), self.is_daemon_ready()
        self._has_unstored.set()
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
        self.on_pod(key)

    async def _prefetch_namespaces(self) -> None:
        while True:
            name, since = await self._prefetch_queue.get()
            await self._read_namespace(name, since, Backoff(INITIAL_BACKOFF_S, MAX_BACKOFF_S).next_s)

    async def _store(self, file: Path) -> None:
        """Keeps the copy on disk up to date. If a write fails, the last copy stays until the next change."""
        await self._pods.synced.wait()
        while True:
            self._has_unstored.clear()
            pods = [pod for pod in self.pods() if not (pod.host_network or pod.has_ended)]
            cached = (self._namespaces.get(name) for name in sorted({pod.namespace for pod in pods}))
            namespaces = [it.namespace for it in cached if it and it.namespace]
            with suppress(OSError):
                await asyncio.to_thread(files.put, file, encode_pods(pods, namespaces), 0o600)
            await asyncio.sleep(STORE_S)
            await self._has_unstored.wait()

    def pods(self) -> tuple[Pod, ...]:
        """
        Returns the cached pods, which are out of date while the API server is down.

        During that time, new pods are missing and deleted pods remain.
        """
        return tuple(map(_parse_pod, self._pods.objects.values()))

    def get(self, namespace: str, name: str, uid: str = "") -> Pod | None:
        """Returns the last known state of a pod, without a request. The arguments are as for `find`."""
        if item := self._pods.objects.get((namespace, name)):
            return _matching_pod(_parse_pod(item), uid)
        return None if self.is_synced else _matching_pod(self._stored.get((namespace, name)), uid)

    @property
    def is_synced(self) -> bool:
        """Whether the API server has listed the pods."""
        return self._pods.synced.is_set()

    async def wait_until_synced(self) -> None:
        """Returns once the API server has listed the pods."""
        await self._pods.synced.wait()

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
            The pod and its namespace. If the query fails, their last known state is used, if there is one.
        """
        key, now = (namespace, name), time.monotonic()
        item = self._pods.objects.get(key)
        pod = _matching_pod(_parse_pod(item) if item else None, uid)
        since = self._arrivals[key][1] if pod else now
        error = ""
        if pod is None or self._requested_at(namespace) < since:
            pod, error = await self._query(key, uid, pod, since)
        elif self._requested_at(namespace) < now - REREAD_S:
            self._prefetch_queue.put_nowait((namespace, now))
        read_at = since if pod or not error else -math.inf
        if error and pod is None and not self.is_synced:
            pod = _matching_pod(self._stored.get(key), uid)
        cached = self._namespaces.get(namespace)
        found = cached.namespace if cached else None
        return PodLookup(pod, found, "" if pod and found else error, read_at)

    async def _query(self, key: Key, uid: str, pod: Pod | None, since: float) -> tuple[Pod | None, str]:
        """Caches a pod's namespace, and reads the pod unless `pod` is given. Returns it with any error."""
        namespace, name = key
        error = ""
        self._namespaces_in_use.append(namespace)
        try:
            async with asyncio.timeout(self.wait_s), asyncio.TaskGroup() as group:
                group.create_task(self._read_namespace(namespace, since, _retry_delays()))
                try:
                    if pod is None and (item := await self._read(PODS, name, namespace, _retry_delays())):
                        pod = _matching_pod(_parse_pod(item), uid)
                except ForbiddenError as denial:
                    error = str(denial)
        except TimeoutError:
            return pod, error or f"no response within {self.wait_s:g} s, {UNREACHABLE_CAUSES}"
        finally:
            self._namespaces_in_use.remove(namespace)
        if not error and self._requested_at(namespace) < since:
            error = "the RBAC permission to get namespaces is missing"
        return pod, error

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
                    self._has_unstored.set()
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
                return _reduce_object(await self.client.get(kind, name, namespace))
            except NotFoundError:
                return None
            except ForbiddenError as error:
                self._warn(error)
                raise
            except (ApiError, ConfigError):
                await asyncio.sleep(pause_s())

    def _warn(self, error: ApiError | ConfigError) -> None:
        """Logs a missing permission once, and ignores other errors."""
        if isinstance(error, ForbiddenError) and not self._has_warned:
            self._has_warned = True
            detail = (
                f"{error}. So new pods get no addresses. To "
                "grant the RBAC permissions, apply the manifest of this version"
            )
            self._report(Report.warning("pods-unread", detail=detail))


def _matching_pod(pod: Pod | None, uid: str) -> Pod | None:
    """Returns the pod if it matches `uid` as `PodCache.find` describes, and otherwise None."""
    if pod is None:
        return None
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
        "named_ports": named_ports_of(spec),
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
        ports=item["named_ports"],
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
