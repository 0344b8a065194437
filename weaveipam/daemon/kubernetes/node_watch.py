"""
Watches this daemon's Node object, and passes its labels, `podCIDRs` and cordon state to the daemon.

The labels and `podCIDRs` are stored for the next start. The cordon state is not, because a cordoned daemon
gives its free addresses away, and a daemon that starts without the API server should have addresses.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from ring.address import Family, Range, format_range, parse_cidr
from weaveipam.core.protocol.effects import Report
from weaveipam.core.protocol.requests import Ask, Refusal
from weaveipam.core.protocol.requests.settings import Join, SetCordoned, SetNodeLabels, SetPodCidrs, Setting
from weaveipam.core.settings import NodeSettings
from weaveipam.daemon.kubernetes.services import calico
from weaveipam.errors import ConfigError
from weaveipam.kube.client import (
    NODES,
    ApiError,
    ApiUnreachableError,
    Client,
    ForbiddenError,
    NotFoundError,
    Object,
)
from weaveipam.kube.informer import Informer, Source
from weaveipam.kube.node import is_cordoned, is_network_unavailable, is_terminating
from weaveipam.system import files

UID_NAME = "node-uid"
"""The file in the data directory that stores the UID that the Node had at the last start."""
LATEST_UID_NAME = "node-uid-latest"
"""The file in the data directory that stores the UID of a Node that was recreated while the daemon ran."""
LABELS_NAME = "node-labels"
"""The file in the data directory that stores the Node's labels, as a JSON object."""
POD_CIDRS_NAME = "pod-cidrs"
"""The file in the data directory that stores the Node's `podCIDRs`, one per line."""
RETRY_S = 5.0
"""Seconds before a request that the daemon has rejected is retried."""


class NodeWatch:
    """Watches the Node called `name`. The client needs permission to list and watch Nodes."""

    def __init__(
        self, client: Client, name: str, data_dir: Path, ask: Ask, report: Callable[[Report], None]
    ) -> None:
        self.addresses: Sequence[str] = ()
        """The `InternalIP` addresses in the Node's status."""
        self.is_cordoned = False
        self.is_network_unavailable = False
        self.calico: dict[int, str] | None = None
        """Calico's addresses for this node, by IP version. None until the Node has been read."""
        self.on_change: Callable[[], None] = lambda: None
        """Called when `addresses`, `is_cordoned`, `is_network_unavailable` or `calico` has changed."""
        self.retry_s = RETRY_S
        # Only the first UID that this watch sees is used, so the initial list must not come from a stale
        # cache. A consistent list is cheap here, because the API server reads only one object.
        self._informer = Informer(
            client, Source(NODES, _reduce_node, fields=f"metadata.name={name}"), self._warn
        )
        self._name = name
        self._data_dir = data_dir
        self._ask = ask
        self._report = report
        self._warned_of: set[type[Exception]] = set()
        self._labels: dict[str, str] | None = None
        """The Node's labels. None until the Node has been read."""
        self._uid = ""
        self._has_pod_cidrs = False

    async def run(self) -> None:
        """Watches the Node and applies its changes until cancelled."""
        informer, changed = self._informer, asyncio.Event()
        self._labels, self._has_pod_cidrs = None, False  # a failed run may not have passed them on
        with informer.subscribed(lambda _: changed.set()):
            async with asyncio.TaskGroup() as group:
                group.create_task(informer.run())
                await informer.synced.wait()
                if not informer.objects:
                    self._warn(NotFoundError(f"there is no Node {self._name}"))
                while await changed.wait():
                    changed.clear()
                    if node := informer.objects.get(("", self._name)):
                        await self._apply(node)

    async def _apply(self, node: Object) -> None:
        """Stores the Node's current state, and passes it to the daemon."""
        state = node["addresses"], is_cordoned(node), node["is_network_unavailable"], node["calico"]
        if (self.addresses, self.is_cordoned, self.is_network_unavailable, self.calico) != state:
            self.addresses, self.is_cordoned, self.is_network_unavailable, self.calico = state
            self.on_change()
        uid = node["metadata"]["uid"]
        # This is checked only once per process, because a recreated Node usually gets a new daemon pod.
        if not self._uid:
            await self._join_if_new(uid)
        elif self._uid != uid:
            await self._store(LATEST_UID_NAME, uid)
        self._uid = uid
        if (labels := node["metadata"]["labels"]) != self._labels:
            self._labels = labels
            await self._store(LABELS_NAME, json.dumps(labels, sort_keys=True))
            await self._send_until_accepted(SetNodeLabels(tuple(sorted(labels.items()))))
        if node["spec"]["podCIDRs"] and not self._has_pod_cidrs:  # a Node's podCIDRs never change
            self._has_pod_cidrs, ranges = True, _parse_cidrs(node["spec"]["podCIDRs"])
            await self._store(POD_CIDRS_NAME, "".join(f"{format_range(*part)}\n" for part in ranges))
            await self._send_until_accepted(SetPodCidrs(ranges))
        # This is sent on every change of the Node, because the daemon loses the setting when its identity
        # changes.
        await self._send_until_accepted(
            SetCordoned(self.is_cordoned, may_stay=self.is_cordoned and not is_terminating(node))
        )

    async def _join_if_new(self, uid: str) -> None:
        """Makes a daemon that has left its cluster rejoin if its Node was recreated since the last start."""
        previous_uid = await asyncio.to_thread(stored_node_uid, self._data_dir)
        # The UID is stored last, so that the next process retries the join if this one is rejected or killed.
        if uid != previous_uid and not (previous_uid and isinstance(await self._ask(Join()), Refusal)):
            await self._store(UID_NAME, uid)

    async def _send_until_accepted(self, request: Setting) -> None:
        """Retries a request until the daemon accepts it. A daemon with a full disk rejects all requests."""
        while isinstance(await self._ask(request), Refusal):  # noqa: ASYNC110 - the daemon has no signal
            await asyncio.sleep(self.retry_s)

    async def _store(self, name: str, text: str) -> None:
        with suppress(OSError):  # the disk is full, so the next start has to ask the API server
            await asyncio.to_thread(files.replace, self._data_dir / name, text.encode(), 0o600)

    def _warn(self, error: ApiError | ConfigError) -> None:
        """
        Logs each kind of API error once, except an unreachable API server.

        Once the Node has been read, only missing permissions are logged.
        """
        is_unread = self._labels is None and not isinstance(error, ApiUnreachableError)
        if (is_unread or isinstance(error, ForbiddenError)) and type(error) not in self._warned_of:
            self._warned_of.add(type(error))
            self._report(Report.warning("node-unread", node=self._name, detail=str(error)))


def stored_node_uid(data_dir: Path, name: str = UID_NAME) -> str:
    """Returns the UID in the file `name`, by default that of the last start, or "" if it is unknown."""
    with suppress(OSError, ValueError):
        return _read(data_dir / name)
    return ""


def with_stored_node(settings: NodeSettings, data_dir: Path) -> NodeSettings:
    """Returns the settings with the Node's stored labels and `podCIDRs`. A damaged file is ignored."""
    allocation = settings.allocation
    with suppress(OSError, ValueError, AttributeError):
        labels = json.loads(_read(data_dir / LABELS_NAME))
        allocation = replace(allocation, object_labels=tuple(sorted(labels.items())))
    with suppress(OSError, ValueError):
        allocation = replace(allocation, pod_cidrs=_parse_cidrs(_read(data_dir / POD_CIDRS_NAME).split()))
    return replace(settings, allocation=allocation)


def _parse_cidrs(cidrs: Iterable[str]) -> tuple[tuple[Family, Range], ...]:
    return tuple(parse_cidr(cidr)[:2] for cidr in cidrs)


def _read(file: Path) -> str:
    return file.read_text().strip() if file.exists() else ""


def _reduce_node(node: Object) -> Object:
    """Returns a Node with only the fields that this module and `is_cordoned` read."""
    metadata = node["metadata"]
    identity = {key: metadata.get(key) for key in ("name", "uid", "resourceVersion", "deletionTimestamp")}
    spec = {key: (node.get("spec") or {}).get(key) for key in ("unschedulable", "taints", "podCIDRs")}
    entries = (node.get("status") or {}).get("addresses") or ()
    # A kubelet detects only `InternalIP` addresses on its own. An `ExternalIP` may be a Service address that
    # an operator has specified.
    addresses = [entry["address"] for entry in entries if entry["type"] == "InternalIP"]
    return {
        "metadata": {**identity, "labels": metadata.get("labels") or {}},
        "spec": spec,
        "addresses": addresses,
        "is_network_unavailable": is_network_unavailable(node),
        "calico": calico.addresses_of(node),
    }
