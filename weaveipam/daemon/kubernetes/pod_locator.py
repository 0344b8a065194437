"""
Finds the pod that sends from an address, whichever pod network has assigned it.

Nothing is watched, so only a daemon that is asked causes load on the API server.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Collection
from typing import NamedTuple

from ring.address import format_address, parse_address
from weaveipam.daemon.kubernetes.check.object_helpers import seconds_since
from weaveipam.kube.client import ANY_VERSION, PODS, Client, Object
from weaveipam.kube.pod_addresses import may_have_sandbox

REREAD_S = 1.0
"""Seconds for which the pods of the namespaces are cached, because any pod can cause a lookup."""


class _Sender(NamedTuple):
    """A pod that can send from its own addresses."""

    namespace: str
    name: str
    node: str
    addresses: tuple[str, ...]
    """The addresses in the pod's status, starting with `status.podIP`."""


class PodLocator:
    """Looks up pods by the addresses in their status. Annotations are ignored, because tenants write them."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._reading = asyncio.Lock()
        self._namespaces: Collection[str] = ()
        self._senders: list[_Sender] = []
        self._read_at = -math.inf

    async def find(self, address: str, namespaces: Collection[str], wait_s: float) -> list[str]:
        """
        Returns the pods that report an address, as `NAMESPACE/NAME`, if one of them is in `namespaces`.

        There are several if the status of one is outdated, as after a reboot. Waits up to `wait_s` for the
        first, because a pod can start before its kubelet reports its address. API client errors propagate.
        """
        deadline = time.monotonic() + wait_s
        while not (pods := [pod for pod in await self._senders_in(namespaces) if address in pod.addresses]):
            if (left_s := deadline - time.monotonic()) <= 0:
                return []
            await asyncio.sleep(min(REREAD_S, left_s))
        # No field selector matches the second family of a pod. Most pod networks reuse it on the same node.
        is_primary = pods[0].addresses[0] == address
        fields = f"status.podIP={address}" if is_primary else f"spec.nodeName={pods[0].node}"
        pods += await self._list(None, fields, ANY_VERSION)
        return sorted({f"{pod.namespace}/{pod.name}" for pod in pods if address in pod.addresses})

    async def _senders_in(self, namespaces: Collection[str]) -> list[_Sender]:
        async with self._reading:
            if namespaces != self._namespaces or time.monotonic() >= self._read_at + REREAD_S:
                self._senders = [pod for namespace in namespaces for pod in await self._list(namespace)]
                self._namespaces, self._read_at = namespaces, time.monotonic()
            return self._senders

    async def _list(self, namespace: str | None, fields: str = "", since: str = "") -> list[_Sender]:
        listing = await self._client.listing(PODS, namespace, fields=fields, keep=_if_sender, since=since)
        return [item["sender"] for item in listing.items if item]


def _if_sender(pod: Object) -> Object:
    """Returns the fields that are needed, or nothing if the addresses in a pod's status are not its own."""
    metadata, spec = pod["metadata"], pod["spec"]
    # The timestamp is the end of the grace period. A pod on a node that is down outlasts it.
    is_overdue = "deletionTimestamp" in metadata and seconds_since(metadata["deletionTimestamp"]) > 0
    if spec.get("hostNetwork") or is_overdue or not may_have_sandbox(pod):
        return {}
    addresses = tuple(format_address(*parse_address(it["ip"])) for it in pod["status"].get("podIPs") or ())
    return {"sender": _Sender(metadata["namespace"], metadata["name"], spec.get("nodeName", ""), addresses)}
