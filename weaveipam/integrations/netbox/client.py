"""
A client for NetBox's REST API.

It connects only to the configured URL, and does not follow redirects, so the token is never sent elsewhere.
"""

from __future__ import annotations

import asyncio
import json
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from http import HTTPStatus
from pathlib import Path
from typing import Any, Literal, NamedTuple, TypeAlias, TypedDict

import aiohttp
from yarl import URL

from weaveipam.client.endpoint import client_tls_context
from weaveipam.integrations.address_manager import ManagerError, ManagerUnavailableError

Body: TypeAlias = dict[str, Any]
"""The fields to write to a record. Users can configure any field, so they have no fixed type."""
Filters: TypeAlias = Mapping[str, str | int | Sequence[str]]

ADDRESSES = "ipam/ip-addresses/"
PREFIXES = "ipam/prefixes/"
RANGES = "ipam/ip-ranges/"
VRFS = "ipam/vrfs/"
TENANTS = "tenancy/tenants/"

TIMEOUT_S = 30.0
PAGE = 1000
"""The number of records requested per page. NetBox returns fewer if its MAX_PAGE_SIZE is lower."""
BATCH = 50
"""The most records in one bulk request. This many IPv6 prefixes fit NetBox's URL limit of 4094 bytes."""
PAUSES_S = (0.1, 0.5, 2.0)
"""Seconds to wait before each successive retry of a request."""
DETAIL_CHARACTERS = 300
_NOT_FIELDS = frozenset({"detail", "errors", "__all__", "non_field_errors"})
"""The keys in an error response that are not the name of a record's field."""


class _Vrf(TypedDict):
    name: str


class _Tenant(TypedDict):
    slug: str


class _Status(TypedDict):
    value: str


class Record(TypedDict, total=False):
    """The fields that this package reads from NetBox. Each kind of record has only some of them."""

    id: int
    address: str
    prefix: str
    start_address: str
    end_address: str
    name: str
    slug: str
    vrf: _Vrf | None
    tenant: _Tenant | None
    status: _Status
    description: str
    comments: str
    assigned_object_id: int | None
    last_updated: str | None
    custom_fields: dict[str, object]
    is_pool: bool
    mark_utilized: bool
    mark_populated: bool


_FIELDS = ",".join(Record.__annotations__)
"""The fields to request. NetBox responds faster if the others are omitted."""


class DeniedError(ManagerError):
    """NetBox does not accept the token, or the URL is wrong, so no request can succeed."""


class RejectedError(ManagerError):
    """NetBox responded to one request with a client error, so other requests may still succeed."""

    def __init__(self, status: int, message: str) -> None:
        super().__init__(message)
        self.status = status


class Response(NamedTuple):
    """An HTTP response from NetBox."""

    status: int
    headers: Mapping[str, str]
    body: Any
    """The decoded JSON body, or None if the body is empty or is not JSON."""


def api_url(text: str) -> URL:
    """
    Returns the API's root URL, given NetBox's URL with or without `/api` and a trailing slash.

    Raises:
        ManagerError: the text is not an HTTP or HTTPS URL, or it contains credentials or a query.
    """
    try:
        url = URL(text.strip())
    except ValueError:
        url = URL()
    if url.user or url.password or url.query_string:
        raise ManagerError("the NetBox URL has a user, a password or a query. Remove them")
    if url.scheme not in {"http", "https"} or not url.host:
        raise ManagerError(f"{text!r} is not a valid NetBox URL. Write it as https://netbox.example.org")
    return url.with_path(url.path.rstrip("/").removesuffix("/api") + "/api/")


def token_reader(file: Path | None, environ: Mapping[str, str]) -> Callable[[], str]:
    """Returns a function that rereads the token from `file`, or from the environment if that is None."""

    def read() -> str:
        if file is None:
            return environ.get("NETBOX_TOKEN") or environ.get("NETBOX_USER_TOKEN", "")
        try:
            return file.read_text("utf-8-sig", errors="replace")
        except OSError as error:
            raise DeniedError(f"cannot read the token for NetBox: {file}: {error.strerror}") from None

    return read


def authorization(token: str) -> str:
    """
    Returns the `Authorization` header for a version 1 or version 2 token.

    A leading `Bearer` or `Token` is ignored, because users may have copied it together with the token.
    """
    bare = re.sub(r"(?i)^(bearer|token)\s+", "", token.strip())
    if not bare:
        raise DeniedError("there is no token for NetBox. Put it into a file or into $NETBOX_TOKEN")
    if not re.fullmatch(r"[!-~]+", bare):
        raise DeniedError("the token for NetBox is damaged: it has spaces or unusual characters")
    return f"Bearer {bare}" if bare.startswith("nbt_") else f"Token {bare}"


class NetBox:
    """
    A client for one NetBox server.

    All requests can raise `DeniedError`, `RejectedError`, or `ManagerUnavailableError` if NetBox fails or
    does not respond.

    Args:
        url: NetBox's URL, with or without `/api`.
        token: Returns the API token. It is called for each request, so that the token can be rotated.
        ca_file: The CA certificates to trust instead of the system's.
        timeout_s: The timeout for each attempt at a request, in seconds.

    Raises:
        ManagerError: the URL or the CA file is invalid.
    """

    def __init__(
        self, url: str, token: Callable[[], str], ca_file: Path | None = None, timeout_s: float = TIMEOUT_S
    ) -> None:
        self.url = api_url(url)
        self._token = token
        self._timeout_s = timeout_s
        self._session: aiohttp.ClientSession | None = None
        authorities = str(ca_file) if ca_file else None
        try:
            self._tls = client_tls_context(authorities) if authorities or self.url.scheme == "https" else None
        except OSError as error:
            raise ManagerError(f"cannot read certificates from {ca_file}: {error.strerror}") from None

    async def aclose(self) -> None:
        """Closes all connections."""
        if self._session is not None:
            await self._session.close()
            self._session = None

    async def records(self, path: str, filters: Filters, keep: Callable[[Record], bool]) -> list[Record]:
        """
        Returns all matching records, in ascending order of ID.

        Args:
            path: The API endpoint, such as `ADDRESSES`.
            filters: Query parameters. They only reduce the response size, and cannot be relied on, because
                NetBox ignores filters that it does not know.
            keep: Returns whether a record matches.
        """
        records: list[Record] = []
        last = 0
        while True:
            # Paginate by ID, because offsets skip records after a concurrent deletion, and the `next` URL is
            # wrong behind many proxies.
            paging: Filters = {"ordering": "id", "id__gt": last, "limit": PAGE, "fields": _FIELDS}
            page = (await self.request("GET", path, {**filters, **paging})).body
            if not isinstance(page, dict) or not isinstance(page.get("results"), list):
                raise DeniedError(f"{self.url}{path} did not return a NetBox list. Correct the URL")
            for record in page["results"]:
                if record["id"] <= last:
                    raise DeniedError(f"{self.url}{path} ignores `ordering` or `id__gt`. Check its proxy")
                last = record["id"]
            records += filter(keep, page["results"])
            if not page.get("next") or not page["results"]:
                return records

    async def id_of(self, path: str, field: Literal["name", "slug"], value: str) -> int:
        """
        Returns the ID of the tenant or VRF whose `field` has this value.

        Raises:
            RejectedError: there is no such record, or there are several.
        """
        records = await self.records(path, {field: value}, lambda record: record[field] == value)
        if len(records) != 1:
            kind = "VRF" if path == VRFS else "tenant"
            advice = "Rename all but one" if records else "Create it, or let the token view it"
            message = (
                f"NetBox has {len(records) or 'no'} {kind}{'s' * bool(records)} with the {field} {value!r}"
            )
            raise RejectedError(HTTPStatus.NOT_FOUND, f"{message}. {advice}")
        return records[0]["id"]

    async def update_if_unchanged(self, path: str, record: Record, changes: Body) -> bool:
        """Updates a record unless it was changed or deleted since it was read. Returns whether it did."""
        record_path = f"{path}{record['id']}/"
        try:
            current = await self.request("GET", record_path)
            if current.body["last_updated"] != record["last_updated"]:
                return False
            if etag := current.headers.get("ETag"):
                await self.request("PATCH", record_path, body=changes, headers={"If-Match": etag})
            else:
                # Older releases send no ETag. However, NetBox applies filters to single records too, and for
                # addresses it does so while holding its lock.
                conditions: Filters = {
                    "status": record["status"]["value"],
                    "last_updated": record["last_updated"] or (),
                }
                await self.request("PATCH", record_path, conditions, changes)
        except RejectedError as error:
            if error.status in {HTTPStatus.PRECONDITION_FAILED, HTTPStatus.NOT_FOUND}:
                return False
            raise
        return True

    async def request(
        self,
        method: str,
        path: str,
        query: Filters | None = None,
        body: object = None,
        headers: Mapping[str, str] | None = None,
    ) -> Response:
        """Sends a request. It is retried after status 429, and a GET is also retried after a server error."""
        for pause_s in (*PAUSES_S, None):
            response = await self._send(method, path, query, body, headers or {})
            failed = method == "GET" and response.status >= HTTPStatus.INTERNAL_SERVER_ERROR
            if pause_s is None or not (failed or response.status == HTTPStatus.TOO_MANY_REQUESTS):
                break
            retry_after = response.headers.get("Retry-After", "")
            wait_s = max(pause_s, float(retry_after) if retry_after.isdecimal() else 0)
            if wait_s > self._timeout_s:
                break
            await asyncio.sleep(wait_s)
        self._check(method, path, response)
        return response

    async def _send(
        self, method: str, path: str, query: Filters | None, body: object, headers: Mapping[str, str]
    ) -> Response:
        # NetBox translates its error messages, and some of them are recognized by their English text.
        accepted = {"Accept": "application/json", "Accept-Language": "en"}
        headers = {"Authorization": authorization(self._token()), **accepted, **headers}
        if self._session is None:
            self._session = aiohttp.ClientSession(
                connector=aiohttp.TCPConnector(ssl=self._tls or True),
                timeout=aiohttp.ClientTimeout(total=self._timeout_s),
                cookie_jar=aiohttp.DummyCookieJar(),
            )
        try:
            async with self._session.request(
                method, self.url / path, params=query, json=body, headers=headers, allow_redirects=False
            ) as response:
                return Response(response.status, response.headers, _decode_json(await response.read()))
        except aiohttp.ClientConnectorCertificateError as error:
            why = f"the certificate of {self.url} is not trusted: {error.certificate_error}"
            raise DeniedError(f"{why}. Specify your CA file in ca_file or $SSL_CERT_FILE") from None
        except TimeoutError:
            raise ManagerUnavailableError(
                f"NetBox at {self.url} did not respond within {self._timeout_s:g} s"
            ) from None
        except aiohttp.ClientError as error:
            # Avoid the error's repr, which contains the request headers and therefore the token.
            why = getattr(error, "strerror", None) or type(error).__name__
            raise ManagerUnavailableError(f"NetBox at {self.url} is not responding: {why}") from None

    def _check(self, method: str, path: str, response: Response) -> None:
        status = response.status
        if status < HTTPStatus.MULTIPLE_CHOICES:
            if response.body is None and status != HTTPStatus.NO_CONTENT:
                raise DeniedError(f"{self.url} does not respond with JSON. Correct the URL of NetBox")
            return
        if status < HTTPStatus.BAD_REQUEST:
            target = response.headers.get("Location", "").partition("?")[0]
            raise DeniedError(
                f"NetBox at {self.url} redirects to {target!r}. If that is a login page, the token is wrong "
                "or has expired. Otherwise correct the URL"
            )
        message = f"NetBox responded to {method} {path} with status {status}{_detail(response.body)}"
        if status >= HTTPStatus.INTERNAL_SERVER_ERROR or status == HTTPStatus.TOO_MANY_REQUESTS:
            raise ManagerUnavailableError(message)
        if status in {HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN}:
            message += ". Check the token, its expiry and its permissions"
            if method == "GET" or status == HTTPStatus.UNAUTHORIZED:
                raise DeniedError(message)
        if status == HTTPStatus.NOT_FOUND and response.body is None:
            raise DeniedError(f"{self.url}{path} does not exist. Correct the URL of NetBox")
        if status == HTTPStatus.BAD_REQUEST and "custom field" in message.lower() and RANGES not in path:
            message += (
                ". Check address_fields and prefix_fields in [netbox], or customFields of the service group"
            )
        if status == HTTPStatus.BAD_REQUEST and "Related object not found" in message:
            message += ". Create that object, or let the token view it"
        raise RejectedError(status, message)


def missing_fields_update(record: Record, custom_fields: Mapping[str, Any]) -> Body:
    """
    Returns the update that fills in those of the given custom fields that are empty in a record.

    NetBox rejects every update of a record that lacks a required field, even if the field was defined after
    the record was created.
    """
    current_values = record.get("custom_fields") or {}
    missing = {
        name: value for name, value in custom_fields.items() if current_values.get(name) in (None, "", [])
    }
    return {"custom_fields": missing} if missing else {}


def new_fields(fields: Mapping[str, Any], tags: Sequence[str]) -> Body:
    """Returns the common fields for a new record: `fields`, the status `active`, and the tags by slug."""
    return {**fields, "status": "active", **({"tags": [{"slug": tag} for tag in tags]} if tags else {})}


def _decode_json(content: bytes) -> Any:
    try:
        return json.loads(content)
    except ValueError:
        return None


def _detail(body: Any) -> str:
    """Returns NetBox's distinct error messages with a leading colon, or "" if there are none."""
    reasons = "; ".join(dict.fromkeys(_find_reasons(body)))
    return f": {reasons[:DETAIL_CHARACTERS]}" if reasons else ""


def _find_reasons(body: Any, field: str = "") -> Iterator[str]:
    """
    Yields every message in an error response, prefixed with the field that it concerns.

    The shape depends on the request and the release: a `detail`, messages by field, a list of those for a
    bulk write, or since NetBox 4.7 a summary in `detail` and the messages for each record in `errors`.
    """
    if isinstance(body, dict):
        for key, value in body.items():
            yield from _find_reasons(value, field if key in _NOT_FIELDS else key)
    elif isinstance(body, list):
        for item in body:
            yield from _find_reasons(item, field)
    elif isinstance(body, str) and (message := " ".join(body.split()).rstrip(".")):
        yield f"{field}: {message}" if field else message
