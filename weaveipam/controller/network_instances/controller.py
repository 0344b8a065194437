"""
Follows the three kinds of objects, and works through those of each instance one after the other.

The reconciler of the instances does all the work, also for an instance that has no object. The other two
only put their objects on the agenda of their instance.
"""

from __future__ import annotations

import asyncio
import time
from collections import defaultdict
from collections.abc import Awaitable, Callable, Hashable
from contextlib import aclosing
from functools import partial

from weaveipam.client.asynchronous import Daemon
from weaveipam.controller.events import EventRecorder
from weaveipam.controller.installed import Found, Installed
from weaveipam.controller.log import Log
from weaveipam.controller.network_instances import objects
from weaveipam.controller.network_instances.agenda import (
    NEED_ROOM,
    Agenda,
    ObjectRef,
    shape,
    sort_key,
    takes_free_space,
    wants_room,
)
from weaveipam.controller.network_instances.objects import CLAIMS, FINALIZER, INSTANCES, PREFIXES, ClaimId
from weaveipam.controller.network_instances.writer import ObjectWriter, claim_of, still_held, valid_claim_of
from weaveipam.controller.reconciler import Key, Reconciler, RepeatError
from weaveipam.integrations.nephio.documents import read_instance
from weaveipam.integrations.nephio.errors import PlanError, Reason
from weaveipam.integrations.nephio.planner import Planner
from weaveipam.integrations.nephio.values import Claim, InstanceName
from weaveipam.kube.client import ApiError, Client, ConflictError, Kind, NotFoundError, Object

LOOK_S = 2.0
"""Seconds between two looks whether a command, a gRPC client or a lost store has changed prefixes."""
COMPARE_S = 120.0
"""Seconds between two comparisons of all objects with the daemons, which also find changed addresses."""
AWAY_S = 10.0
"""Seconds until objects are tried again that got no answer."""
QUIET_S, QUIET_MAX_S = 1.0, 5.0
"""Seconds without a new object before a claim takes free space, and how long it waits for that at most."""
AT_ONCE = 4
"""Instances that are worked on at the same time."""
NO_INSTANCE_NAME = InstanceName("", "")
"""For objects that name no instance."""

Leads = Callable[[], Awaitable[bool]]
Full = dict[Hashable, str]
"""The refusal for each `shape` of claims that has just found no room."""


async def serve_plans(
    client: Client,
    socket: str,
    recorder: EventRecorder,
    log: Log,
    leads: Leads,
    *,
    is_private: bool = False,
    quiet_s: float = QUIET_S,
) -> None:
    """
    Serves the objects while their definitions are installed.

    Args:
        client: Connected to the API server.
        socket: Of the daemon on this host.
        recorder: Writes events.
        log: Writes the log.
        leads: Asks whether no other controller has led meanwhile.
        is_private: Whether only this controller uses the daemon. Then the daemon has missed what other
            leaders did, so its instances are deleted first, and built again from the objects.
        quiet_s: Replaces `QUIET_S`.
    """
    kinds = {kind: [kind.version] for kind in (INSTANCES, PREFIXES, CLAIMS)}

    async def serve(found: Found) -> None:
        if len(found) == len(kinds):
            async with aclosing(Daemon(socket)) as daemon:
                planner = Planner(daemon)
                if is_private:
                    await _delete_all(planner, log)
                await InstanceController(client, planner, recorder, log, leads, quiet_s=quiet_s).run()

    await Installed(client, log, kinds).run(serve)


async def _delete_all(planner: Planner, log: Log) -> None:
    while True:
        try:
            # A daemon with peers has missed nothing, and has other clients.
            for name in () if await planner.has_peers() else await planner.instances():
                await planner.delete_instance(name)
        except PlanError as error:
            log.daemon_failed(error)
            await asyncio.sleep(LOOK_S)
        else:
            return


async def _until_quiet(agenda: Agenda, quiet_s: float) -> None:
    """Waits for the other objects of a `kubectl apply`, which may name what is free now."""
    latest = time.monotonic() + QUIET_MAX_S
    while (left_s := min(agenda.entered_at + quiet_s, latest) - time.monotonic()) > 0:  # noqa: ASYNC110 - a time
        await asyncio.sleep(left_s)


class InstanceController:
    """Keeps the daemons equal to the objects while this controller leads."""

    def __init__(
        self,
        client: Client,
        planner: Planner,
        recorder: EventRecorder,
        log: Log,
        leads: Leads,
        *,
        quiet_s: float,
    ) -> None:
        self._quiet_s = quiet_s
        self._planner = planner
        self._log = log
        self._agendas: dict[InstanceName, Agenda] = defaultdict(Agenda)
        self._claim_ids: dict[ObjectRef, ClaimId] = {}
        """Where members may have a claim. It is still known if somebody removes the finalizer."""
        self._moving: set[ObjectRef] = set()
        """Members that keep their claim in one instance, because the instance that they name refuses them."""
        self._instances = Reconciler(client, INSTANCES, self._work, log, at_once=AT_ONCE)
        self._followed = {INSTANCES: self._instances}
        for kind in (PREFIXES, CLAIMS):
            self._followed[kind] = Reconciler(client, kind, partial(self._note_deletion, kind), log)
            self._followed[kind].seen = partial(self._enter, kind)
        self._writers = {
            kind: ObjectWriter(client, kind, followed, recorder, leads)
            for kind, followed in self._followed.items()
        }

    async def run(self) -> None:
        """Works until cancelled."""
        async with asyncio.TaskGroup() as group:
            for followed in self._followed.values():
                group.create_task(followed.run())
            group.create_task(self._look())

    async def _look(self) -> None:
        seen, compare_at = "", time.monotonic() + COMPARE_S
        while True:
            await asyncio.sleep(LOOK_S)
            try:
                revision = await self._planner.revision()
            except PlanError as error:
                self._log.daemon_failed(error)
                continue
            if time.monotonic() >= compare_at:
                seen, compare_at = "", time.monotonic() + COMPARE_S
                for agenda in self._agendas.values():
                    agenda.revision = ""
            for name in self._agendas if revision != seen else ():
                self._instances.again(name)
            for ref in self._moving if revision != seen else ():
                self._enter(*ref)
            seen = revision

    def _item(self, ref: ObjectRef) -> Object | None:
        return self._followed[ref[0]].objects.get(ref[1])

    def _instance_of(self, ref: ObjectRef) -> InstanceName:
        """The instance where a member has its claim, or else the one that it names."""
        item = self._item(ref)
        claim_id = self._claim_ids.get(ref) or (objects.wanted_id(item) if item else None)
        return claim_id.instance if claim_id else NO_INSTANCE_NAME

    def _enter(self, kind: Kind, key: Key) -> None:
        """Puts an object on the agenda of its instance."""
        ref = (kind, key)
        item = self._item(ref)
        may_hold = item and FINALIZER in (item["metadata"].get("finalizers") or ())
        if item and may_hold and (claim_id := objects.noted_id(item) or objects.wanted_id(item)):
            self._claim_ids.setdefault(ref, claim_id)
        self._agendas[self._instance_of(ref)].enter(ref, time.monotonic())
        self._instances.again(self._instance_of(ref))

    async def _note_deletion(self, kind: Kind, key: Key) -> None:
        if self._item((kind, key)) is None:
            self._enter(kind, key)

    async def _work(self, key: Key) -> float | None:
        for followed in self._followed.values():
            await followed.listed.wait()
        name = InstanceName(*key)
        agenda = self._agendas[name]
        try:
            await self._catch_up(name, agenda)
            while agenda.due:
                await self._serve_due(name, agenda)
                await self._catch_up(name, agenda)
        except PlanError as error:
            self._log.daemon_failed(error)
            raise RepeatError from error
        if agenda.is_empty and key not in self._instances.objects:
            del self._agendas[name]
        elif agenda.failed:
            agenda.wake([Reason.UNAVAILABLE])
            return AWAY_S
        return None

    async def _catch_up(self, name: InstanceName, agenda: Agenda) -> None:
        await self._compare(name, agenda)
        if await self._settle(name, agenda):
            await self._compare(name, agenda)

    async def _compare(self, name: InstanceName, agenda: Agenda) -> None:
        """After a change of prefixes, the members that it concerns and those that wait claim again."""
        revision = await self._planner.revision(name)
        if revision == agenda.revision:
            return
        try:
            stale = set(await self._planner.stale(agenda.held.values()))
        except PlanError as error:  # a daemon that is away must not stop all claims
            self._log.daemon_failed(error)
            stale = set(agenda.held.values()) if agenda.revision else set()
        agenda.due.update(ref for ref, holding in agenda.held.items() if holding in stale)
        agenda.wake()
        agenda.failed.clear()  # if their daemon was removed, they must come before new claims
        agenda.revision, agenda.settled = revision, None

    async def _settle(self, name: InstanceName, agenda: Agenda) -> bool:
        """Carries out the NetworkInstance. Returns False if there is none, or nothing has changed."""
        item, writer = self._instances.objects.get(name), self._writers[INSTANCES]
        if item is None or agenda.settled == item["metadata"]["resourceVersion"]:
            return False
        try:
            if not objects.is_deleted(item):
                item = await writer.finalizer(item, is_there=True)
                await self._planner.create_instance(read_instance(item), prune=True)
                item = await writer.served(item, {"prefixes": (item.get("spec") or {}).get("prefixes") or []})
                agenda.settled = item["metadata"]["resourceVersion"]
            elif FINALIZER in item["metadata"]["finalizers"]:
                await self._planner.delete_instance(name)
                await writer.finalizer(item, is_there=False)
        except PlanError as error:
            await writer.refused(item, item.get("status") or {}, error)
            if error.reason is Reason.UNAVAILABLE:
                raise
        return True

    async def _serve_due(self, name: InstanceName, agenda: Agenda) -> None:
        """Serves the members that are due now. Returns early if others must be sorted in."""
        if any(takes_free_space(valid_claim_of(self._item(ref))) for ref in agenda.due):
            await _until_quiet(agenda, self._quiet_s)
        if any(wants_room(self._item(ref)) for ref in agenda.due):
            agenda.wake([Reason.EXHAUSTED, Reason.TAKEN])  # other clients release without telling anybody
        claims = {ref: valid_claim_of(self._item(ref)) for ref in agenda.due}
        full: Full = {}
        stage, agenda.is_unsorted = None, False
        for ref in sorted(
            claims, key=lambda ref: (ref in agenda.failed, sort_key(self._item(ref), claims[ref]))
        ):
            if ref in agenda.failed and agenda.due - agenda.failed:
                return  # others have become due meanwhile
            before, stage = stage, sort_key(self._item(ref), claims[ref]).stage
            if agenda.is_unsorted and stage != before:
                return
            agenda.due.discard(ref)
            had_failed = bool(agenda.failed)
            await self._try(name, agenda, ref, full)
            if ref in agenda.failed and not had_failed:
                agenda.wake([Reason.UNAVAILABLE])
                raise RepeatError  # try once more, before later claims can take what this one had

    async def _try(self, name: InstanceName, agenda: Agenda, ref: ObjectRef, full: Full) -> None:
        """Serves a member. It stays due if this raises an exception."""
        try:
            await self._serve(name, agenda, ref, full)
        except NotFoundError:
            pass  # the object is deleted, and is entered again
        except ConflictError:
            agenda.due.add(ref)  # it keeps its turn until its new state arrives
            raise
        except ApiError as error:
            self._log.api_failed(error)
            agenda.note(ref, agenda.held.get(ref), Reason.UNAVAILABLE)
        except BaseException:
            agenda.due.add(ref)
            raise

    async def _serve(self, name: InstanceName, agenda: Agenda, ref: ObjectRef, full: Full) -> None:
        """Gives up what a member no longer wants, and claims what it wants."""
        item, writer = self._item(ref), self._writers[ref[0]]
        wanted = None if item is None or objects.is_deleted(item) else objects.wanted_id(item)
        is_gone = item is None or objects.is_deleted(item)
        try:
            claim_id = self._claim_ids.get(ref)
            self._moving.discard(ref)
            if (
                claim_id is not None
                and claim_id.instance == name
                and (is_gone or wanted not in {None, claim_id})
            ):
                if item is not None and wanted is not None and wanted.instance != name:
                    await self._check_move(ref, item, claim_id)
                await self._planner.delete_claim(*claim_id)
                del self._claim_ids[ref]
                agenda.note(ref, None)
                agenda.wake(NEED_ROOM)
            if is_gone or item is None:
                agenda.note(ref, None)
                if item is not None and ref not in self._claim_ids:
                    await writer.finalizer(item, is_there=False)
                return
            if wanted is not None and self._claim_ids.get(ref, wanted) == wanted:
                item = await writer.metadata(item, objects.claiming(item, wanted))
                self._claim_ids[ref] = wanted
            if self._instance_of(ref) != name:
                agenda.note(ref, None)
                self._enter(*ref)
                return
            await self._claim(agenda, ref, item, claim_of(item), full)
        except PlanError as error:
            await self._refuse(name, agenda, ref, item, error)

    async def _check_move(self, ref: ObjectRef, item: Object, claim_id: ClaimId) -> None:
        """Raises the refusal of the new instance, if the member has something to lose in the old one."""
        if await still_held(self._planner, claim_id) is not None:
            self._moving.add(ref)
            await self._planner.check(claim_of(item))
            self._moving.discard(ref)

    async def _claim(self, agenda: Agenda, ref: ObjectRef, item: Object, claim: Claim, full: Full) -> None:
        before = agenda.held.get(ref)
        # An address that has become free since is for the older claim. Its next try wakes this one too.
        if before is None and shape(claim) in full:
            if ref in agenda.exhausted:  # its status says so already
                agenda.note(ref, None, Reason.EXHAUSTED)
                return
            if claim.hint is None and await self._planner.kept(claim) is None:
                raise PlanError(Reason.EXHAUSTED, full[shape(claim)])
        try:
            holding = await self._planner.claim(claim, is_known=bool(objects.shown_prefix(item)))
        except PlanError as error:
            if error.reason is Reason.EXHAUSTED:
                full[shape(claim)] = str(error)
            raise
        agenda.note(ref, holding)
        if claim.is_prefix and before != holding:
            agenda.is_unsorted = True  # `_compare` wakes the members that wait for a prefix
        if claim.static is not None and not claim.is_prefix:  # other claims may select it, or no longer
            agenda.wake([Reason.NO_PARENT])
            if before is not None:
                sharing = (other for other, held in agenda.held.items() if held.prefix == before.prefix)
                agenda.due.update(other for other in sharing if other != ref)
        await self._writers[ref[0]].holds(item, holding)

    async def _refuse(
        self, name: InstanceName, agenda: Agenda, ref: ObjectRef, item: Object | None, error: PlanError
    ) -> None:
        if error.reason is Reason.NO_INSTANCE and await self._planner.revision(name) != agenda.revision:
            raise RepeatError  # the store was lost just now, so the instance comes first
        holding = agenda.held.get(ref)
        if error.reason is not Reason.UNAVAILABLE:
            try:
                holding = await still_held(self._planner, self._claim_ids.get(ref))
            except PlanError as failure:
                error = failure
        agenda.note(ref, holding, error.reason)
        if item is not None:
            await self._writers[ref[0]].waits(item, holding, error)
