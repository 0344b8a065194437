"""
Finds the pods that still have addresses of a daemon that has lost its disk.

The disk can be lost while the host goes on running.  The new daemon knows nothing of the pods from before, so
after a removal other pods would get their addresses.  The API server has the addresses of all pods.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from typing import Any

from ring.address import parse_address, parse_range
from weaveipam.kube.client import Object

NETWORK_STATUS = "k8s.v1.cni.cncf.io/network-status"
"""The annotation in which Multus lists the addresses of all interfaces of a pod."""

_ENDED = ("Succeeded", "Failed")
"""Phases in which a pod still shows addresses that it no longer has."""


def pods_of(identity: str, pods: Collection[Object], runs: Collection[Mapping[str, Any]]) -> list[str]:
    """
    The pods with an address that an identity owns in any network, as `NAMESPACE/NAME`; sorted.

    Args:
        identity: Of a daemon.
        pods: Those of its node.
        runs: The owners of addresses, as *runs* of the HTTP API.
    """
    owned = [
        parse_range(run["range"]) for run in runs if f"{run['owner']}#{run['owner_incarnation']}" == identity
    ]
    return sorted(
        f"{pod['metadata']['namespace']}/{pod['metadata']['name']}"
        for pod in pods
        if not pod["spec"].get("hostNetwork") and pod["status"].get("phase") not in _ENDED
        if any(
            family is its and address in addresses
            for family, address in _addresses(pod)
            for its, addresses in owned
        )
    )


def _addresses(pod: Object) -> Iterator[tuple[object, int]]:
    yield from (parse_address(entry["ip"]) for entry in pod["status"].get("podIPs") or ())
    with suppress(ValueError, TypeError, AttributeError):  # users can write any annotation
        for interface in json.loads((pod["metadata"].get("annotations") or {}).get(NETWORK_STATUS, "[]")):
            yield from map(parse_address, interface.get("ips") or ())
