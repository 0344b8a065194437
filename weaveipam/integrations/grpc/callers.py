"""
Admits the pods of some namespaces to the port without TLS, whose clients cannot send a token.

The daemons know which pod has an address. A client of TCP cannot forge it, because it needs the answers.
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
"""Seconds for which a lookup waits for daemons that are away."""
ADMITTED_S = 60.0
"""Seconds for which the calls of a connection need no further lookup."""


class Callers:
    """Looks up the pods that call."""

    def __init__(self, daemon: InternalClient, namespaces: Collection[str]) -> None:
        self._daemon = daemon
        self._namespaces = namespaces
        self._admitted: dict[str, float] = {}
        """Until when, by address and port. So a new pod with the same address is looked up again."""

    async def admit(self, peer: str) -> None:
        """Raises `RefusedError` unless a peer, as gRPC writes it, is a pod of one of the namespaces."""
        now = time.monotonic()
        if now < self._admitted.get(peer, now):
            return
        address = address_of(peer)
        users = await self._users(address)
        if not users or not all(
            "pod" in user and user.get("namespace") in self._namespaces for user in users
        ):
            detail = (
                f"{address} is no pod of the namespace {' or '.join(self._namespaces)}. "
                "Name the client's namespace with --nephio-namespace of `weaveipam grpc`."
            )
            raise RefusedError(UNAUTHORIZED, detail)
        self._admitted = {known: until for known, until in self._admitted.items() if now < until}
        self._admitted[peer] = now + ADMITTED_S

    async def _users(self, address: str) -> list[dict[str, str]]:
        """The labels of the allocations that have an address. Raises as `admit`."""
        try:
            response = await self._daemon.lookup(address, partial=True, wait=WAIT_S)
        except DaemonError as error:
            if error.reason in {Reason.NOT_FOUND, Reason.NO_SUCH_POOL}:
                return []
            raise
        if not response.allocations and response.unanswered:
            detail = f"the pod with the address {address} is not known, because daemons are away. Call again."
            raise RefusedError(Reason.NOT_READY, detail)
        return [dict(allocation.labels) for allocation in response.allocations]


def address_of(peer: str) -> str:
    """The address in a text such as `ipv4:192.0.2.1:4000` or `ipv6:%5B2001:db8::1%5D:4000`."""
    host = unquote(peer).partition(":")[2].rpartition(":")[0]
    address = ip_address(host.strip("[]").partition("%")[0])
    return str(address.ipv4_mapped or address if isinstance(address, IPv6Address) else address)
