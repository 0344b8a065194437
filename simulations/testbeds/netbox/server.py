"""
A fake NetBox server on loopback, which can be slow, fail, lose responses, redirect, and expire tokens.

    async with NetBoxServer() as netbox:
        tenant = netbox.database.add(TENANTS, slug="shop")
        netbox.database.add(ADDRESSES, address="192.0.2.1/24", tenant=tenant["id"], status="reserved")
        ...  # use netbox.url and TOKEN

Tests without an event loop use `with NetBoxServer().in_thread() as netbox`.
"""

from __future__ import annotations

import asyncio
import ssl
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass
from itertools import islice
from typing import Any, Self

from aiohttp import web

from simulations.testbeds.netbox.database import ADDRESSES, PREFIXES, Database, Record, RefusalError

TOKEN = "nbt_abcdefghijkl.0123456789abcdef0123456789abcdef01234567"  # noqa: S105 - only for this server
OLD_TOKEN = "0123456789abcdef0123456789abcdef01234567"  # noqa: S105 - as above
"""A token in NetBox's older v1 format."""
_TABLE = "/api/{table:(?:ipam|tenancy)/[a-z-]+}/"


@dataclass(slots=True)
class Fault:
    """An injected error, which makes the next `times` matching requests fail with `status`."""

    status: int
    method: str = ""
    """The HTTP method to match. An empty string matches all methods."""
    times: int = 1
    is_executed: bool = False
    """Whether the request is executed before it fails, so that only its response is lost."""


class NetBoxServer:
    """The fake server. Tests can change its attributes at any time to alter its behaviour."""

    def __init__(self, tls: ssl.SSLContext | None = None) -> None:
        self.database = Database()
        self.url = ""
        self.tokens = {TOKEN, OLD_TOKEN}
        self.expired: set[str] = set()
        self.login_url: str | None = None
        """The URL to which an invalid token is redirected, as by a single sign-on proxy. None means 403."""
        self.public_url: str | None = None
        """The base URL for the `next` links in pages, as behind a proxy. None means the server's real URL."""
        self.has_etags = True
        """Whether ETags and `If-Match` are supported, as they are since NetBox 4.6."""
        self.rejects_missing_ids = False
        """
        Whether a bulk update fails if the token cannot see one of its records, as it does since NetBox 4.7.
        """
        self.read_only = False
        self.forbidden: set[tuple[str, str]] = set()
        """The (method, table) pairs for which the token has no permission."""
        self.constraint: Callable[[Record], bool] = lambda _: True
        """A predicate that selects the records that the token may view and change."""
        self.page_max = 1000
        self.delay_s = 0.0
        self.faults: list[Fault] = []
        self.requests: list[tuple[str, str]] = []
        """The method and path of every request received so far."""
        self.after_request: Callable[[], object] = lambda: None
        """Called after each request is handled, before its response is sent."""
        self.address_lock = asyncio.Lock()
        """The lock under which NetBox creates addresses. Hold it to imitate another uncommitted client."""
        self._tls = tls
        application = web.Application(middlewares=[self._intercept])
        application.add_routes(
            [
                web.get(_TABLE, self._list),
                web.post(_TABLE, self._create),
                web.patch(_TABLE, self._change_many),
                web.delete(_TABLE, self._delete_many),
                web.get(_TABLE + "{id:[0-9]+}/", self._get),
                web.patch(_TABLE + "{id:[0-9]+}/", self._change),
                web.get(_TABLE + "{id:[0-9]+}/available-ips/", self._available),
                web.post(_TABLE + "{id:[0-9]+}/available-prefixes/", self._create_child_prefix),
            ]
        )
        # NetBox runs behind Gunicorn, which rejects request lines longer than 4094 bytes.
        self._runner = web.AppRunner(application, access_log=None, shutdown_timeout=0.1, max_line_size=4094)

    async def __aenter__(self) -> Self:
        await self._runner.setup()
        await web.TCPSite(self._runner, "127.0.0.1", 0, ssl_context=self._tls).start()
        self.url = f"{'https' if self._tls else 'http'}://127.0.0.1:{self._runner.addresses[0][1]}"
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._runner.cleanup()

    @contextmanager
    def in_thread(self) -> Iterator[Self]:
        """Runs the server in a background thread inside a `with` block."""
        loop = asyncio.new_event_loop()
        thread = threading.Thread(target=loop.run_forever, daemon=True)
        thread.start()
        try:
            yield asyncio.run_coroutine_threadsafe(self.__aenter__(), loop).result()
        finally:
            asyncio.run_coroutine_threadsafe(self.__aexit__(), loop).result()
            loop.call_soon_threadsafe(loop.stop)
            thread.join()
            loop.close()

    @web.middleware
    async def _intercept(self, request: web.Request, handler: Any) -> web.StreamResponse:
        """Logs and authenticates each request, and applies the injected delay and faults."""
        self.requests.append((request.method, request.path))
        await request.read()  # so that handlers are atomic, apart from waiting for `address_lock`
        await asyncio.sleep(self.delay_s)
        fault = next((each for each in self.faults if each.times and each.method in request.method), None)
        try:
            self._authenticate(request)
            if fault is None:
                response: web.StreamResponse = await handler(request)
                return response
            fault.times -= 1
            if fault.is_executed:
                await handler(request)
        except RefusalError as refusal:
            return web.json_response(refusal.body, status=refusal.status)
        finally:
            self.after_request()
        return web.json_response({"detail": "A fault."}, status=fault.status, headers={"Retry-After": "0"})

    def _authenticate(self, request: web.Request) -> None:
        scheme, _, token = request.headers.get("Authorization", "").partition(" ")
        version = 2 if token.startswith("nbt_") else 1
        is_known = token in self.tokens and scheme == ("Token", "Bearer")[version - 1]
        if not is_known or token in self.expired:
            if self.login_url is not None:
                raise web.HTTPFound(f"{self.login_url}?next={request.path}")
            raise RefusalError(403, "Token expired" if is_known else f"Invalid v{version} token")
        is_forbidden = (request.method, request.match_info.get("table")) in self.forbidden
        if is_forbidden or (self.read_only and request.method != "GET"):
            raise RefusalError(403, "You do not have permission to perform this action.")

    def _matching(self, request: web.Request) -> Iterator[Record]:
        query = {name: request.query.getall(name) for name in request.query}
        return filter(self.constraint, self.database.matching(request.match_info["table"], query))

    def _find_record(self, request: web.Request) -> Record:
        for record in self._matching(request):
            if record["id"] == int(request.match_info["id"]):
                return record
        raise RefusalError(404, "No record matches the given query.")

    def _respond(self, record: Record, status: int = 200) -> web.Response:
        headers = {"ETag": _etag(record)} if self.has_etags else {}
        return web.json_response(self.database.serialize(record), status=status, headers=headers)

    async def _list(self, request: web.Request) -> web.Response:
        records = list(self._matching(request))
        offset = int(request.query.get("offset", 0))
        stop = offset + self._limit(request)
        next_url = f"{self.public_url or self.url}{request.rel_url.update_query(offset=stop)}"
        results = [self.database.serialize(record) for record in records[offset:stop]]
        page = {"count": len(records), "next": next_url if stop < len(records) else None, "results": results}
        return web.json_response(page)

    def _limit(self, request: web.Request) -> int:
        return min(int(request.query.get("limit", 50)) or self.page_max, self.page_max)

    async def _available(self, request: web.Request) -> web.Response:
        """Lists a visible prefix's free addresses. Addresses hidden from the token still count as used."""
        free = islice(self.database.free_addresses(self._find_record(request)), self._limit(request))
        return web.json_response([{"address": address} for address in free])

    async def _get(self, request: web.Request) -> web.Response:
        return self._respond(self._find_record(request))

    async def _change(self, request: web.Request) -> web.Response:
        table, record = request.match_info["table"], self._find_record(request)
        if self.has_etags and request.headers.get("If-Match", "*") not in {"*", _etag(record)}:
            raise RefusalError(412, "Precondition failed.")
        changed = self.database.merge_fields(table, record["id"], await request.json())
        return self._respond(self.database.store(table, self.database.validate(table, changed)))

    async def _create_child_prefix(self, request: web.Request) -> web.Response:
        parent, fields = self._find_record(request), await request.json()
        prefix = self.database.free_prefix(parent, fields.pop("prefix_length"))
        return self._respond(self.database.add(PREFIXES, **fields, prefix=prefix, vrf=parent["vrf"]), 201)

    async def _create(self, request: web.Request) -> web.Response:
        table, body = request.match_info["table"], await request.json()
        bodies = [body] if isinstance(body, dict) else body
        async with self.address_lock if table == ADDRESSES else nullcontext():
            for fields in bodies if table == ADDRESSES else ():
                self.database.check_ranges(table, fields)
            if isinstance(body, dict):
                return self._respond(self.database.add(table, **body), 201)
            return self._store_all(table, body, 201)

    async def _change_many(self, request: web.Request) -> web.Response:
        table = request.match_info["table"]
        stored = self.database.tables[table]
        changed, errors = [], []
        for each in await request.json():
            number = each["id"]
            if number in stored and self.constraint(stored[number]):
                changed.append(self.database.merge_fields(table, number, each))
            else:
                errors.append({"id": number, "errors": {"id": [f"Object with ID {number} does not exist"]}})
        if errors and self.rejects_missing_ids:
            raise RefusalError(400, {"detail": f"{len(errors)} objects were not found.", "errors": errors})
        return self._store_all(table, changed, 200)

    def _store_all(self, table: str, records: list[Record], status: int) -> web.Response:
        """Stores either all records or, if one is invalid, none of them."""
        checked = [self.database.validate(table, record) for record in records]
        shown = [self.database.serialize(self.database.store(table, record)) for record in checked]
        return web.json_response(shown, status=status)

    async def _delete_many(self, request: web.Request) -> web.Response:
        for each in await request.json():
            self.database.tables[request.match_info["table"]].pop(each["id"], None)
        return web.Response(status=204)


def _etag(record: Record) -> str:
    return f'W/"{record["last_updated"].replace("Z", "+00:00")}"'
