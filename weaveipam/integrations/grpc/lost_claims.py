"""
Detects lost k8s-ipam claims, and notifies their clients, so that they repeat the claims.

A claim is a client's request for an address or a prefix. It is *lost* if its allocation no longer exists, or
if a prefix that contains the allocation has changed. Clients receive the notifications through the streaming
`WatchClaim` method. Only the claims that this process has served are tracked.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import AsyncGenerator, Callable, Iterator
from contextlib import contextmanager
from typing import NamedTuple

from weaveipam.client.errors import DaemonError, RefusedError
from weaveipam.core.protocol.effects import Report
from weaveipam.core.protocol.refusals import Reason
from weaveipam.integrations.grpc.handlers import Fields
from weaveipam.integrations.grpc.schemas import Message
from weaveipam.integrations.grpc.watch import QUEUED_EVENTS_MAX
from weaveipam.integrations.nephio.errors import PlanError
from weaveipam.integrations.nephio.planner import Planner
from weaveipam.integrations.nephio.values import Holding, InstanceName, Owner

CHECK_INTERVAL_S = 1.0
"""Seconds between checks for changed prefixes."""
SWEEP_S = 30.0
"""Seconds between full checks of all claims, which find expired claims and manually released addresses."""


class _TrackedClaim(NamedTuple):
    holding: Holding
    """The claim's result at the time when it was served."""
    header: Message


class LostClaims:
    """The claims that this process has served, and the clients that watch them."""

    def __init__(self, planner: Planner, *, expires: bool) -> None:
        self._planner = planner
        self._expires = expires
        self._tracked: dict[tuple[InstanceName, Owner], _TrackedClaim] = {}
        """The served claims, by network instance and by the claim's identity."""
        self._watchers: dict[asyncio.Queue[Message], Message] = {}
        """Maps each client's notification queue to the owner kind (`GVK`) that the client watches."""
        self._revision, self._swept_at = "", -math.inf
        self._unchecked: set[InstanceName] = set()
        """The network instances whose check is due or has failed."""
        self._expiry_error: PlanError | None = None
        """The error from the last attempt to delete expired claims, or None if it succeeded."""

    def track(self, holding: Holding, header: Message) -> None:
        """Starts tracking a served claim. `header` is sent to the watchers if the claim is lost."""
        # Copy the header, because the original would keep its whole request in memory.
        copy = type(header).FromString(header.SerializeToString())
        self._tracked[holding.instance, holding.owner] = _TrackedClaim(holding, copy)

    @contextmanager
    def deleting(self, instance: InstanceName, owner: Owner) -> Iterator[None]:
        """Stops tracking a claim that the `with` block deletes. Tracking resumes if the block raises."""
        tracked = self._tracked.pop((instance, owner), None)
        try:
            yield
        except BaseException:
            if tracked is not None:
                self._tracked.setdefault((instance, owner), tracked)
            raise

    async def watch(self, kind: Message) -> AsyncGenerator[Fields, None]:
        """
        Yields a `WatchResponse` for each lost claim whose owner has the `GVK` in `kind`.

        An empty `GVK` matches all owners.

        Raises:
            RefusedError: the client has fallen too far behind.
        """
        queue: asyncio.Queue[Message] = asyncio.Queue(QUEUED_EVENTS_MAX)
        self._watchers[queue] = kind
        try:
            while queue in self._watchers or not queue.empty():
                yield {"header": await queue.get(), "statusCode": "Unknown"}
        finally:
            self._watchers.pop(queue, None)
        detail = f"this watch was {QUEUED_EVENTS_MAX} events behind. Watch again, and repeat all claims."
        raise RefusedError(Reason.OVERLOADED, detail)

    async def follow(self, report: Callable[[Report], None]) -> None:
        """Polls for lost claims until cancelled. A failed check is retried, and its error is logged once."""
        failure = ""
        while True:
            await asyncio.sleep(CHECK_INTERVAL_S)
            previous_failure, failure = failure, ""
            try:
                await self._check_claims()
            except (PlanError, DaemonError) as error:
                failure = str(error) if isinstance(error, PlanError) else error.detail
            if failure not in {"", previous_failure}:
                report(Report.warning("grpc-claims-unchecked", detail=failure))

    async def _check_claims(self) -> None:
        """Deletes expired claims if that is due, and checks the claims of instances that may have changed."""
        now = time.monotonic()
        is_due = now - self._swept_at >= SWEEP_S
        if is_due and self._expires:
            try:
                self._expiry_error = None
                await self._planner.expire()
            except PlanError as error:
                self._expiry_error = error
        if self._tracked:
            revision = await self._planner.revision()
            if is_due or revision != self._revision:
                self._unchecked = {instance for instance, _ in self._tracked}
                self._revision = revision
        if is_due:
            self._swept_at = now
        first_error = self._expiry_error
        for instance in sorted(self._unchecked):
            try:
                await self._notify_stale(instance)
                self._unchecked.discard(instance)
            except PlanError as error:  # an unreachable daemon must not block the other instances
                first_error = first_error or error
        if first_error is not None:
            raise first_error.with_traceback(None)

    async def _notify_stale(self, instance: InstanceName) -> None:
        """Notifies the watchers of an instance's lost claims, and drops any watcher whose queue is full."""
        before = {key: tracked for key, tracked in self._tracked.items() if key[0] == instance}
        for holding in await self._planner.stale([tracked.holding for tracked in before.values()]):
            key = (holding.instance, holding.owner)
            if self._tracked.get(key) is not before[key]:
                continue  # the claim was repeated or deleted in the meantime
            header = self._tracked.pop(key).header
            for queue, kind in list(self._watchers.items()):
                if kind.kind and kind != header.ownerGvk:
                    continue
                if queue.full():
                    del self._watchers[queue]
                else:
                    queue.put_nowait(header)
