"""
A small asynchronous client for single requests to the Kubernetes API. `weaveipam.kube.watch` follows changes.

Objects are dictionaries, as decoded from the server's JSON.
"""

from __future__ import annotations

import asyncio
import json
import re
import socket
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from http import HTTPStatus
from types import TracebackType
from typing import Any, Self

import aiohttp
from aiohttp.connector import Connection

from weaveipam import __version__
from weaveipam.errors import WeaveipamError
from weaveipam.kube.access import Access

TIMEOUT_S = 10.0
"""Seconds for one request, including the waits that a busy server asks for."""

PAGE = 500
"""Objects in one answer, the same number as kubectl uses."""

ANY_VERSION = "0"
"""For `Client.listing`: whatever the server's cache has, which may be outdated."""

KEEPALIVE = {"TCP_KEEPIDLE": 30, "TCP_KEEPINTVL": 5, "TCP_KEEPCNT": 3}
"""With these options of sockets, the kernel ends a silent connection to a lost server after 45 seconds."""

Object = dict[str, Any]
Keep = Callable[[Object], Object]
"""Removes parts of an object to save memory. Keeps `metadata.uid` and `metadata.resourceVersion`."""


@dataclass(frozen=True, slots=True)
class Kind:
    """A kind of objects, as in URLs."""

    plural: str
    group: str = ""
    version: str = "v1"
    name: str = field(default="", compare=False)
    """In the field `kind` of objects, such as `DaemonSet`. Only events and `ensure` need it."""

    @property
    def api_version(self) -> str:
        """The field `apiVersion` of objects."""
        return f"{self.group}/{self.version}" if self.group else self.version

    def path(self, namespace: str | None = None, name: str | None = None) -> str:
        """
        The path of one object, or of all.

        Args:
            namespace: None: all namespaces, or the kind has none.
            name: None: all objects.
        """
        root = f"/apis/{self.api_version}" if self.group else f"/api/{self.version}"
        inside = f"/namespaces/{namespace}" if namespace else ""
        return f"{root}{inside}/{self.plural}" + (f"/{name}" if name else "")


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
    """All objects at one moment."""

    items: list[Object]
    version: str
    """Start a watch with this version to miss no change."""


class StrategicPatch(dict[str, Any]):
    """A change for `Client.patch` that merges lists such as `conditions`. Only for Kubernetes' own kinds."""


class _Applied(dict[str, Any]):
    """An object for a server-side apply."""


class _Connector(aiohttp.TCPConnector):
    """Can end all its connections at once. After a cancelled request, TLS would wait for the server."""

    def __init__(self) -> None:
        super().__init__()
        self._transports: set[asyncio.Transport] = set()  # those of uvloop allow no weak references

    async def connect(self, *arguments: Any, **more: Any) -> Connection:
        for transport in [transport for transport in self._transports if transport.is_closing()]:
            transport.abort()
            self._transports.remove(transport)
        connection = await super().connect(*arguments, **more)
        if connection.transport is not None and connection.transport not in self._transports:
            self._transports.add(connection.transport)
            _keep_alive(connection.transport.get_extra_info("socket"))
        return connection

    def abort(self) -> None:
        for transport in self._transports:
            transport.abort()


def _keep_alive(connected: socket.socket | None) -> None:
    if connected is None:  # it is closed already
        return
    connected.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for name, value in KEEPALIVE.items():
        if hasattr(socket, name):  # commands also run on other systems than Linux
            connected.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)


class Client:
    """
    Connections to one API server.  Use it in `async with`, which closes them.

    Every method raises an `ApiError`, or a `ConfigError` if it gets no token or certificate.
    """

    def __init__(self, access: Access, timeout_s: float = TIMEOUT_S) -> None:
        self.access = access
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
        """Reads one object."""
        return await self._ask("GET", kind.path(namespace, name))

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
        Reads all objects that match the selectors.

        Args:
            kind: Of the objects.
            namespace: None: all namespaces.
            labels: A label selector such as `app=weaveipam`.
            fields: A field selector such as `spec.nodeName=node-1`.
            keep: Removes parts of each object, page by page.
            since: Empty: the present state, in pages. For this the server may read all objects of the kind
                from etcd. Otherwise its cache answers in one piece, with this version or a later one.
        """
        query = {"labelSelector": labels, "fieldSelector": fields}
        if since:
            # With a limit, the server would look for exactly this version in etcd.
            with suppress(GoneError):
                page = await self._ask("GET", kind.path(namespace), {**query, "resourceVersion": since})
                return Listing([*map(keep, page.get("items") or ())], page["metadata"]["resourceVersion"])
        query["limit"] = str(PAGE)
        items: list[Object] = []
        while True:
            try:
                page = await self._ask("GET", kind.path(namespace), query)
            except GoneError:
                if "limit" not in query:
                    raise
                # The server no longer has the version of the first pages.
                del query["continue"], query["limit"]
                items = []
                continue
            items += map(keep, page.get("items") or ())
            query["continue"] = page["metadata"].get("continue", "")
            if not query["continue"]:
                return Listing(items, page["metadata"]["resourceVersion"])

    async def pages(self, kind: Kind, size: int = PAGE) -> AsyncIterator[list[Object]]:
        """Reads the objects of all namespaces page by page. Raises `GoneError` if that takes minutes."""
        query = {"limit": str(size)}
        while True:
            page = await self._ask("GET", kind.path(), query)
            yield page.get("items") or []
            query["continue"] = page["metadata"].get("continue", "")
            if not query["continue"]:
                return

    async def create(self, kind: Kind, new: Object, namespace: str | None = None) -> Object:
        """Creates an object, and returns it as stored. Raises `ExistsError` if the name exists."""
        return await self._ask("POST", kind.path(namespace), body=new)

    async def ensure(self, kind: Kind, name: str, namespace: str, labels: Mapping[str, str]) -> Object:
        """
        Reads an object. If it is missing, creates it with nothing but these labels.

        That needs the rights `patch` and `create`. A role can limit both to the name, because the name is in
        the path of this request. For the method `create`, a role must allow all names.
        """
        with suppress(NotFoundError):
            return await self.get(kind, name, namespace)
        about = {"name": name, "labels": dict(labels)}
        empty = _Applied(apiVersion=kind.api_version, kind=kind.name, metadata=about)
        return await self._ask("PATCH", kind.path(namespace, name), {"fieldManager": "weaveipam"}, empty)

    async def update(self, kind: Kind, changed: Object) -> Object:
        """
        Replaces an object, and returns it as stored.

        Raises `ConflictError` if it has another `metadata.resourceVersion` than `changed`.
        """
        about = changed["metadata"]
        return await self._ask("PUT", kind.path(about.get("namespace"), about["name"]), body=changed)

    async def patch(
        self, kind: Kind, name: str, change: Object, namespace: str | None = None, *, part: str = ""
    ) -> Object:
        """
        Applies a merge patch, and returns the object: `change` replaces keys, and None removes them.

        With `metadata.resourceVersion` in `change`, it fails like `update`.  Some parts of objects, such as
        `status`, can only be changed separately.
        """
        return await self._ask(
            "PATCH", kind.path(namespace, name) + (f"/{part}" if part else ""), body=change
        )

    async def delete(
        self, kind: Kind, name: str, namespace: str | None = None, *, seen: Object | None = None
    ) -> Object | None:
        """
        Deletes an object, and returns it if finalizers keep it for now.

        With `seen`, raises `ConflictError` if the object was changed since, or is another one of this name.
        """
        body = None
        if seen is not None:
            about = seen["metadata"]
            body = {"preconditions": {key: about[key] for key in ("uid", "resourceVersion")}}
        response = await self._ask("DELETE", kind.path(namespace, name), body=body)
        return response if response["metadata"].get("finalizers") else None

    async def may(self, verb: str, kind: Kind, name: str = "") -> bool:
        """Whether this client has a right in all namespaces, as `kubectl auth can-i` tells."""
        wanted = {"verb": verb, "group": kind.group, "resource": kind.plural, "name": name}
        review = await self.create(_REVIEWS, {"spec": {"resourceAttributes": wanted}})
        return bool(review["status"]["allowed"])

    async def request(
        self, method: str, path: str, query: Mapping[str, str] | None = None, body: object = None, **more: Any
    ) -> aiohttp.ClientResponse:
        """Sends a request with the present credentials. Call `Access.log_in` before its time limit begins."""
        assert self._session is not None, "use the client in `async with`"
        headers = self.access.headers()
        if body is not None:
            kind = "merge-patch+json" if method == "PATCH" else "json"
            kind = f"strategic-{kind}" if isinstance(body, StrategicPatch) else kind
            kind = "apply-patch+yaml" if isinstance(body, _Applied) else kind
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
        if response.status == HTTPStatus.UNAUTHORIZED and self.access.program is not None:
            self.access.program.forget()
        return response

    async def _ask(
        self, method: str, path: str, query: Mapping[str, str] | None = None, body: object = None
    ) -> Object:
        asked = f"{method} {self.access.server}{path}"
        busy: ApiError | None = None
        await self.access.log_in()
        try:
            async with asyncio.timeout(self._timeout_s):
                while True:
                    async with await self.request(method, path, query, body) as response:
                        if response.ok:
                            answer: Object = await response.json()
                            return answer
                        error = await refused(asked, response)
                        wait_s = response.headers.get("Retry-After", "")
                    if not wait_s.isdecimal() or isinstance(error, GoneError):
                        raise error
                    # The server has not processed the request, and says when to try again.
                    busy = error
                    await asyncio.sleep(max(1, int(wait_s)))
        except TimeoutError:
            raise busy or ApiUnreachableError(f"{asked}: no answer within {self._timeout_s:g} s") from None
        except (aiohttp.ClientError, OSError, ValueError) as error:
            raise unreachable(asked, error) from None


async def refused(asked: str, response: aiohttp.ClientResponse) -> ApiError:
    """The error for an answer with another status than success."""
    text = await response.text(errors="replace")
    try:
        document = json.loads(text)
    except ValueError:
        document = None
    if not isinstance(document, dict):  # the answer of a proxy, or of a server that is starting
        document = {"message": " ".join(text.split())[:200]}
    return refusal(asked, response.status, str(document.get("reason", "")), str(document.get("message", "")))


def unreachable(asked: str, error: Exception) -> ApiUnreachableError:
    """The error for a failed connection."""
    # aiohttp prints its TLS context, which tells an operator nothing.
    why = re.sub(r" ssl:<[^>]*>", "", str(error)) or type(error).__name__
    return ApiUnreachableError(f"{asked}: {why}")


class ApiError(WeaveipamError):
    """The API server refused or failed."""


class ApiUnreachableError(ApiError):
    """No API server answered in time, or only one without a trusted certificate."""


class ForbiddenError(ApiError):
    """A right is missing. The message names it."""


class NotFoundError(ApiError):
    """The object, or the kind, does not exist."""


class ConflictError(ApiError):
    """The object was changed since it was read. Read it again."""


class ExistsError(ApiError):
    """An object with this name exists already."""


class GoneError(ApiError):
    """The server does not have this version: it is too old, or too new. List all objects again."""


class InvalidError(ApiError):
    """The server or an admission webhook does not accept the request. The message says why."""


_BY_STATUS = {
    400: InvalidError,
    403: ForbiddenError,
    404: NotFoundError,
    409: ConflictError,
    410: GoneError,
    422: InvalidError,
}


def refusal(asked: str, status: int, reason: str, message: str) -> ApiError:
    """
    The error for an answer.

    Args:
        asked: The request, such as `GET https://192.0.2.1:6443/api/v1/nodes`.
        status: Of HTTP.
        reason: From the server's `Status` object; may be empty.
        message: As above.
    """
    # Both a changed object and an existing one have the status 409.
    kind = ExistsError if reason == "AlreadyExists" else _BY_STATUS.get(status, ApiError)
    if "Too large resource version" in message:  # its cache is late, or it got an older backup
        kind = GoneError
    return kind(f"{asked} was refused ({status}): {message or reason or 'no reason was given'}")
