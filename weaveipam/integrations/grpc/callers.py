"""
Restricts the plaintext gRPC port to pods in certain namespaces, since its clients cannot send a token.

A caller is identified by its source address. The daemons know the pods that got their address from weaveipam,
even while the API server is down, and ask the API server about the others. A TCP client cannot spoof its
address, since it has to receive the responses.
"""

from __future__ import annotations

import time
from collections.abc import Collection
from ipaddress import IPv6Address, ip_address
from urllib.parse import unquote

from weaveipam.client.errors import DaemonError, RefusedError
from weaveipam.client.internal_client import InternalClient
from weaveipam.client.results import Allocation
from weaveipam.core.protocol.keys import CNI
from weaveipam.core.protocol.refusals import Reason
from weaveipam.integrations.grpc.status import UNAUTHORIZED

WAIT_S = 2.0
"""Seconds that a lookup waits for unreachable daemons, or for the kubelet to report a new pod's address."""
ADMITTED_S = 60.0
"""Seconds for which an admitted connection is not checked again."""


class Callers:
    """Authorizes callers by looking up the pod that has their source address."""

    def __init__(self, daemon: InternalClient, namespaces: Collection[str], wait_s: float = WAIT_S) -> None:
        self._daemon = daemon
        self._namespaces = namespaces
        self._wait_s = wait_s
        self._admitted: dict[str, float] = {}
        """
        The monotonic time at which each peer's admission expires.

        The key includes the port, so a new pod that reuses the address is looked up again.
        """

    async def admit(self, peer: str) -> None:
        """Raises `RefusedError` unless `peer`, a gRPC peer string, is a pod in an allowed namespace."""
        now = time.monotonic()
        if now < self._admitted.get(peer, now):
            return
        address = address_of(peer)
        if not await self._is_allowed(address):
            detail = (
                f"{address} is not known as the address of a pod in the namespace "
                f"{' or '.join(self._namespaces)}. Specify the client's namespace with --nephio-namespace of "
                "`weaveipam grpc`. The client must not use hostNetwork, and its address must not be "
                "masqueraded."
            )
            raise RefusedError(UNAUTHORIZED, detail)
        self._admitted = {known: until for known, until in self._admitted.items() if now < until}
        self._admitted[peer] = now + ADMITTED_S

    async def _is_allowed(self, address: str) -> bool:
        """Returns whether only allowed pods have an address. Raises `RefusedError` if that is unknown."""
        allocations = await self._allocations_at(address)
        if allocations and all(self._is_of_allowed_pod(allocation) for allocation in allocations):
            return True
        # An allocation is more current than a pod's status. But a tenant's secondary network may overlap
        # another pod network, and must not lock out that network's pods.
        if not all(map(_is_secondary, allocations)):
            return False
        pods = await self._daemon.find_pods(address, self._namespaces, self._wait_s)
        return bool(pods) and all(pod.partition("/")[0] in self._namespaces for pod in pods)

    def _is_of_allowed_pod(self, allocation: Allocation) -> bool:
        return "pod" in allocation.labels and allocation.labels.get("namespace") in self._namespaces

    async def _allocations_at(self, address: str) -> list[Allocation]:
        """Returns the allocations of an address. Raises `RefusedError` if they are unknown."""
        try:
            response = await self._daemon.lookup(address, partial=True, wait=self._wait_s)
        except DaemonError as error:
            if error.reason in {Reason.NOT_FOUND, Reason.NO_SUCH_POOL}:
                return []
            raise
        if not response.allocations and response.unanswered:
            detail = (
                f"the pod with the address {address} is not known, because some daemons are unreachable. "
                "Call again."
            )
            raise RefusedError(Reason.NOT_READY, detail)
        return [*response.allocations]


def _is_secondary(allocation: Allocation) -> bool:
    """Returns whether an allocation is for a secondary interface. A CNI key ends with the interface."""
    return allocation.key.startswith(CNI) and not allocation.key.endswith("/eth0")


def address_of(peer: str) -> str:
    """
    Extracts the IP address from a gRPC peer string.

    Peer strings look like `ipv4:192.0.2.1:4000` or `ipv6:%5B2001:db8::1%5D:4000`.
    """
    host = unquote(peer).partition(":")[2].rpartition(":")[0]
    address = ip_address(host.strip("[]").partition("%")[0])
    return str(address.ipv4_mapped or address if isinstance(address, IPv6Address) else address)
