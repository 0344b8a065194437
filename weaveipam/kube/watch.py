"""
Lists and watches the objects of one resource type, and recovers from API server failures.

If the server cannot resume a watch from the last known resource version, the objects are listed again, so no
change is missed. The server itself rejects a version that is too old. However, it accepts a version that it
has not reached, as after an etcd restore, and then sends nothing. So the version of an interrupted watch is
verified before the watch resumes. The jitter of the backoff spreads the nodes' requests.
"""

from __future__ import annotations

import asyncio
import json
import random
import time
from collections.abc import AsyncGenerator, Callable, Mapping, Sequence
from contextlib import aclosing
from dataclasses import dataclass
from typing import NamedTuple

import aiohttp

from weaveipam.errors import ConfigError
from weaveipam.kube.client import (
    ANY_VERSION,
    TIMEOUT_S,
    ApiError,
    Client,
    GoneError,
    Keep,
    Kind,
    Object,
    error_from_exception,
    error_from_response,
    error_from_status,
)
from weaveipam.system.clock import Backoff

INITIAL_BACKOFF_S = 0.5
"""The initial delay before a watch is restarted, in seconds."""
MAX_BACKOFF_S = 30.0
"""The maximum delay before a watch is restarted, in seconds."""

WATCH_S = 600
"""
The longest duration of one watch request, in seconds.

Each request lasts for a random 50 to 100% of this time, and the next request resumes where it ended.
"""

BOOKMARK_S = 75.0
"""
Seconds without data after which a watch is replaced, once it has received a bookmark with a newer version.

From then on, the server sends a bookmark every minute. This timeout therefore detects a server that hangs, or
that has died behind a proxy, which TCP keepalive (`weaveipam.kube.client.KEEPALIVE`) cannot detect.
"""

STEADY_S = 10.0
"""Seconds that a watch must last for the backoff to be reset."""

_NO_OBJECTS = "weaveipam.io/matches-nothing"
"""A label selector for a list of which only the resource version is needed."""


class Changes(NamedTuple):
    """A batch of changes that `follow` yields."""

    items: Sequence[Object]
    """The objects that were created or modified, in their current state."""
    deleted: Sequence[Object] = ()
    """The objects that were deleted, in their last state."""
    version: str = ""
    """
    The resource version of a complete list, or an empty string for incremental changes.

    If it is set, `items` contains all objects. This happens at the start, and after failures that may have
    hidden changes.
    """

    def apply_to(self, objects: dict[str, Object]) -> None:
        """Applies the changes to a dict of objects that is keyed by UID."""
        if self.version:
            objects.clear()
        for item in self.deleted:
            objects.pop(item["metadata"]["uid"], None)
        objects.update((item["metadata"]["uid"], item) for item in self.items)


@dataclass
class Watch:
    """The position in the changes of some objects. The methods raise the same errors as `Client`."""

    client: Client
    kind: Kind
    namespace: str | None = None
    labels: str = ""
    fields: str = ""
    version: str = ANY_VERSION
    """The resource version after which the next request starts."""
    is_interrupted: bool = False
    """Whether the last request has ended early, so that `can_resume` must be asked before the next."""

    async def can_resume(self) -> bool:
        """Returns whether the server has reached `version`. If not, the objects must be listed again."""
        # This list is empty, and comes from the server's cache unless that lacks the version.
        latest = await self.client.listing(
            self.kind, self.namespace, labels=_NO_OBJECTS, fields=self.fields, since=self.version
        )
        has_version = int(latest.version) >= int(self.version)
        self.version = min(self.version, latest.version, key=int)
        return has_version

    async def events(self) -> AsyncGenerator[tuple[Object, bool], None]:
        """Makes one watch request, and yields each changed object with whether it was deleted."""
        query = {"labelSelector": self.labels, "fieldSelector": self.fields, "resourceVersion": self.version}
        path, duration_s = self.kind.path(self.namespace), int(WATCH_S * random.uniform(0.5, 1))
        self.is_interrupted, ends_at = True, time.monotonic() + duration_s
        async with aclosing(_changes(self.client, path, query, duration_s)) as changes:
            async for change, item in changes:
                self.version = item["metadata"]["resourceVersion"]
                if change != "BOOKMARK":
                    yield item, change == "DELETED"
        self.is_interrupted = abs(time.monotonic() - ends_at) > TIMEOUT_S


async def follow(  # noqa: PLR0913 - most are keywords with defaults
    client: Client,
    kind: Kind,
    namespace: str | None = None,
    *,
    labels: str = "",
    fields: str = "",
    keep: Keep = lambda item: item,
    failed: Callable[[ApiError | ConfigError], None] = lambda _: None,
    recovered: Callable[[], None] = lambda: None,
    may_lag: bool = False,
) -> AsyncGenerator[Changes, None]:
    """
    Yields all matching objects, and then each change to them.

    The generator ends only if `failed` raises. After a failure, it retries with exponential backoff. The cost
    of a change does not depend on the number of objects.

    Args:
        client: The client for the API server.
        kind: The resource type.
        namespace: The namespace, or None for all namespaces.
        labels: A label selector.
        fields: A field selector.
        keep: Strips unneeded fields from each object.
        failed: Called with each error. The objects may be stale from then until `recovered` is called.
        recovered: Called whenever a watch is about to start from a version that the server has.
        may_lag: Whether lists may come from the server's cache, which they should if every node requests
            them. The first list can then be stale. Later lists are never older than the changes that were
            already yielded, unless the server was restored from a backup.
    """
    backoff = Backoff(INITIAL_BACKOFF_S, MAX_BACKOFF_S)
    watch, is_listed = Watch(client, kind, namespace, labels, fields), False
    while True:
        since = time.monotonic()
        try:
            if is_listed and watch.is_interrupted:
                is_listed = await watch.can_resume()
            if not is_listed:
                since_version = watch.version if may_lag else ""
                listing = await client.listing(
                    kind, namespace, labels=labels, fields=fields, keep=keep, since=since_version
                )
                watch.version, is_listed = listing.version, True
                yield Changes(listing.items, version=watch.version)
            recovered()
            async with aclosing(watch.events()) as events:
                async for item, is_deleted in events:
                    yield Changes((), (keep(item),)) if is_deleted else Changes((keep(item),))
        except GoneError:
            is_listed = False
        except (ApiError, ConfigError) as error:
            failed(error)
        if time.monotonic() - since >= STEADY_S:
            backoff.reset()
        await asyncio.sleep(backoff.next_s())


async def _changes(
    client: Client, path: str, query: Mapping[str, str], duration_s: int, bookmark_s: float = BOOKMARK_S
) -> AsyncGenerator[tuple[str, Object], None]:
    """Yields the type and object of each event of one watch request. Raises `ApiError` if it fails."""
    description = f"watching {client.access.server}{path}"
    query = {**query, "watch": "1", "allowWatchBookmarks": "true", "timeoutSeconds": str(duration_s)}
    timeout = aiohttp.ClientTimeout(total=None, sock_connect=10, sock_read=duration_s + 10)
    await client.access.log_in()
    try:
        async with asyncio.timeout(TIMEOUT_S):  # in Python 3.11, `wait_for` can lose a cancellation
            response = await client.request("GET", path, query, timeout=timeout)
        async with response:
            if not response.ok:
                raise await error_from_response(description, response)
            rest, idle_timeout_s = b"", None
            while chunk := await _next_chunk(response, idle_timeout_s):
                *lines, rest = (rest + chunk).split(b"\n")
                for line in lines:
                    event = json.loads(line)
                    if event["type"] == "ERROR":
                        status = event["object"]
                        raise error_from_status(
                            description,
                            status.get("code", 500),
                            status.get("reason", ""),
                            status.get("message", ""),
                        )
                    version = event["object"]["metadata"]["resourceVersion"]
                    if event["type"] == "BOOKMARK" and version != query["resourceVersion"]:
                        idle_timeout_s = bookmark_s
                    yield event["type"], event["object"]
    except (aiohttp.ClientError, OSError, ValueError) as error:
        raise error_from_exception(description, error) from None


async def _next_chunk(response: aiohttp.ClientResponse, idle_timeout_s: float | None) -> bytes:
    """Returns the next chunk of a response, or `b""` at its end or after `idle_timeout_s` without data."""
    try:
        async with asyncio.timeout(idle_timeout_s) as limit:
            return await response.content.readany()
    except TimeoutError:
        if not limit.expired():
            raise
        return b""
