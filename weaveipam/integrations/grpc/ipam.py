"""
Implements weaveipam's own gRPC service, `weaveipam.v1.IPAM`.

Each call is translated into a request to the daemon's HTTP API, which also validates it.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, Iterator
from contextlib import aclosing
from typing import Any

from weaveipam.client import operations
from weaveipam.client.documents import MEMBERS_WAIT_S, Document
from weaveipam.client.errors import RefusedError
from weaveipam.client.internal_client import InternalClient
from weaveipam.core.protocol.refusals import Reason
from weaveipam.integrations.grpc import schemas
from weaveipam.integrations.grpc.documents import document_of, fields_of
from weaveipam.integrations.grpc.handlers import Fields, ServiceImplementation, time_left_s
from weaveipam.integrations.grpc.schemas import Message
from weaveipam.integrations.grpc.watch import Selection, Watchers

WAIT_S_MAX = 60.0
"""The longest wait in seconds, because a waiting request occupies one of the few daemon connections."""
MARGIN_S = 0.5
"""Seconds before the call's deadline at which the daemon gives up, so that the client gets the reason."""
PAGE_CHARACTERS_MAX = 1 << 18
"""The approximate size of one `List` response. By default, clients reject messages larger than 4 MiB."""
TEXT_BYTES_MAX = 2048
"""
The maximum size of a field that becomes part of a URL.

No valid value is longer, and the daemon cannot parse very long URLs.
"""

_DUAL = 10
"""The value of the schema's family enum that requests one address of each family."""
_COUNTS = ("size", "used", "cooling", "free", "set_apart", "unreachable")
"""The address counts of a pool. They are sent as strings, because IPv6 counts can exceed 64 bits."""


def create_service(daemon: InternalClient, watchers: Watchers) -> ServiceImplementation:
    """Returns the service's implementation, to be registered with a gRPC server."""
    calls = _Calls(daemon, watchers)
    unary = {
        "Allocate": calls.allocate,
        "Release": calls.release,
        "Lookup": calls.lookup,
        "ListPools": calls.pools,
        "GetUsage": calls.usage,
    }
    return ServiceImplementation(schemas.ipam(), unary, {"List": calls.allocations, "Watch": calls.watch})


class _Calls:
    def __init__(self, daemon: InternalClient, watchers: Watchers) -> None:
        self._daemon = daemon
        self._watchers = watchers

    async def allocate(self, request: Message) -> Fields:
        body, left_s = document_of(request), time_left_s()
        if request.family == _DUAL:
            body["family"] = "dual"
        # Give the daemon the remaining time minus the margin, but at least half of the remaining time.
        wait_s = None if left_s is None else min(max(left_s - MARGIN_S, left_s / 2), WAIT_S_MAX)
        return _fields("Allocation", await self._daemon.document(operations.allocation(body, wait_s)))

    async def release(self, request: Message) -> Fields:
        query = _query(request, members=bool(request.node))
        return _fields("ReleaseResponse", await self._daemon.release_by(**query))

    async def lookup(self, request: Message) -> Fields:
        query = _query(request, members=request.cluster)
        if "subject" not in query:
            raise RefusedError(Reason.INVALID, "subject: missing. Specify a key or an address.")
        call = operations.lookup(wait=query.pop("wait_s", None), local=not request.cluster, **query)
        return _fields("LookupResponse", await self._daemon.document(call))

    async def allocations(self, request: Message) -> AsyncGenerator[Fields, None]:
        query = _query(request, members=True)
        if not request.cluster and not request.node:
            query["node"] = (await self._daemon.status())["name"]
        listing = operations.allocations(wait=query.pop("wait_s"), within=query.pop("range", None), **query)
        for page in _paginate(await self._daemon.document(listing.request())):
            yield _fields("ListResponse", page)

    async def watch(self, request: Message) -> AsyncGenerator[Fields, None]:
        # Let the daemon reject an unknown pool with its own error message. The label matches nothing, which
        # keeps the response empty.
        if request.pool:
            name = (await self._daemon.status())["name"]
            await self._daemon.listing(
                pool=_check_length("pool", request.pool), node=name, label="weaveipam.io/none="
            )
        selection = Selection(request.pool, request.network, dict(request.labels))
        async with aclosing(self._watchers.watch(selection)) as events:
            async for kind, allocation in events:
                yield _fields("WatchEvent", {"type": kind, "allocation": allocation})

    async def pools(self, _request: Message) -> Fields:
        labelled = [
            {**pool, "labels": pool["definition"].get("labels")}
            for pool in await self._daemon.pool_documents()
        ]
        return _fields("ListPoolsResponse", {"pools": labelled})

    async def usage(self, request: Message) -> Fields:
        response: Document = await self._daemon.usage_document(**_query(request, members=True))
        for pool in response["pools"]:
            pool.update({name: str(pool[name]) for name in _COUNTS})
        return _fields("GetUsageResponse", response)


def _query(request: Message, *, members: bool) -> dict[str, Any]:
    """
    Converts a request's fields to keyword arguments for the daemon client.

    If the request goes to other `members`, the result includes a `wait_s` that ends before the call's
    deadline.
    """
    query = {
        name: _check_length(name, value) for name, value in document_of(request).items() if name != "cluster"
    }
    wait_s, left_s = query.pop("wait", MEMBERS_WAIT_S), time_left_s()
    if members:
        query["wait_s"] = min(wait_s, WAIT_S_MAX, WAIT_S_MAX if left_s is None else left_s / 2)
    return query


def _check_length(name: str, value: Any) -> Any:
    """Returns a field's value, or raises `RefusedError` if it is too long for a URL."""
    if isinstance(value, str) and len(value.encode()) > TEXT_BYTES_MAX:
        raise RefusedError(Reason.INVALID, f"{name}: too long, with {len(value.encode())} bytes")
    return value


def _paginate(response: Document) -> Iterator[Document]:
    """Splits a listing into one or more pages. The last page lists the members that did not respond."""
    page: list[Document] = []
    size = 0
    for allocation in response["allocations"]:
        if size >= PAGE_CHARACTERS_MAX:
            yield {"allocations": page}
            page, size = [], 0
        page.append(allocation)
        size += len(str(allocation))
    yield {"allocations": page, "unanswered": response["unanswered"]}


def _fields(message: str, document: Document) -> Fields:
    """Converts a JSON document to the fields of the named `weaveipam.v1` message."""
    return fields_of(f"weaveipam.v1.{message}", document)
