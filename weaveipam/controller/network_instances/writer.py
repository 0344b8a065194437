"""
Converts IPPrefixes and IPClaims into claims for the planner, and writes the results back to the objects.

The planner (`weaveipam.integrations.nephio`) allocates from the daemons. A successful claim results in a
`Holding`, which is the prefix or address that the object now has.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Any

from weaveipam.controller.manager import Manager
from weaveipam.controller.network_instances import objects
from weaveipam.controller.network_instances.objects import CLAIMS, INHERITED, LAST_PREFIX, ClaimId
from weaveipam.integrations.nephio.documents import read_claim
from weaveipam.integrations.nephio.errors import PlanError, Reason
from weaveipam.integrations.nephio.planner import Planner
from weaveipam.integrations.nephio.values import Claim, Holding
from weaveipam.kube.client import Object
from weaveipam.kube.events import Event
from weaveipam.kube.informer import Informer
from weaveipam.kube.workqueue import RetryError


def claim_of(item: Object) -> Claim:
    """Returns an object's claim, with its last prefix as the hint. Raises `PlanError` if it is invalid."""
    hint = objects.status_prefix(item) or objects.annotation(item, LAST_PREFIX)
    claim = read_claim({**item, "status": {"prefix": hint}})
    return replace(claim, mark=objects.annotation(item, INHERITED))


def valid_claim_of(item: Object | None) -> Claim | None:
    """Returns an object's claim, or None if the object no longer exists or is invalid."""
    with suppress(PlanError):
        return claim_of(item) if item else None
    return None


@dataclass(frozen=True, slots=True)
class ObjectWriter:
    """Writes the status, annotations and events of one kind of object. API errors are passed on."""

    manager: Manager
    informer: Informer

    async def report_rejection(self, item: Object, fields: Mapping[str, Any], error: PlanError) -> None:
        """Reports why an object is not ready, both in its status and as an event."""
        await self.informer.write_status(item, objects.rejected_status(item, fields, error))
        await self._record(item, Event(error.reason.value, str(error)))

    async def report_holding(self, item: Object, holding: Holding) -> None:
        """Writes the prefix that an IPPrefix or IPClaim holds to its status, and marks it as ready."""
        is_new = objects.status_prefix(item) != holding.prefix
        if is_new and not await self.manager.still_leads():
            raise RetryError
        item = await self.informer.write_status(item, objects.ready_status(item, self._fields(holding)))
        if objects.annotation(item, LAST_PREFIX):
            await self.informer.write_metadata(item, objects.with_annotation(item, LAST_PREFIX, ""))
        if is_new:
            event = Event("Claimed", f"It has {holding.prefix} in {holding.instance}.", is_warning=False)
            await self._record(item, event)
        if holding.warning:
            await self._record(item, Event("Inherited", holding.warning))

    async def report_waiting(self, item: Object, holding: Holding | None, error: PlanError) -> None:
        """Writes why an IPPrefix or IPClaim is not ready, and the prefix that it still holds, if any."""
        fields: Mapping[str, Any] = self._fields(holding) if holding else {}
        if error.reason is Reason.UNAVAILABLE:
            fields = item.get("status") or {}
        elif holding is None and (lost := objects.status_prefix(item)):
            item = await self.informer.write_metadata(item, objects.with_annotation(item, LAST_PREFIX, lost))
        await self.report_rejection(item, fields, error)

    async def _record(self, item: Object, event: Event) -> None:
        await self.manager.recorder.record(self.informer.source.kind, item, event)

    def _fields(self, holding: Holding) -> dict[str, str]:
        return holding.status if self.informer.source.kind == CLAIMS else {"prefix": holding.prefix}


async def look_up_holding(planner: Planner, claim_id: ClaimId | None) -> Holding | None:
    """Returns what a claim currently holds, or None. Raises `PlanError` if that cannot be determined."""
    try:
        return await planner.lookup(*claim_id) if claim_id else None
    except PlanError as error:
        if error.reason is not Reason.NO_INSTANCE:
            raise
        return None
