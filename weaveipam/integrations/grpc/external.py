"""
A client for PureLB's external IPAM protocol, which requests Service addresses from a gRPC server.

The controller uses this client for external service groups. `purelb` implements the server side.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterable, Sequence
from urllib.parse import quote

import grpc

from ring.address import Family, format_address, parse_address
from weaveipam.integrations.address_manager import (
    AddressRequest,
    ExternalIpam,
    FullError,
    ManagerError,
    ManagerUnavailableError,
    Usage,
)
from weaveipam.integrations.grpc import schemas
from weaveipam.integrations.grpc.schemas import Message

DEADLINE_S = 10.0
"""The deadline for each call, in seconds. PureLB uses the same value."""
RECONNECT_S = 1.5
"""Seconds that a call waits for a server that is not listening. This covers at least one reconnect."""
RETRY_S = 0.05
DETAIL_CHARACTERS_MAX = 500
"""The most characters quoted from a server's message, which ends up in Kubernetes events and conditions."""

_OPTIONS = (
    # By default, the channel would take up to two minutes to notice that the server is back.
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.max_reconnect_backoff_ms", 1000),
    # The default authority is the socket path, which some servers reject.
    ("grpc.default_authority", "localhost"),
)
_UNCERTAIN_CODES = {
    grpc.StatusCode.ABORTED,
    grpc.StatusCode.CANCELLED,
    grpc.StatusCode.DATA_LOSS,
    grpc.StatusCode.DEADLINE_EXCEEDED,
    grpc.StatusCode.INTERNAL,
    grpc.StatusCode.UNAVAILABLE,
    grpc.StatusCode.UNKNOWN,
}
"""The status codes after which the server may have executed the request. All others are rejections."""


class ExternalManager(ExternalIpam):
    """
    One pool of an external gRPC server.

    Reuse the instance for as long as the pool is needed, because grpcio leaks memory with each channel.
    """

    def __init__(self, socket: str, pool: str, deadline_s: float = DEADLINE_S) -> None:
        """
        Creates the client, which connects on the first call and reconnects after a server restart.

        Args:
            socket: The path of the server's Unix socket.
            pool: The name of the service group.
            deadline_s: The deadline for each call, in seconds.
        """
        self._socket = socket
        self._pool = pool
        self._deadline_s = deadline_s
        self._methods = schemas.purelb().methods
        self._channel: grpc.aio.Channel | None = None

    async def allocate(self, request: AddressRequest) -> Sequence[str]:
        """Returns the requested addresses in request order, ignoring any others in the server's response."""
        exact = _parse(request.addresses, "the Service asks for")
        families = {"want_ipv4": Family.V4 in request.families, "want_ipv6": Family.V6 in request.families}
        selector = {"explicit": {"ips": _format_addresses(exact)}} if exact else {"families": families}
        response = await self._call(
            "Allocate", service=request.service, sharing_key=request.sharing_key, **selector
        )
        returned = _parse((entry.ip for entry in response.ips), f"{self._server} responded with")
        if not returned:
            raise ManagerError(f"{self._server} responded without an address. See its log")
        if missing := [address for address in exact if address not in returned]:
            raise self._missing_address_error(returned, _format_addresses(missing)[0])
        if exact:
            return _format_addresses(exact)
        first: dict[Family, int] = {}
        for family, address in returned:
            first.setdefault(family, address)
        for family in request.families:
            if family not in first:
                raise self._missing_address_error(returned, f"an IPv{family:d} address")
        return _format_addresses((family, first[family]) for family in request.families or first)

    async def release(self, service: str, address: str | None = None) -> None:
        """Releases one address of a Service, or all of its addresses if `address` is None."""
        target = {"all": True} if address is None else {"ip": address}
        await self._call("Release", service=service, **target)

    async def usage(self) -> Usage:
        """Returns the pool's utilization, as reported by the server."""
        stats = await self._call("Stats")
        return Usage(
            used={Family.V4: stats.in_use_v4, Family.V6: stats.in_use_v6},
            sizes={Family.V4: stats.size_v4, Family.V6: stats.size_v6} if stats.has_known_capacity else None,
            ranges=tuple(stats.display_addresses),
        )

    async def close(self) -> None:
        """Closes the channel."""
        if self._channel is not None:
            channel, self._channel = self._channel, None
            await channel.close()

    @property
    def _server(self) -> str:
        return f"the address manager at {self._socket}"

    def _missing_address_error(self, returned: Sequence[tuple[Family, int]], what: str) -> ManagerError:
        texts = ", ".join(_format_addresses(returned))[:DETAIL_CHARACTERS_MAX]
        return ManagerError(
            f"{self._server} responded with {texts}, but the Service needs {what}. Check pool {self._pool} "
            "there, or change the Service"
        )

    async def _call(self, name: str, **fields: object) -> Message:
        """Calls an RPC method, and retries for `RECONNECT_S` while the server is unreachable."""
        if self._channel is None:
            self._channel = grpc.aio.insecure_channel(f"unix:{quote(self._socket)}", _OPTIONS)
        channel, method = self._channel, self._methods[name]
        call = channel.unary_unary(method.path, method.request.SerializeToString, method.response.FromString)
        message = method.request(pool=self._pool, **fields)
        started = time.monotonic()
        while True:
            was_ready = channel.get_state() == grpc.ChannelConnectivity.READY
            try:
                response = await call(message, timeout=started + self._deadline_s - time.monotonic())
            except grpc.aio.AioRpcError as error:
                if error.code() != grpc.StatusCode.UNAVAILABLE:
                    raise self._convert_error(error) from None
                # When a connection breaks, the call fails before the channel's state changes.
                await asyncio.sleep(RETRY_S)
                if was_ready and channel.get_state() == grpc.ChannelConnectivity.READY:
                    raise self._convert_error(error) from None  # the server itself returned UNAVAILABLE
                if time.monotonic() - started > RECONNECT_S:
                    advice = "Start it, or correct the socket in the service group"
                    raise ManagerUnavailableError(
                        f"no address manager responds at {self._socket}. {advice}"
                    ) from None
                continue
            if response is None:  # grpcio returns None for a response that it cannot decode
                raise ManagerUnavailableError(
                    f"{self._server} sent an invalid response to {name}. See its log"
                )
            return response

    def _convert_error(self, error: grpc.aio.AioRpcError) -> ManagerError:
        code = error.code()
        detail = (error.details() or "it gives no reason")[:DETAIL_CHARACTERS_MAX]
        if code == grpc.StatusCode.DEADLINE_EXCEEDED:
            return ManagerUnavailableError(
                f"{self._server} did not respond within {self._deadline_s:g} s. See its log"
            )
        if code == grpc.StatusCode.RESOURCE_EXHAUSTED:
            return FullError(f"{self._server} has no free address in pool {self._pool}: {detail}")
        if code in _UNCERTAIN_CODES:
            return ManagerUnavailableError(f"{self._server} has failed ({code.name}): {detail}")
        return ManagerError(f"{self._server} has refused ({code.name}): {detail}")


def _parse(texts: Iterable[str], source: str) -> list[tuple[Family, int]]:
    """Parses addresses. `source` is the start of the error message for an invalid address."""
    addresses = []
    for text in texts:
        try:
            addresses.append(parse_address(text))
        except ValueError:
            raise ManagerError(
                f"{source} {text[:DETAIL_CHARACTERS_MAX]!r}, which is not an IP address"
            ) from None
    return addresses


def _format_addresses(addresses: Iterable[tuple[Family, int]]) -> list[str]:
    return [format_address(*address) for address in addresses]
