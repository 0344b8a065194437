"""Stores what the election needs after a restart, even if the API server is unreachable then."""

from __future__ import annotations

import contextlib
import json
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple

from weaveipam.client.responses import CalicoDetection
from weaveipam.daemon.kubernetes.services.cache import parse_addresses
from weaveipam.daemon.kubernetes.services.forwarding import Forwarded
from weaveipam.daemon.kubernetes.services.model import AnnouncedService
from weaveipam.kube.service_status import Announced, announcers_from, with_layer2
from weaveipam.system import files

FILE_NAME = "announced-services"
"""
The file in the data directory that stores the latest `Snapshot`, as a JSON array.

Its elements are the Services, an unused object, `servers`, `hosts`, `calico`, the addresses for
`with_layer2` (now always empty), each Service's `backends`, and `forwarded`.
"""
PREREQUISITES_FILE = "prerequisites"
"""The file that stores `ElectionStateMachine.prerequisites`. It is separate, so that it can be deleted."""


class Snapshot(NamedTuple):
    """The Kubernetes state that the election depends on, at one point in time."""

    services: Sequence[AnnouncedService]
    servers: Sequence[str] = ()
    """The addresses of the API server."""
    hosts: Mapping[str, str] = {}
    """The address of each member that has a profile, by name."""
    calico: Sequence[CalicoDetection] = ()
    """
    Calico's address autodetection.

    It is stored because, after a reboot, addresses can be added before the Node has been read.
    """
    forwarded: Forwarded = Forwarded()


class SnapshotWriter:
    """Stores snapshots in a file. It encodes only the Services that have changed since the last one."""

    def __init__(self, file: Path) -> None:
        self._file = file
        self._encoded: dict[str, tuple[AnnouncedService, str]] = {}

    def write(self, snapshot: Snapshot) -> None:
        """Stores a snapshot for a start without the API server. If the disk is full, the last one stays."""
        with contextlib.suppress(OSError):
            if snapshot.services:
                files.replace(self._file, self._encode(snapshot).encode(), 0o600)
            else:
                self._file.unlink(missing_ok=True)

    def _encode(self, snapshot: Snapshot) -> str:
        self._encoded = {service.name: self._encode_service(service) for service in snapshot.services}
        services = ",".join(text for _, text in self._encoded.values())
        backends = {service.name: service.backends for service in snapshot.services}
        others: list[object] = [{}, snapshot.servers, snapshot.hosts, snapshot.calico, [], backends]
        others.append(snapshot.forwarded)
        return f"[[{services}],{','.join(map(json.dumps, others))}]"

    def _encode_service(self, service: AnnouncedService) -> tuple[AnnouncedService, str]:
        known = self._encoded.get(service.name)
        if known is not None and known[0] is service:
            return known
        return service, json.dumps(service[:-3])


def read_snapshot(file: Path) -> Snapshot | None:
    """Returns the snapshot that a `SnapshotWriter` stored, or None if the file cannot be read."""
    try:
        stored = json.loads(file.read_bytes())
        entries, _, servers, hosts, calico, layer2, backends, chains = _completed(stored)
        layer2 = set(layer2)
        services = [
            AnnouncedService(name, with_layer2((Announced(*entry) for entry in addresses), layer2), *more)
            for name, addresses, *more in entries
        ]
        services = [
            it._replace(announcers=announcers_from(it.announcers), backends=backends.get(it.name, 0))
            for it in services
        ]
        forwarded = Forwarded(*map(dict, chains))
        return Snapshot(services, servers and parse_addresses(servers), dict(hosts), tuple(calico), forwarded)
    except (OSError, ValueError, TypeError, LookupError, AttributeError):
        return None


def _completed(stored: Sequence[Any]) -> list[Any]:
    """
    Returns the eight elements of a stored snapshot.

    COMPAT(0.13.0, stored): later elements may be missing, and the second may have the pod of each member,
    whose address stands in for `hosts`.
    """
    elements: list[Any] = [*stored, *((), {}, (), (), {}, ())[len(stored) - 2 :]][:8]
    elements[3] = elements[3] or {name: pod[0][0] for name, pod in stored[1].items() if pod[0]}
    return elements


def write_prerequisites(file: Path, prerequisites: Mapping[str, bool]) -> None:
    """Stores the prerequisites, unless the disk is full."""
    with contextlib.suppress(OSError):
        files.replace(file, json.dumps(prerequisites).encode(), 0o600)


def read_prerequisites(file: Path) -> dict[str, bool]:
    """Returns what `write_prerequisites` stored, or nothing if the file cannot be read."""
    try:
        return {name: bool(has) for name, has in json.loads(file.read_bytes()).items()}
    except (OSError, ValueError, AttributeError):
        return {}
