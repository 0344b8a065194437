"""
Follows whether the daemon may watch Services, without a request that the API server refuses.

The daemon asks the API server whether it has the right, which every account may do. It asks again when the
binding in `deploy/services` comes or goes. An operator's own role may not let it watch that binding, or may
grant the permission through another one, so the daemon also asks at a long interval.
"""

from __future__ import annotations

import asyncio
import contextlib
import random
from collections.abc import Awaitable, Callable

from weaveipam.errors import ConfigError
from weaveipam.kube.client import ApiError, Client, ForbiddenError, Kind
from weaveipam.kube.informer import Informer, Source
from weaveipam.kube.objects import only_identity
from weaveipam.kube.service_status import SERVICES
from weaveipam.kube.watch import FIRST_S, LONGEST_S

BINDINGS = Kind("clusterrolebindings", "rbac.authorization.k8s.io")
BINDING = "weaveipam-announce"
UNWATCHED_S = 300.0
"""Most seconds between two questions without the watch of the binding."""
WATCHED_S = 1200.0
"""The same with it."""
GROWTH = 4
"""Each pause is this many times as long as the one before. The server applies a binding a moment later."""


class ServicePermissions:
    """
    Asks for the right while `run` runs.

    Args:
        client: With the rights of the daemon's pod.
        answered: Gets each answer, and whether the binding confirms it. A server that starts can deny any
            right for a moment.
        failed: Gets each failure to ask.
    """

    def __init__(
        self,
        client: Client,
        answered: Callable[[bool, bool], Awaitable[None]],
        failed: Callable[[ApiError | ConfigError], None],
    ) -> None:
        self._client = client
        self._answered = answered
        self._failed = failed
        self._binding = Informer(
            client, Source(BINDINGS, only_identity, fields=f"metadata.name={BINDING}"), _ignore
        )
        self._changed = asyncio.Event()
        self._watch: asyncio.Task[None] | None = None

    async def run(self) -> None:
        """Runs until it is cancelled."""
        pause_s, before = FIRST_S, None
        with self._binding.subscribed(lambda _: self._changed.set()):
            async with asyncio.TaskGroup() as group:
                while True:
                    try:
                        await self._watch_binding(group)
                        self._changed.clear()
                        is_allowed = await self._client.may("watch", SERVICES)
                    except ForbiddenError:  # it may not even ask, so it has to try
                        await self._answered(True, False)
                        pause_s = min(pause_s, UNWATCHED_S)
                    except (ApiError, ConfigError) as error:
                        self._failed(error)
                        pause_s = min(pause_s, LONGEST_S)
                    else:
                        is_watched = self._binding.synced.is_set()
                        is_confirmed = is_watched and is_allowed == bool(self._binding.objects)
                        await self._answered(is_allowed, is_confirmed)
                        pause_s, before = pause_s if is_allowed == before else FIRST_S, is_allowed
                        longest_s = WATCHED_S if is_watched else UNWATCHED_S
                        pause_s = longest_s if is_confirmed else min(pause_s, longest_s)
                    pause_s = FIRST_S if await self._changes_within(pause_s) else GROWTH * pause_s

    async def _watch_binding(self, group: asyncio.TaskGroup) -> None:
        """Starts the watch once it is allowed, and waits a moment for its list."""
        if self._watch is None and await self._client.may("watch", BINDINGS, BINDING):
            self._watch = group.create_task(self._binding.run())
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(1):
                    await self._binding.answered.wait()

    async def _changes_within(self, seconds: float) -> bool:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds * random.uniform(0.8, 1)):
                await self._changed.wait()
        return self._changed.is_set()


def _ignore(_error: ApiError | ConfigError) -> None:
    """The questions go on without the watch."""
