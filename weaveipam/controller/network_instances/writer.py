"""Carries out one IPPrefix or IPClaim, and writes the result into it."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from weaveipam.controller.events import EventRecorder
from weaveipam.controller.network_instances import objects
from weaveipam.controller.network_instances.objects import CLAIMS, FINALIZER, LAST_PREFIX, ClaimId
from weaveipam.controller.reconciler import Reconciler, RepeatError
from weaveipam.integrations.nephio.documents import read_claim
from weaveipam.integrations.nephio.errors import PlanError, Reason
from weaveipam.integrations.nephio.planner import Planner
from weaveipam.integrations.nephio.values import Claim, Holding
from weaveipam.kube.client import Client, Kind, Object
from weaveipam.kube.events import Event
from weaveipam.kube.objects import write_finalizer, write_metadata, write_status


def claim_of(item: Object) -> Claim:
    """The claim of an object, with what it had before as the hint. Raises PlanError."""
    hint = objects.shown_prefix(item) or objects.annotation(item, LAST_PREFIX)
    return read_claim({**item, "status": {"prefix": hint}})


def valid_claim_of(item: Object | None) -> Claim | None:
    """The same, or None if the object is gone or wrong."""
    with suppress(PlanError):
        return claim_of(item) if item else None
    return None


@dataclass(frozen=True, slots=True)
class ObjectWriter:
    """Changes the objects of one kind. Methods raise the errors of `Client`."""

    client: Client
    kind: Kind
    followed: Reconciler
    recorder: EventRecorder
    still_leads: Callable[[], Awaitable[bool]]

    async def metadata(self, item: Object, metadata: Mapping[str, Any]) -> Object:
        """Changes some metadata, and returns the object."""
        return self.followed.wrote(await write_metadata(self.client, self.kind, item, metadata))

    async def finalizer(self, item: Object, *, is_there: bool) -> Object:
        """Adds or removes the finalizer, and returns the object."""
        return self.followed.wrote(
            await write_finalizer(self.client, self.kind, item, FINALIZER, is_there=is_there)
        )

    async def served(self, item: Object, fields: Mapping[str, Any]) -> Object:
        """Writes that an object is ready."""
        status = objects.served(item, fields)
        return self.followed.wrote(await write_status(self.client, self.kind, item, status))

    async def refused(self, item: Object, fields: Mapping[str, Any], error: PlanError) -> None:
        """Writes why an object is not ready, into its status and as an event."""
        status = objects.refused(item, fields, error)
        self.followed.wrote(await write_status(self.client, self.kind, item, status))
        await self.recorder.record(self.kind, item, Event(error.reason.value, str(error)))

    async def holds(self, item: Object, holding: Holding) -> None:
        """Writes what an IPPrefix or IPClaim has."""
        is_new = objects.shown_prefix(item) != holding.prefix
        if is_new and not await self.still_leads():
            raise RepeatError
        item = await self.served(item, self._fields(holding))
        if objects.annotation(item, LAST_PREFIX):
            await self.metadata(item, objects.annotated(item, LAST_PREFIX, ""))
        if is_new:
            event = Event("Claimed", f"It has {holding.prefix} in {holding.instance}.", is_warning=False)
            await self.recorder.record(self.kind, item, event)

    async def waits(self, item: Object, holding: Holding | None, error: PlanError) -> None:
        """Writes why an IPPrefix or IPClaim is not ready, and what it still has."""
        fields: Mapping[str, Any] = self._fields(holding) if holding else {}
        if error.reason is Reason.UNAVAILABLE:
            fields = item.get("status") or {}
        elif holding is None and (lost := objects.shown_prefix(item)):
            item = await self.metadata(item, objects.annotated(item, LAST_PREFIX, lost))
        await self.refused(item, fields, error)

    def _fields(self, holding: Holding) -> dict[str, str]:
        return holding.status if self.kind == CLAIMS else {"prefix": holding.prefix}


async def still_held(planner: Planner, claim_id: ClaimId | None) -> Holding | None:
    """What an object has after a refusal. Raises PlanError if that is not known."""
    try:
        return await planner.lookup(*claim_id) if claim_id else None
    except PlanError as error:
        if error.reason is not Reason.NO_INSTANCE:
            raise
        return None
