"""
Runs a part of the controller while the Kubernetes cluster has the kinds of objects that it serves.

A kind counts as installed if the controller may read its CustomResourceDefinition. So the manifest that gives
the rights for a part also switches it on.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Mapping, Sequence
from dataclasses import replace
from typing import Any, TypeAlias, TypeVar

from weaveipam.controller.log import Log
from weaveipam.errors import ConfigError
from weaveipam.kube.client import ApiError, Client, ForbiddenError, Kind
from weaveipam.kube.objects import definition_of
from weaveipam.system.clock import Backoff

FIRST_S = 2.0
LOOK_S = 60.0
"""
Seconds between two looks at the definitions: at first, and at most.

The first looks come sooner, because people install the controller and the definitions together.
"""

T = TypeVar("T")

Wanted: TypeAlias = Mapping[Kind, Sequence[str]]
"""Kinds, each with the versions that a part can use, the preferred one first."""

Found: TypeAlias = Mapping[Kind, Kind]
"""The wanted kinds that are installed, each with the same kind in the version to use."""


class Installed:
    """
    Looks for the kinds that one part of the controller needs.

    Args:
        client: Connected to the API server.
        log: Gets failures.
        any_of: The part runs if at least one of these kinds is installed.
        also: More kinds that the part uses. They are looked for only if the part can run.
    """

    def __init__(self, client: Client, log: Log, any_of: Wanted, also: Wanted | None = None) -> None:
        self._client = client
        self._log = log
        self._any_of = any_of
        self._also = also or {}

    async def run(self, part: Callable[[Found], Coroutine[Any, Any, None]], look_s: float = LOOK_S) -> None:
        """
        Runs a part until cancelled, and starts it anew when other kinds or versions are installed.

        The part may return if it cannot use what was found. Its exceptions are raised here.

        Args:
            part: Gets the installed kinds. It goes on while the API server is away.
            look_s: Most seconds between two looks at the definitions.
        """
        await run_while(self.find, part, self._log, look_s)

    async def find(self) -> Found:
        """The kinds that are installed now. It is empty if none of `any_of` is. Raises as `Client`."""
        found = await self._find(self._any_of)
        return {**found, **await self._find(self._also)} if found else {}

    async def _find(self, wanted: Wanted) -> Found:
        found = {}
        for kind, versions in wanted.items():
            served = await self._served(kind)
            if usable := [version for version in versions if version in served]:
                found[kind] = replace(kind, version=usable[0])
        return found

    async def _served(self, kind: Kind) -> set[str]:
        """The versions of a kind that the API server has."""
        try:
            definition = await definition_of(self._client, kind)
        except ForbiddenError:
            return set()
        versions = definition["spec"]["versions"] if definition else ()
        return {version["name"] for version in versions if version["served"]}


async def run_while(
    find: Callable[[], Awaitable[T | None]],
    part: Callable[[T], Coroutine[Any, Any, None]],
    log: Log,
    look_s: float,
) -> None:
    """As `Installed.run`, with what a function finds. If that is empty, the part does not run."""

    async def look(before: T | None) -> T | None:
        try:
            return await find()
        except (ApiError, ConfigError) as error:
            log.api_failed(error)
            return before

    waits = Backoff(min(FIRST_S, look_s), look_s)
    found = await look(None)
    while True:
        before = found
        running = asyncio.ensure_future(part(found) if found else asyncio.sleep(0))
        try:
            while found == before:
                await _wait(running, waits.next_s())
                found = await look(before)
        finally:
            running.cancel()
            await asyncio.wait([running])
        if not running.cancelled():
            running.result()


async def _wait(running: asyncio.Future[None], wait_s: float) -> None:
    """Waits for some seconds. If the part fails, raises its exception at once."""
    if not running.done():
        await asyncio.wait([running], timeout=wait_s)
    else:
        await asyncio.sleep(wait_s)
    if running.done():
        running.result()
