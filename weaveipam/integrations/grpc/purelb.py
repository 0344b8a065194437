"""
Implements `purelb.ipam.v1.IPAM`, the gRPC service through which PureLB gets Service addresses.

The addresses come from the weaveipam pool that has the name of PureLB's service group. This module validates
the requests, and `purelb_store` allocates and releases the addresses.
"""

from __future__ import annotations

import re
from collections.abc import Iterable

from ring.address import Family, format_address, parse_address, parse_range
from weaveipam.client.errors import DaemonError, RefusedError
from weaveipam.client.internal_client import InternalClient
from weaveipam.core.protocol.refusals import Reason
from weaveipam.core.protocol.values import LABEL_BYTES_MAX
from weaveipam.integrations.grpc import schemas
from weaveipam.integrations.grpc.handlers import Fields, ServiceImplementation
from weaveipam.integrations.grpc.keys import Keys
from weaveipam.integrations.grpc.purelb_store import PoolService, ServiceStore
from weaveipam.integrations.grpc.schemas import Message

UINT64_MAX = (1 << 64) - 1
_SERVICE = re.compile(r"([^/\s]{1,63})/([^/\s]{1,253})")


def create_service(daemon: InternalClient) -> ServiceImplementation:
    """Returns the service's implementation, to be registered with a gRPC server."""
    calls = _Calls(daemon)
    return ServiceImplementation(
        schemas.purelb(), {"Allocate": calls.allocate, "Release": calls.release, "Stats": calls.stats}
    )


class _Calls:
    def __init__(self, daemon: InternalClient) -> None:
        self._daemon = daemon
        self._store = ServiceStore()

    async def allocate(self, request: Message) -> Fields:
        service, wanted = _parse_service(request.service), _parse_wanted(request)
        _check_sharing_key(request.sharing_key)
        holder = PoolService(await Keys.of(self._daemon, request.pool), *service)
        if not wanted:
            # No family was specified, so keep the Service's current families. A new Service gets IPv4 if the
            # pool has it.
            default_family = min(parse_range(text)[0] for text in holder.keys.ranges)
            wanted = dict.fromkeys(await self._store.addresses(holder) or [default_family])
        addresses = await self._store.allocate(holder, wanted, request.sharing_key)
        return {"ips": [{"ip": address} for address in addresses]}

    async def release(self, request: Message) -> Fields:
        service = _parse_service(request.service)
        if request.HasField("ip"):
            wanted = _parse_addresses([request.ip])
        elif request.all:
            wanted = dict.fromkeys(Family)
        else:
            raise RefusedError(Reason.INVALID, "the request has no target. Set `ip`, or set `all` to true.")
        try:
            keys = await Keys.of(self._daemon, request.pool)
        except DaemonError as error:
            if error.reason != Reason.NO_SUCH_POOL:
                raise
            # PureLB sends a release to every external group, and stops serving Services while any group
            # returns an error.
            return {}
        await self._store.release(PoolService(keys, *service), wanted)
        return {}

    async def stats(self, request: Message) -> Fields:
        keys = await Keys.of(self._daemon, request.pool)
        fields: dict[str, object] = {"has_known_capacity": True, "display_addresses": keys.ranges}
        for count in await self._daemon.usage():
            if count.name == keys.pool:
                fields[f"in_use_v{count.family}"] = min(count.used, UINT64_MAX)
                fields[f"size_v{count.family}"] = min(count.size, UINT64_MAX)
        return fields


def _parse_service(text: str) -> tuple[str, str]:
    """Splits `NAMESPACE/NAME` into its two parts. Raises `RefusedError` if it is malformed."""
    match = _SERVICE.fullmatch(text)
    if match is None or not text.isprintable():
        raise RefusedError(Reason.INVALID, f"service: expected NAMESPACE/NAME, not {text[:100]!r}")
    return match[1], match[2]


def _check_sharing_key(key: str) -> None:
    """Rejects a sharing key that cannot be stored as a label value."""
    if not key.isprintable() or len(key.encode()) > LABEL_BYTES_MAX:
        detail = f"sharing_key: expected one line of at most {LABEL_BYTES_MAX} bytes, not {key[:100]!r}"
        raise RefusedError(Reason.INVALID, detail)


def _parse_wanted(request: Message) -> dict[Family, str | None]:
    """
    Maps each requested family to a specific address, or to None if any address will do.

    An empty result leaves the choice of families to the server.
    """
    if request.HasField("explicit"):
        if not request.explicit.ips:
            raise RefusedError(Reason.INVALID, "explicit: specify an address, or ask for families")
        return _parse_addresses(request.explicit.ips)
    requested = {Family.V4: request.families.want_ipv4, Family.V6: request.families.want_ipv6}
    return {family: None for family in Family if requested[family]}


def _parse_addresses(texts: Iterable[str]) -> dict[Family, str | None]:
    wanted: dict[Family, str | None] = {}
    for text in texts:
        try:
            family, number = parse_address(text.strip())
        except ValueError:
            raise RefusedError(Reason.INVALID, f"{text[:100]!r} is not an IP address") from None
        address = format_address(family, number)
        if wanted.setdefault(family, address) != address:
            detail = f"a Service has one address of each family. Ask for {wanted[family]} or for {address}."
            raise RefusedError(Reason.INVALID, detail)
    return wanted
