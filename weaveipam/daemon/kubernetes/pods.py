"""What a daemon knows about a pod and its namespace, and the copy of it on disk."""

from __future__ import annotations

import json
import math
import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, fields
from itertools import repeat
from pathlib import Path
from typing import NamedTuple

from weaveipam.kube.client import Object

FILE_NAME = "pods.json"
"""The file in the data directory from which pods can restart while the API server is unreachable."""
MIRROR_ANNOTATION = "kubernetes.io/config.mirror"
"""
The annotation that contains the UID that the kubelet assigns to a static pod.

The mirror pod in the API server has a different UID.
"""
_STATIC_UID = re.compile(r"[0-9a-f]{32}")
"""The hash that the kubelet uses as a static pod's UID. The API server's UIDs contain hyphens."""


def is_static_uid(uid: str) -> bool:
    """Returns whether the UID that a container runtime uses is that of a static pod."""
    return _STATIC_UID.fullmatch(uid) is not None


class NamedPort(NamedTuple):
    """A port of a container, to which a NetworkPolicy can refer by its name."""

    protocol: str
    name: str
    number: int


def named_ports_of(spec: Object) -> tuple[NamedPort, ...]:
    """Returns the named ports in a pod's `spec`. As for a Service, those of sidecars count too."""
    sidecars = (it for it in spec.get("initContainers") or () if it.get("restartPolicy") == "Always")
    return tuple(
        NamedPort(port.get("protocol", "TCP"), port["name"], port["containerPort"])
        for container in (*(spec.get("containers") or ()), *sidecars)
        for port in container.get("ports") or ()
        if port.get("name")
    )


@dataclass(frozen=True, slots=True)
class Namespace:
    """The fields of a Kubernetes namespace that affect address allocation."""

    name: str
    labels: Mapping[str, str]
    annotations: Mapping[str, str]


@dataclass(frozen=True, slots=True)
class Pod:
    """The fields of a Kubernetes pod that affect address allocation and NetworkPolicies."""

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
    has_known_labels: bool = True
    """False if only the container runtime has described the pod, which sends nothing but annotations."""
    ports: tuple[NamedPort, ...] = ()

    def has_uid(self, uid: str) -> bool:
        """Returns whether a container runtime may know the pod by this UID."""
        return uid in (self.uid, self.annotations.get(MIRROR_ANNOTATION))


class PodLookup(NamedTuple):
    """The result of a pod lookup. The pod or its namespace is None if it was not found."""

    pod: Pod | None
    namespace: Namespace | None
    error: str = ""
    """Why the API server did not return what is missing. If this is empty, what is missing does not exist."""
    read_at: float = -math.inf
    """The monotonic time at which the API server first responded about the pod, or else minus infinity."""


def encode_pods(pods: Iterable[Pod], namespaces: Iterable[Namespace]) -> bytes:
    """Returns the content of `FILE_NAME`. It omits the pods' status, which changes often."""
    unset = {"addresses": (), "has_current_addresses": False}
    entries = [_fields_of(pod) | unset for pod in pods]
    # COMPAT(0.13.0, running): it rejects a pod with an unknown field, so the ports have their own list.
    ports = [entry.pop("ports") for entry in entries]
    return json.dumps(
        {"pods": entries, "ports": ports, "namespaces": [*map(_fields_of, namespaces)]}
    ).encode()


def _fields_of(item: Pod | Namespace) -> dict[str, object]:
    return {field.name: getattr(item, field.name) for field in fields(item)}  # `asdict` makes deep copies


def read_pods(path: Path) -> tuple[list[Pod], list[Namespace]]:
    """Returns the stored pods and namespaces, or none if the file is missing or damaged."""
    try:
        stored = json.loads(path.read_bytes())
        pods = [
            Pod(**pod | {"addresses": (), "ports": tuple(map(NamedPort._make, ports))})
            for pod, ports in zip(stored["pods"], stored.get("ports", repeat(())), strict=False)
        ]
        return pods, [Namespace(**it) for it in stored["namespaces"]]
    except (OSError, ValueError, KeyError, TypeError):
        return [], []
