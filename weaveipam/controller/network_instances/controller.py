"""
Reconciles Nephio's NetworkInstances, IPPrefixes and IPClaims with the daemons.

A network instance is a routing domain, and each IPPrefix or IPClaim requests a prefix or address in one. The
controller submits that request, called a *claim*, to the *planner* (`weaveipam.integrations.nephio`), which
allocates from the daemons. It then writes the result, the object's *holding*, to the object's status.

The objects of an instance depend on each other, so the work queue has one key per instance, even if no
NetworkInstance object exists for it. A changed IPPrefix or IPClaim becomes *due* in the `Agenda` of its
instance, and the due objects are served one at a time. An object *moves* if a user edits it to specify
another instance.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Hashable
from functools import partial

from weaveipam.controller.manager import Controller, Manager
from weaveipam.controller.network_instances import objects
from weaveipam.controller.network_instances.agenda import (
    NEED_SPACE,
    Agenda,
    ObjectRef,
    shape_of,
    sort_key,
    takes_free_space,
    wants_space,
)
from weaveipam.controller.network_instances.objects import CLAIMS, FINALIZER, INSTANCES, PREFIXES, ClaimId
from weaveipam.controller.network_instances.writer import (
    ObjectWriter,
    claim_of,
    look_up_holding,
    valid_claim_of,
)
from weaveipam.integrations.nephio.documents import read_instance
from weaveipam.integrations.nephio.errors import PlanError, Reason
from weaveipam.integrations.nephio.planner import Planner
from weaveipam.integrations.nephio.values import Claim, InstanceName
from weaveipam.kube.client import ApiError, ConflictError, Kind, NotFoundError, Object
from weaveipam.kube.informer import Key, Source
from weaveipam.kube.objects import installed_kinds
from weaveipam.kube.workqueue import DONE, Result, RetryError

KINDS = (INSTANCES, PREFIXES, CLAIMS)
CHECK_PAUSE_S = 2.0
"""The minimum interval between two checks for prefixes that other clients have changed, in seconds."""
RESYNC_S = 120.0
"""
Seconds between two full comparisons of the objects with the daemons, which also detect changed addresses.
"""
RETRY_S = 10.0
"""Seconds before objects are retried after an attempt that got no response."""
WORKERS = 4
"""The number of instances that are reconciled concurrently."""
NO_INSTANCE_NAME = InstanceName("", "")
"""The placeholder instance for objects that do not specify one."""

NoSpaceMessages = dict[Hashable, str]
"""The rejection message for each kind of claim (see `shape_of`) that found no free space in this pass."""


def register(manager: Manager, *, is_private: bool = False) -> None:
    """
    Registers the controller, which runs while the CRDs of all three kinds are installed.

    `is_private` means that only this controller uses the daemon. Such a daemon has missed the changes of
    other leaders, so each of its instances is deleted and then rebuilt from the objects.
    """

    async def are_installed() -> bool:
        for kind in KINDS:
            if not await installed_kinds(manager.cached, {kind: [kind.version]}):
                return False
        return True

    async def setup(controller: Controller, _are_installed: bool) -> None:
        planner = Planner(manager.daemon)
        outdated = (
            await controller.retry_until_success(partial(_list_outdated_instances, planner))
            if is_private
            else []
        )
        InstanceController(controller, planner, outdated)

    manager.add_while("plans", are_installed, setup)


async def _list_outdated_instances(planner: Planner) -> list[InstanceName]:
    # A daemon with peers has missed no changes, and its instances may have other clients.
    return [] if await planner.has_peers() else await planner.instances()


class InstanceController:
    """
    Keeps the daemons in sync with the objects.

    `outdated` lists the instances whose state in the daemons cannot be trusted. Each is deleted there, and
    then rebuilt from the objects.
    """

    def __init__(self, controller: Controller, planner: Planner, outdated: Collection[InstanceName]) -> None:
        self._planner = planner
        self._log = controller.manager.log
        self._clock = controller.manager.clock
        self._revision = ""
        """The planner's overall revision when the moves in `_moving` were last retried."""
        self._agendas: dict[InstanceName, Agenda] = defaultdict(Agenda)
        self._claim_ids: dict[ObjectRef, ClaimId] = {}
        """The claim that each object may hold, which stays known even if a user removes the finalizer."""
        self._moving: set[ObjectRef] = set()
        """The objects that keep their claim in the old instance, because the new instance rejects them."""
        self._outdated = set(outdated)
        self._urgent: set[Key] = set()
        """The instances with an object whose status is out of date. A new leader serves these first."""
        self._informers = {kind: controller.informer(Source(kind)) for kind in KINDS}
        self._writers = {kind: ObjectWriter(controller.manager, self._informers[kind]) for kind in KINDS}
        self._queue = controller.queue(self._reconcile, workers=WORKERS, is_urgent=self._urgent.__contains__)
        self._queue.add_all(outdated)
        controller.watch(self._informers[INSTANCES], self._instance_changed)
        for informer in self._informers.values():
            controller.report_unserved(informer)
        for kind in (PREFIXES, CLAIMS):
            controller.watch(self._informers[kind], partial(self._add_to_agenda, kind))
        check_soon = controller.every(RESYNC_S, self._check_revision, pause_s=CHECK_PAUSE_S)
        controller.watch_pools(lambda _: check_soon())
        controller.every(RESYNC_S, self._resync)

    async def _check_revision(self) -> None:
        """Requeues the instances whose prefixes have changed in the daemons, and retries blocked moves."""
        revisions = await self._planner.revisions(self._agendas)
        self._queue.add_all(name for name in revisions if revisions[name] != self._agendas[name].revision)
        if self._moving and (revision := await self._planner.revision()) != self._revision:
            self._revision = revision
            self._retry_moves()

    async def _resync(self) -> None:
        for agenda in self._agendas.values():
            agenda.revision = ""
        self._queue.add_all(self._agendas)
        self._retry_moves()

    def _retry_moves(self) -> None:
        for ref in self._moving:
            self._add_to_agenda(*ref)

    def _item(self, ref: ObjectRef) -> Object | None:
        return self._informers[ref[0]].objects.get(ref[1])

    def _instance_of(self, ref: ObjectRef) -> InstanceName:
        """Returns the instance in which an object holds its claim, or else the one that it specifies."""
        item = self._item(ref)
        claim_id = self._claim_ids.get(ref) or (objects.wanted_id(item) if item else None)
        return claim_id.instance if claim_id else NO_INSTANCE_NAME

    def _add_to_agenda(self, kind: Kind, key: Key) -> None:
        """Adds an object to the agenda of its instance, and enqueues that instance."""
        ref = (kind, key)
        item = self._item(ref)
        may_hold = item and FINALIZER in (item["metadata"].get("finalizers") or ())
        if item and may_hold and (claim_id := objects.recorded_id(item) or objects.wanted_id(item)):
            self._claim_ids.setdefault(ref, claim_id)
        self._agendas[self._instance_of(ref)].enter(ref, self._clock.now())
        self._enqueue(self._instance_of(ref), item)

    def _instance_changed(self, key: Key) -> None:
        self._enqueue(key, self._informers[INSTANCES].objects.get(key))

    def _enqueue(self, instance: Key, changed: Object | None) -> None:
        if changed is not None and objects.has_stale_status(changed):
            self._urgent.add(instance)
        self._queue.add(instance)

    async def _reconcile(self, key: Key) -> Result:
        name = InstanceName(*key)
        agenda = self._agendas[name]
        if name in self._outdated:
            await self._planner.delete_instance(name)
            self._outdated.discard(name)
        await self._sync_instance(name, agenda)
        while agenda.due:
            takes_space = any(takes_free_space(valid_claim_of(self._item(ref))) for ref in agenda.due)
            if pause_s := agenda.pause_s(self._clock.now(), takes_space=takes_space):
                return Result(pause_s)
            await self._serve_due(name, agenda)
            await self._sync_instance(name, agenda)
        self._urgent.discard(key)
        if agenda.is_empty and key not in self._informers[INSTANCES].objects:
            del self._agendas[name]
        elif agenda.failed:
            agenda.wake([Reason.UNAVAILABLE])
            return Result(RETRY_S)
        return DONE

    async def _sync_instance(self, name: InstanceName, agenda: Agenda) -> None:
        await self._detect_prefix_changes(name, agenda)
        if await self._apply_instance(name, agenda):
            await self._detect_prefix_changes(name, agenda)

    async def _detect_prefix_changes(self, name: InstanceName, agenda: Agenda) -> None:
        """If the instance's prefixes have changed, marks the affected and all waiting objects as due."""
        revision = await self._planner.revision(name)
        if revision == agenda.revision:
            return
        try:
            stale = set(await self._planner.stale(agenda.holdings.values()))
        except PlanError as error:  # an unreachable daemon must not block all claims
            self._log.daemon_failed(error)
            stale = set(agenda.holdings.values()) if agenda.revision else set()
        agenda.due.update(ref for ref, holding in agenda.holdings.items() if holding in stale)
        agenda.wake()
        agenda.failed.clear()  # if their daemon was removed, they must be served before new claims
        agenda.revision, agenda.applied_version = revision, None

    async def _apply_instance(self, name: InstanceName, agenda: Agenda) -> bool:
        """Applies the NetworkInstance object. Returns False if it does not exist or has not changed."""
        instances = self._informers[INSTANCES]
        item = instances.objects.get(name)
        if item is None or agenda.applied_version == item["metadata"]["resourceVersion"]:
            return False
        try:
            if not objects.is_deleted(item):
                item = await instances.write_finalizer(item, FINALIZER, present=True)
                await self._planner.create_instance(read_instance(item), prune=True)
                fields = {"prefixes": (item.get("spec") or {}).get("prefixes") or []}
                item = await instances.write_status(item, objects.ready_status(item, fields))
                agenda.applied_version = item["metadata"]["resourceVersion"]
            elif FINALIZER in item["metadata"]["finalizers"]:
                await self._planner.delete_instance(name)
                await instances.write_finalizer(item, FINALIZER, present=False)
        except PlanError as error:
            await self._writers[INSTANCES].report_rejection(item, item.get("status") or {}, error)
            if error.reason is Reason.UNAVAILABLE:
                raise
        return True

    async def _serve_due(self, name: InstanceName, agenda: Agenda) -> None:
        """Serves the due objects in order. Returns early if they must be sorted again."""
        if any(wants_space(self._item(ref)) for ref in agenda.due):
            agenda.wake([Reason.EXHAUSTED, Reason.TAKEN])  # other clients release without notifying us
        claims = {ref: valid_claim_of(self._item(ref)) for ref in agenda.due}
        no_space: NoSpaceMessages = {}
        stage, agenda.needs_sorting = None, False
        for ref in sorted(
            claims, key=lambda ref: (ref in agenda.failed, sort_key(self._item(ref), claims[ref]))
        ):
            if ref in agenda.failed and agenda.due - agenda.failed:
                return  # other objects have become due in the meantime
            before, stage = stage, sort_key(self._item(ref), claims[ref]).stage
            if agenda.needs_sorting and stage != before:
                return
            agenda.due.discard(ref)
            had_failed = bool(agenda.failed)
            await self._try_serve(name, agenda, ref, no_space)
            if ref in agenda.failed and not had_failed:
                agenda.wake([Reason.UNAVAILABLE])
                raise RetryError  # retry before later claims can take this object's addresses

    async def _try_serve(
        self, name: InstanceName, agenda: Agenda, ref: ObjectRef, no_space: NoSpaceMessages
    ) -> None:
        """Serves one object and handles API errors. If an exception propagates, the object stays due."""
        try:
            await self._serve(name, agenda, ref, no_space)
        except NotFoundError:
            pass  # the object was deleted, and the watch will report that
        except ConflictError:
            agenda.due.add(ref)  # it keeps its position until its new version arrives
            raise
        except ApiError as error:
            self._log.api_failed(error)
            agenda.note(ref, agenda.holdings.get(ref), Reason.UNAVAILABLE)
        except BaseException:
            agenda.due.add(ref)
            raise

    async def _serve(
        self, name: InstanceName, agenda: Agenda, ref: ObjectRef, no_space: NoSpaceMessages
    ) -> None:
        """Deletes the old claim of a deleted or moved object, and then claims what its `spec` requests."""
        item, informer = self._item(ref), self._informers[ref[0]]
        is_gone = item is None or objects.is_deleted(item)
        wanted_id = None if item is None or is_gone else objects.wanted_id(item)
        claim_id = self._claim_ids.get(ref)
        self._moving.discard(ref)
        try:
            if claim_id and claim_id.instance == name and (is_gone or wanted_id not in {None, claim_id}):
                if item is not None and wanted_id is not None and wanted_id.instance != name:
                    await self._check_move(ref, item, claim_id)
                await self._planner.delete_claim(*claim_id)
                del self._claim_ids[ref]
                agenda.note(ref, None)
                agenda.wake(NEED_SPACE)
            if is_gone or item is None:
                agenda.note(ref, None)
                if item is not None and ref not in self._claim_ids:
                    await informer.write_finalizer(item, FINALIZER, present=False)
                return
            if wanted_id is not None and self._claim_ids.get(ref, wanted_id) == wanted_id:
                item = await informer.write_metadata(item, objects.claim_metadata(item, wanted_id))
                self._claim_ids[ref] = wanted_id
            if self._instance_of(ref) != name:
                agenda.note(ref, None)
                self._add_to_agenda(*ref)
                return
            await self._claim(agenda, ref, item, claim_of(item), no_space)
        except PlanError as error:
            await self._record_rejection(name, agenda, ref, item, error)

    async def _check_move(self, ref: ObjectRef, item: Object, claim_id: ClaimId) -> None:
        """Raises `PlanError` if a moved object would lose its holding and be rejected by the new instance."""
        if await look_up_holding(self._planner, claim_id) is not None:
            self._moving.add(ref)
            if (claim := claim_of(item)).instance in self._outdated:
                raise RetryError
            await self._planner.check(claim)
            self._moving.discard(ref)

    async def _claim(
        self, agenda: Agenda, ref: ObjectRef, item: Object, claim: Claim, no_space: NoSpaceMessages
    ) -> None:
        """Submits an object's claim to the planner, and writes the result to its status."""
        before = agenda.holdings.get(ref)
        # If an older claim for the same space has just been rejected, do not submit this one, because it
        # could overtake the older claim if an address has become free since. Both are retried together.
        if before is None and shape_of(claim) in no_space:
            if ref in agenda.exhausted:  # its status already reports this
                agenda.note(ref, None, Reason.EXHAUSTED)
                return
            if claim.hint is None and await self._planner.lookup_satisfying(claim) is None:
                raise PlanError(Reason.EXHAUSTED, no_space[shape_of(claim)])
        try:
            holding = await self._planner.claim(claim, is_known=bool(objects.status_prefix(item)))
        except PlanError as error:
            if error.reason is Reason.EXHAUSTED:
                no_space[shape_of(claim)] = str(error)
            raise
        agenda.note(ref, holding)
        if claim.is_prefix and before != holding:
            agenda.needs_sorting = True  # `_detect_prefix_changes` wakes the objects that wait for a prefix
        if claim.static is not None and not claim.is_prefix:  # other claims may start or stop selecting it
            agenda.wake([Reason.NO_PARENT])
            if before is not None:
                sharing = (
                    other
                    for other, other_holding in agenda.holdings.items()
                    if other_holding.prefix == before.prefix
                )
                agenda.due.update(other for other in sharing if other != ref)
        await self._writers[ref[0]].report_holding(item, holding)

    async def _record_rejection(
        self, name: InstanceName, agenda: Agenda, ref: ObjectRef, item: Object | None, error: PlanError
    ) -> None:
        """Records a rejected claim in the agenda, and in the object's status."""
        if error.reason is Reason.NO_INSTANCE and await self._planner.revision(name) != agenda.revision:
            raise RetryError  # the daemons have just lost their data, so recreate the instance first
        holding = agenda.holdings.get(ref)
        if error.reason is not Reason.UNAVAILABLE:
            try:
                holding = await look_up_holding(self._planner, self._claim_ids.get(ref))
            except PlanError as failure:
                error = failure
        agenda.note(ref, holding, error.reason)
        if item is not None:
            await self._writers[ref[0]].report_waiting(item, holding, error)
