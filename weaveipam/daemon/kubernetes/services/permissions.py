"""
Tracks whether the daemon may watch Services, without sending requests that the API server would deny.

The daemon uses an access review, which every account may request. It repeats the review whenever the
ClusterRoleBinding in `deploy/services` is created or deleted. An operator's custom role may not let the
daemon watch that binding, or may grant the permission through another binding, so the daemon also repeats the
review at a long interval.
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
from weaveipam.kube.watch import INITIAL_BACKOFF_S, MAX_BACKOFF_S

BINDINGS = Kind("clusterrolebindings", "rbac.authorization.k8s.io")
BINDING = "weaveipam-announce"
UNWATCHED_S = 300.0
"""Maximum seconds between two access reviews if the binding cannot be watched."""
WATCHED_S = 1200.0
"""Maximum seconds between two access reviews while the binding is watched."""
BACKOFF_FACTOR = 4
"""
The factor by which the pause between two access reviews grows.

The first pauses are short, because a new binding takes effect only after a brief delay.
"""


class ServicePermissions:
    """
    Checks the permission to watch Services repeatedly while `run` runs.

    Args:
        client: The API client, with the RBAC permissions of the daemon's pod.
        answered: Called with the result of each review, and with whether the presence of the binding confirms
            it. An API server that is starting can briefly deny any permission.
        failed: Called with the error of each review that fails.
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
        """Repeats the access review until cancelled."""
        # The pause grows after each review, and is reset when the binding or the result changes.
        pause_s, was_allowed = INITIAL_BACKOFF_S, None
        with self._binding.subscribed(lambda _: self._changed.set()):
            async with asyncio.TaskGroup() as group:
                while True:
                    try:
                        await self._watch_binding(group)
                        self._changed.clear()
                        is_allowed = await self._client.may("watch", SERVICES)
                    except ForbiddenError:  # even the review is denied, so just try the watch
                        await self._answered(True, False)
                        pause_s = min(pause_s, UNWATCHED_S)
                    except (ApiError, ConfigError) as error:
                        self._failed(error)
                        pause_s = min(pause_s, MAX_BACKOFF_S)
                    else:
                        is_watched = self._binding.synced.is_set()
                        is_confirmed = is_watched and is_allowed == bool(self._binding.objects)
                        await self._answered(is_allowed, is_confirmed)
                        if is_allowed != was_allowed:
                            pause_s = INITIAL_BACKOFF_S
                        was_allowed = is_allowed
                        longest_s = WATCHED_S if is_watched else UNWATCHED_S
                        pause_s = longest_s if is_confirmed else min(pause_s, longest_s)
                    pause_s = (
                        INITIAL_BACKOFF_S
                        if await self._wait_for_change(pause_s)
                        else BACKOFF_FACTOR * pause_s
                    )

    async def _watch_binding(self, group: asyncio.TaskGroup) -> None:
        """Starts to watch the binding once that is permitted, and waits briefly for the initial list."""
        if self._watch is None and await self._client.may("watch", BINDINGS, BINDING):
            self._watch = group.create_task(self._binding.run())
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(1):
                    await self._binding.answered.wait()

    async def _wait_for_change(self, seconds: float) -> bool:
        """Waits for a change of the binding, with a jittered timeout. Returns whether there was one."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds * random.uniform(0.8, 1)):
                await self._changed.wait()
        return self._changed.is_set()


def _ignore(_error: ApiError | ConfigError) -> None:
    """Ignores an error of the binding's watch, because the periodic reviews continue without it."""
