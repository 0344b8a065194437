"""
Tracks whether the daemon may watch Services, without sending requests that the API server would deny.

The daemon uses an access review, which every account may request. It repeats the review whenever the
ClusterRoleBinding in `deploy/services` is created or deleted. An operator's custom role may not let the
daemon watch that binding, or may grant the permission through another binding, so the daemon also repeats the
review at a long interval.

A denied review does not mean that Services are disabled, because the binding may have been deleted by
accident. As for the controller, only the absence of the ConfigMap in `deploy/services` disables them.
"""

from __future__ import annotations

import asyncio
import contextlib
import random
from collections.abc import Awaitable, Callable
from enum import Enum, auto

from weaveipam.errors import ConfigError
from weaveipam.kube.client import BINDINGS, CONFIG_MAPS, ApiError, Client, ForbiddenError, NotFoundError
from weaveipam.kube.informer import Informer, Source
from weaveipam.kube.objects import only_identity
from weaveipam.kube.service_status import SERVICES, SETTINGS
from weaveipam.kube.watch import INITIAL_BACKOFF_S, MAX_BACKOFF_S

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


class Permission(Enum):
    """The result of an access review."""

    GRANTED = auto()
    DISABLED = auto()
    """The daemon may not watch Services, and the feature is disabled."""
    MISSING = auto()
    """The daemon may not watch Services, although the feature is enabled."""
    UNKNOWN = auto()
    """The daemon may neither watch Services, nor find out whether the feature is enabled."""


class ServicePermissions:
    """
    Checks the permission to watch Services repeatedly while `run` runs.

    Args:
        client: The API client, with the RBAC permissions of the daemon's pod.
        answered: Called with the result of each review.
        failed: Called with the error of each review that fails.
    """

    def __init__(
        self,
        client: Client,
        answered: Callable[[Permission], Awaitable[None]],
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

    def review_soon(self) -> None:
        """Repeats the access review without waiting for its interval. Call it when a watch is denied."""
        self._changed.set()

    async def run(self) -> None:
        """Repeats the access review until cancelled."""
        # The pause grows after each review, and is reset when the binding or the result changes.
        pause_s, before, self._watch = INITIAL_BACKOFF_S, None, None
        with self._binding.subscribed(lambda _: self._changed.set()):
            async with asyncio.TaskGroup() as group:
                while True:
                    try:
                        await self._watch_binding(group)
                        self._changed.clear()
                        permission = await self._review()
                    except ForbiddenError:  # even the review is denied, so just try the watch
                        self._changed.clear()
                        await self._answered(Permission.GRANTED)
                        pause_s = min(pause_s, UNWATCHED_S)
                    except (ApiError, ConfigError) as error:
                        self._changed.clear()
                        self._failed(error)
                        pause_s = min(pause_s, MAX_BACKOFF_S)
                    else:
                        await self._answered(permission)
                        pause_s = self._pause_s(permission, pause_s if permission is before else 0.0)
                        before = permission
                    pause_s = (
                        INITIAL_BACKOFF_S
                        if await self._wait_for_change(pause_s)
                        else BACKOFF_FACTOR * pause_s
                    )

    async def _review(self) -> Permission:
        """Asks for the permission, and if it is denied, whether Services are enabled."""
        if await self._client.may("watch", SERVICES):
            return Permission.GRANTED
        try:
            await self._client.get(CONFIG_MAPS, SETTINGS, self._client.access.namespace)
        except NotFoundError:
            return Permission.DISABLED
        except ForbiddenError:
            return Permission.UNKNOWN
        return Permission.MISSING

    def _pause_s(self, permission: Permission, backoff_s: float) -> float:
        """Returns the seconds until the next review, unless the binding changes first."""
        backoff_s = max(backoff_s, INITIAL_BACKOFF_S)
        if permission is Permission.MISSING:  # the ConfigMap is not watched, and may be deleted next
            return min(backoff_s, MAX_BACKOFF_S)
        if permission is Permission.UNKNOWN or not self._binding.synced.is_set():
            return min(backoff_s, UNWATCHED_S)
        # An API server that is starting can briefly deny any permission, but then the binding exists.
        is_confirmed = (permission is Permission.GRANTED) == bool(self._binding.objects)
        return WATCHED_S if is_confirmed else min(backoff_s, WATCHED_S)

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
