"""
A small asynchronous client for the Kubernetes API. Watches are in `weaveipam.kube.watch`.

Objects are plain dictionaries, as decoded from the server's JSON.
"""

from __future__ import annotations

import asyncio
import json
import math
import random
import re
import socket
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from http import HTTPStatus
from types import TracebackType
from typing import Any, Protocol, Self

import aiohttp
from aiohttp.connector import Connection

from weaveipam import __version__
from weaveipam.errors import WeaveipamError
from weaveipam.kube.access import Access
from weaveipam.kube.list_parser import ListParser

TIMEOUT_S = 10.0
"""The timeout for one request in seconds, including any `Retry-After` delays of a busy server."""

PAGE = 500
"""The number of objects in each page of a list, which is the same as kubectl's default."""

SMALL_PAGE, SMALL_PAGE_BYTES = 200, 2 << 20
"""The most objects and bytes in a page of `Client.small_pages`, unless the page has only one object."""

ANY_VERSION = "0"
"""The resource version that lets `Client.listing` return any cached state, even a stale one."""

KEEPALIVE = {"TCP_KEEPIDLE": 30, "TCP_KEEPINTVL": 5, "TCP_KEEPCNT": 3}
"""TCP keepalive options with which the kernel closes an idle connection to a dead server after 45 seconds."""

Object = dict[str, Any]
Keep = Callable[[Object], Object]
"""
A function that strips unneeded fields from an object to save memory.

It must keep `metadata.uid` and `metadata.resourceVersion`.
"""


@dataclass(frozen=True, slots=True)
class Kind:
    """A Kubernetes resource type, identified by the group, version and plural name in its URLs."""

    plural: str
    group: str = ""
    version: str = "v1"
    name: str = field(default="", compare=False)
    """The `kind` field of its objects, such as `DaemonSet`. Only events and `Client.ensure` need it."""

    @property
    def api_version(self) -> str:
        """The `apiVersion` field of its objects."""
        return f"{self.group}/{self.version}" if self.group else self.version

    def path(self, namespace: str | None = None, name: str | None = None) -> str:
        """
        Returns the URL path of one object or of a collection.

        Args:
            namespace: The namespace, or None for all namespaces and for cluster-scoped resources.
            name: The name of the object, or None for the collection.
        """
        root = f"/apis/{self.api_version}" if self.group else f"/api/{self.version}"
        namespace_part = f"/namespaces/{namespace}" if namespace else ""
        return f"{root}{namespace_part}/{self.plural}" + (f"/{name}" if name else "")


BINDINGS = Kind("clusterrolebindings", "rbac.authorization.k8s.io")
CONFIG_MAPS = Kind("configmaps", name="ConfigMap")
EVENTS = Kind("events")
IPAM_CLAIMS = Kind("ipamclaims", "k8s.cni.cncf.io", "v1alpha1", "IPAMClaim")
LEASES = Kind("leases", "coordination.k8s.io", name="Lease")
DEPLOYMENTS = Kind("deployments", "apps")
DAEMON_SETS = Kind("daemonsets", "apps", name="DaemonSet")
NAMESPACES = Kind("namespaces")
NODES = Kind("nodes", name="Node")
PODS = Kind("pods", name="Pod")
_REVIEWS = Kind("selfsubjectaccessreviews", "authorization.k8s.io")


@dataclass(frozen=True, slots=True)
class Listing:
    """A consistent snapshot of a list of objects."""

    items: list[Object]
    version: str
    """The resource version of the list. A watch that starts at this version misses no changes."""


class StrategicPatch(dict[str, Any]):
    """
    A strategic merge patch for `Client.patch`, which merges lists such as `conditions`.

    The API server supports it only for built-in resources.
    """


class _ApplyPatch(dict[str, Any]):
    """A request body that is sent as a server-side apply."""


class _Connector(aiohttp.TCPConnector):
    """
    A connector that enables TCP keepalive, and can abort all of its connections immediately.

    Without the abort, the TLS shutdown after a cancelled request would wait for the server.
    """

    def __init__(self) -> None:
        super().__init__(limit=0)  # each watch keeps a connection, so a limit would block all requests
        self._transports: set[asyncio.Transport] = set()  # uvloop's do not support weak references

    async def connect(self, *arguments: Any, **more: Any) -> Connection:
        for transport in [transport for transport in self._transports if transport.is_closing()]:
            _abort(transport)
            self._transports.remove(transport)
        connection = await super().connect(*arguments, **more)
        if connection.transport is not None and connection.transport not in self._transports:
            self._transports.add(connection.transport)
            _enable_keepalive(connection.transport.get_extra_info("socket"))
        return connection

    def abort(self) -> None:
        for transport in self._transports:
            _abort(transport)


def _abort(transport: asyncio.Transport) -> None:
    # In Python 3.11.2, aborting a TLS transport of asyncio fails if the transport has been closed twice.
    with suppress(AttributeError):
        transport.abort()


def _enable_keepalive(sock: socket.socket | None) -> None:
    if sock is None:  # the connection is already closed
        return
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for name, value in KEEPALIVE.items():
        if hasattr(socket, name):  # CLI commands also run on systems other than Linux
            sock.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)


class Reader(Protocol):
    """The reads that both `Client` and `CachedReader` provide."""

    async def get(self, kind: Kind, name: str, namespace: str | None = None) -> Object: ...

    async def listing(self, kind: Kind) -> Listing: ...


class Client:
    """
    A client for one API server. Use it in `async with`, which closes its connections on exit.

    Every method can raise `ApiError`, or `ConfigError` if the token or certificate is unavailable.
    """

    def __init__(self, access: Access, timeout_s: float = TIMEOUT_S) -> None:
        self.access = access
        self.denied_count = 0
        """How many requests have been denied for lack of an RBAC permission."""
        self._timeout_s = timeout_s
        self._session: aiohttp.ClientSession | None = None

    async def __aenter__(self) -> Self:
        self._connector = _Connector()
        self._session = aiohttp.ClientSession(
            connector=self._connector, headers={"User-Agent": f"weaveipam/{__version__}"}
        )
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if self._session is not None:
            self._connector.abort()
            await self._session.close()

    async def get(self, kind: Kind, name: str, namespace: str | None = None) -> Object:
        """Returns one object. Raises `NotFoundError` if it does not exist."""
        return await self._call("GET", kind.path(namespace, name))

    async def listing(
        self,
        kind: Kind,
        namespace: str | None = None,
        *,
        labels: str = "",
        fields: str = "",
        keep: Keep = lambda item: item,
        since: str = "",
    ) -> Listing:
        """
        Lists all objects that match the selectors.

        Args:
            kind: The resource type.
            namespace: The namespace, or None for all namespaces.
            labels: A label selector, such as `app=weaveipam`.
            fields: A field selector, such as `spec.nodeName=node-1`.
            keep: Strips each object as it arrives.
            since: A resource version. If it is set, the server responds from its cache, without pagination,
                with this version or a later one. If it is empty, the latest state is read in pages, for which
                the server may have to read all objects of this type from etcd.
        """
        query = {"labelSelector": labels, "fieldSelector": fields}
        read_page = partial(self._call, "GET", kind.path(namespace), decode=partial(_decode_list, keep))
        if since:
            # Send no limit, because the server would then look for exactly this version in etcd.
            with suppress(GoneError):
                page = await read_page({**query, "resourceVersion": since})
                return Listing(page["items"], page["metadata"]["resourceVersion"])
        query["limit"] = str(PAGE)
        items: list[Object] = []
        while True:
            try:
                page = await read_page(query)
            except GoneError:
                if "limit" not in query:
                    raise
                # The version of the earlier pages has expired, so start over without pagination.
                del query["limit"]
                query.pop("continue", None)
                items = []
                continue
            items += page["items"]
            query["continue"] = page["metadata"].get("continue", "")
            if not query["continue"]:
                return Listing(items, page["metadata"]["resourceVersion"])

    async def count(self, kind: Kind) -> int:
        """Returns the approximate number of objects in all namespaces, without reading them."""
        page = await self._call("GET", kind.path(), {"limit": "1"})
        return len(page.get("items") or ()) + int(page["metadata"].get("remainingItemCount", 0))

    async def pages(self, kind: Kind, size: int = PAGE) -> AsyncIterator[list[Object]]:
        """
        Yields the objects in all namespaces, page by page.

        Raises `GoneError` if the iteration takes so long (minutes) that the list's version expires.
        """
        query = {"limit": str(size)}
        while True:
            page = await self._call("GET", kind.path(), query)
            yield page.get("items") or []
            query["continue"] = page["metadata"].get("continue", "")
            if not query["continue"]:
                return

    async def small_pages(
        self, kind: Kind, namespace: str | None = None, *, fields: str = ""
    ) -> AsyncIterator[Listing]:
        """
        Yields the latest objects in at least one page, each of which needs little memory.

        The API server limits only the number of objects, so a page that turns out too large is requested
        again with fewer. Raises `GoneError` as `pages` does.
        """
        query, size = {"fieldSelector": fields}, SMALL_PAGE
        while True:
            query["limit"] = str(size)
            try:
                decode = partial(_decode, bytes_max=SMALL_PAGE_BYTES if size > 1 else math.inf)
                page = await self._call("GET", kind.path(namespace), query, decode=decode)
            except _TooLargeError:
                size = max(1, size // 8)
                continue
            yield Listing(page.get("items") or [], page["metadata"]["resourceVersion"])
            query["continue"], size = page["metadata"].get("continue", ""), min(2 * size, SMALL_PAGE)
            if not query["continue"]:
                return

    async def create(self, kind: Kind, new: Object, namespace: str | None = None) -> Object:
        """Creates an object and returns it as stored. Raises `ExistsError` if the name is taken."""
        return await self._call("POST", kind.path(namespace), body=new)

    async def ensure(self, kind: Kind, name: str, namespace: str, labels: Mapping[str, str]) -> Object:
        """
        Returns an object, first creating it with only these labels if it does not exist.

        The object is created with a server-side apply, which needs the RBAC verbs `patch` and `create`. A
        role can restrict both to this name, because the name is in the request's path. The `create` method
        would need a role that allows all names.
        """
        with suppress(NotFoundError):
            return await self.get(kind, name, namespace)
        metadata = {"name": name, "labels": dict(labels)}
        empty = _ApplyPatch(apiVersion=kind.api_version, kind=kind.name, metadata=metadata)
        return await self._call("PATCH", kind.path(namespace, name), {"fieldManager": "weaveipam"}, empty)

    async def update(self, kind: Kind, changed: Object) -> Object:
        """
        Replaces an object and returns it as stored.

        Raises `ConflictError` if the stored `metadata.resourceVersion` differs from the one in `changed`.
        """
        metadata = changed["metadata"]
        return await self._call("PUT", kind.path(metadata.get("namespace"), metadata["name"]), body=changed)

    async def patch(
        self, kind: Kind, name: str, change: Object, namespace: str | None = None, *, part: str = ""
    ) -> Object:
        """
        Applies a JSON merge patch, in which None removes a key, and returns the updated object.

        If `change` contains `metadata.resourceVersion`, a different stored version raises `ConflictError`.
        `part` selects a subresource such as `status`, which can only be patched separately.
        """
        return await self._call(
            "PATCH", kind.path(namespace, name) + (f"/{part}" if part else ""), body=change
        )

    async def delete(
        self, kind: Kind, name: str, namespace: str | None = None, *, seen: Object | None = None
    ) -> Object | None:
        """
        Deletes an object. Returns the object if finalizers delay its deletion, and otherwise None.

        If `seen` is given, this raises `ConflictError` if the object has since been modified, or replaced by
        another object with the same name.
        """
        body = None
        if seen is not None:
            metadata = seen["metadata"]
            body = {"preconditions": {key: metadata[key] for key in ("uid", "resourceVersion")}}
        response = await self._call("DELETE", kind.path(namespace, name), body=body)
        return response if response["metadata"].get("finalizers") else None

    async def may(self, verb: str, kind: Kind, name: str = "", namespace: str = "") -> bool:
        """Returns whether this client has a permission, by default in all namespaces."""
        attributes = {"verb": verb, "group": kind.group, "resource": kind.plural, "name": name}
        attributes["namespace"] = namespace
        review = await self.create(_REVIEWS, {"spec": {"resourceAttributes": attributes}})
        return bool(review["status"]["allowed"])

    async def request(
        self, method: str, path: str, query: Mapping[str, str] | None = None, body: object = None, **more: Any
    ) -> aiohttp.ClientResponse:
        """
        Sends a request with the current credentials, and returns the raw response.

        Call `Access.log_in` first, outside of any timeout, because a login can be interactive.
        """
        assert self._session is not None, "use the client in `async with`"
        headers = self.access.headers()
        if body is not None:
            kind = "merge-patch+json" if method == "PATCH" else "json"
            kind = f"strategic-{kind}" if isinstance(body, StrategicPatch) else kind
            kind = "apply-patch+yaml" if isinstance(body, _ApplyPatch) else kind
            headers.append(("Content-Type", f"application/{kind}"))
        is_secure = self.access.server.startswith("https:")
        response = await self._session.request(
            method,
            self.access.server + path,
            params={name: value for name, value in (query or {}).items() if value},
            data=None if body is None else json.dumps(body),
            headers=headers,
            ssl=self.access.tls() if is_secure else True,
            server_hostname=self.access.server_name if is_secure else None,
            proxy=self.access.proxy,
            allow_redirects=False,
            **more,
        )
        if response.status == HTTPStatus.FORBIDDEN:
            self.denied_count += 1
        if response.status == HTTPStatus.UNAUTHORIZED and self.access.program is not None:
            self.access.program.forget()
        return response

    async def _call(
        self,
        method: str,
        path: str,
        query: Mapping[str, str] | None = None,
        body: object = None,
        decode: Callable[[aiohttp.ClientResponse], Awaitable[Object]] | None = None,
    ) -> Object:
        """Sends a request and returns the decoded response. Honours `Retry-After` until the timeout."""
        description = f"{method} {self.access.server}{path}"
        busy_error: ApiError | None = None
        await self.access.log_in()
        try:
            async with asyncio.timeout(self._timeout_s):
                while True:
                    async with await self.request(method, path, query, body) as response:
                        if response.ok:
                            return await (decode or _decode)(response)
                        error = await error_from_response(description, response)
                        wait_s = response.headers.get("Retry-After", "")
                    if not wait_s.isdecimal() or isinstance(error, GoneError):
                        raise error
                    # The server has not processed the request, and has specified when to retry. The
                    # jitter keeps the nodes that it has rejected together from returning together.
                    busy_error = error
                    await asyncio.sleep(max(1, int(wait_s)) + random.random() / 2)
        except TimeoutError:
            raise busy_error or ApiUnreachableError(
                f"{description}: no response within {self._timeout_s:g} s"
            ) from None
        except (aiohttp.ClientError, OSError, ValueError) as error:
            raise error_from_exception(description, error) from None


class _TooLargeError(Exception):
    """A response is longer than the caller allows."""


async def _decode(response: aiohttp.ClientResponse, bytes_max: float = math.inf) -> Object:
    content = bytearray()
    async for chunk in response.content.iter_any():
        content += chunk
        if len(content) > bytes_max:
            raise _TooLargeError
    document: Object = json.loads(content)
    return document


async def _decode_list(keep: Keep, response: aiohttp.ClientResponse) -> Object:
    parser = ListParser(keep)
    async for chunk in response.content.iter_any():
        parser.feed(chunk)
    return parser.finish()


async def error_from_response(description: str, response: aiohttp.ClientResponse) -> ApiError:
    """Converts an HTTP error response to an `ApiError`. `description` describes the request."""
    text = await response.text(errors="replace")
    try:
        document = json.loads(text)
    except ValueError:
        document = None
    if not isinstance(document, dict):  # the response came from a proxy, or from a server that is starting
        document = {"message": " ".join(text.split())[:200]}
    return error_from_status(
        description, response.status, str(document.get("reason", "")), str(document.get("message", ""))
    )


def error_from_exception(description: str, error: Exception) -> ApiUnreachableError:
    """Converts a connection error to an `ApiUnreachableError`. `description` describes the request."""
    # aiohttp's message includes the repr of its TLS context, which means nothing to an operator.
    why = re.sub(r" ssl:<[^>]*>", "", str(error)) or type(error).__name__
    return ApiUnreachableError(f"{description}: {why}")


class ApiError(WeaveipamError):
    """The API server rejected a request, or the request failed."""


class ApiUnreachableError(ApiError):
    """The API server did not respond in time, could not be reached, or has an untrusted certificate."""


class UnauthorizedError(ApiError):
    """The API server does not accept the client's token or certificate."""


class ForbiddenError(ApiError):
    """The client lacks an RBAC permission. The message identifies it."""


class NotFoundError(ApiError):
    """The object or its resource type does not exist."""


class ConflictError(ApiError):
    """The object has been modified since it was read. Read it again, and retry."""


class ExistsError(ApiError):
    """An object with this name already exists."""


class GoneError(ApiError):
    """The requested resource version is too old or too new for the server. List the objects again."""


class InvalidError(ApiError):
    """The server or an admission webhook rejected the request as invalid. The message explains why."""


_BY_STATUS = {
    400: InvalidError,
    401: UnauthorizedError,
    403: ForbiddenError,
    404: NotFoundError,
    409: ConflictError,
    410: GoneError,
    422: InvalidError,
}


def error_from_status(description: str, status: int, reason: str, message: str) -> ApiError:
    """
    Returns the matching `ApiError` for an error status.

    Args:
        description: A description of the request, such as `GET https://192.0.2.1:6443/api/v1/nodes`.
        status: The HTTP status code.
        reason: The `reason` in the server's `Status` object, which may be empty.
        message: The `message` in the server's `Status` object, which may be empty.
    """
    # Status 409 is used both for a modified object and for a name that is taken.
    kind = ExistsError if reason == "AlreadyExists" else _BY_STATUS.get(status, ApiError)
    # The server's cache lags, or it was restored from a backup. With status 429, it is only busy.
    if "Too large resource version" in message and status != HTTPStatus.TOO_MANY_REQUESTS:
        kind = GoneError
    return kind(f"{description} was refused ({status}): {message or reason or 'no reason was given'}")
