"""
Restricts the plaintext gRPC port to pods in certain namespaces, since its clients cannot send a token.

A caller is identified by its source address, because the daemons know which pod has each address. A TCP
client cannot spoof its address, since it has to receive the responses.
"""

from __future__ import annotations

import time
from collections.abc import Collection
from ipaddress import IPv6Address, ip_address
from urllib.parse import unquote

from weaveipam.client.errors import DaemonError, RefusedError
from weaveipam.client.internal_client import InternalClient
from weaveipam.core.protocol.refusals import Reason
from weaveipam.integrations.grpc.status import UNAUTHORIZED

WAIT_S = 2.0
"""Seconds that a lookup waits for unreachable daemons."""
ADMITTED_S = 60.0
"""Seconds for which an admitted connection is not checked again."""


class Callers:
    """Authorizes callers by looking up the pod that has their source address."""

    def __init__(self, daemon: InternalClient, namespaces: Collection[str]) -> None:
        self._daemon = daemon
        self._namespaces = namespaces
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
        label_sets = await self._labels_at(address)
        if not label_sets:
            detail = (
                f"weaveipam has not allocated {address}, so the client's namespace is unknown. Beside "
                "another pod network, replace --nephio-namespace of `weaveipam grpc` with a NetworkPolicy, "
                "as deploy/addon/grpc does."
            )
            raise RefusedError(UNAUTHORIZED, detail)
        if not all("pod" in labels and labels.get("namespace") in self._namespaces for labels in label_sets):
            detail = (
                f"{address} is not a pod in the namespace {' or '.join(self._namespaces)}. Specify the "
                "client's namespace with --nephio-namespace of `weaveipam grpc`."
            )
            raise RefusedError(UNAUTHORIZED, detail)
        self._admitted = {known: until for known, until in self._admitted.items() if now < until}
        self._admitted[peer] = now + ADMITTED_S

    async def _labels_at(self, address: str) -> list[dict[str, str]]:
        """Returns the labels of each allocation of an address. Raises `RefusedError` if that is unknown."""
        try:
            response = await self._daemon.lookup(address, partial=True, wait=WAIT_S)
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
        return [dict(allocation.labels) for allocation in response.allocations]


def address_of(peer: str) -> str:
    """
    Extracts the IP address from a gRPC peer string.

    Peer strings look like `ipv4:192.0.2.1:4000` or `ipv6:%5B2001:db8::1%5D:4000`.
    """
    host = unquote(peer).partition(":")[2].rpartition(":")[0]
    address = ip_address(host.strip("[]").partition("%")[0])
    return str(address.ipv4_mapped or address if isinstance(address, IPv6Address) else address)
