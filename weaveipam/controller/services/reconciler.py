"""The life of a Service: decides, allocates, and writes the result into the object."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Hashable, Mapping, Sequence
from dataclasses import dataclass

from weaveipam.client.errors import RefusedError
from weaveipam.controller.allocations import AwayError, TakenError
from weaveipam.controller.events import EventRecorder
from weaveipam.controller.free_list import AddressRange
from weaveipam.controller.log import Log
from weaveipam.controller.reconciler import Key, Reconciler, RepeatError, key_of
from weaveipam.controller.services import other_controllers, patches, shared_addresses
from weaveipam.controller.services.allocations import Holdings
from weaveipam.controller.services.assignment import ClusterState, ServicePlan, decide, homes, in_order
from weaveipam.controller.services.catalog import WaitError
from weaveipam.controller.services.external import BusyError, ExternalGroup
from weaveipam.controller.services.outages import Outages
from weaveipam.controller.services.service import CLASSES, CONTESTED, Service, reduced
from weaveipam.controller.services.waiting_list import CATALOG, RETRY, Waiting
from weaveipam.kube.client import Client, NotFoundError, Object
from weaveipam.kube.events import Event
from weaveipam.kube.objects import Condition
from weaveipam.kube.service_status import SERVICES

AT_ONCE = 16
ATTEMPTS = 64
"""How many addresses that somebody else has are tried for a Service, before others have their turn."""
SECURE_S = 60.0
"""Seconds until the controller tries again to allocate an address that a Service has."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Parts:
    """What the engine works with."""

    client: Client
    recorder: EventRecorder
    log: Log
    state: ClusterState
    holdings: Holdings
    externals: Mapping[str, ExternalGroup]
    """By the names of their groups."""
    prepare: Callable[[Service], None]
    """Completes `state` for a decision about a Service."""
    serves_classless: bool
    """Whether Services without `loadBalancerClass` are served."""
    outage_s: float
    """As `outages.OUTAGE_S`."""


class Engine:
    """Follows all Services."""

    def __init__(self, parts: Parts) -> None:
        self.objects = Reconciler(
            parts.client,
            SERVICES,
            self._handle,
            parts.log,
            at_once=AT_ONCE,
            keep=reduced,
            deleted=self._forget,
        )
        self.objects.seen = self._see
        self.waiting = Waiting(self.objects.again)
        self.outages = Outages(self.objects.again, parts.outage_s)
        self.ready = asyncio.Event()
        """Must be set when the world is known."""
        self._parts = parts
        self._state = parts.state
        self._table = parts.state.table
        self._table.changed = self.waiting.wake
        self._complete: dict[Key, Service] = {}
        """The state of Services before another program removed our annotations."""
        self._contests = other_controllers.Contests()

    def find(self, key: Key) -> Service | None:
        """A Service as it was last seen."""
        item, noted = self.objects.objects.get(key), self._table.services.get(key)
        if item is None:
            return None
        return noted if noted and noted.item is item else Service(item)

    def _see(self, key: Key, offers: Sequence[AddressRange] | None = None) -> None:
        """Notes a Service at once, so that no other one gets its addresses."""
        before, now = self._table.services.get(key), self.find(key)
        if before and (lost := set(before.addresses) - set(now.addresses if now else ())):
            for external in self._parts.externals.values():
                if owed := lost.intersection(external.given(before)):
                    external.release_later(key, owed)
        if before and now and patches.erased(before, now):
            self._complete[key] = before
        self._table.note(key, now, offers)

    def _forget(self, item: Object) -> None:
        for name in Service(item).managed:
            if external := self._parts.externals.get(name):
                external.cleared.discard(key_of(item))
                if external.can_list or Service(item).has_finalizer:
                    external.release_later(key_of(item))

    async def _handle(self, key: Key) -> float | None:
        await self.ready.wait()
        await asyncio.sleep(0)  # many Services in a row may need no request
        self._see(key)
        try:
            service = await self._restored(key)
            if service and self._is_served(service):
                return await self._serve(service)
            self._see(key, offers=())
            self._contests.forget(key)
            self.outages.forget(key)
            topics = await self._leave(service) if service and self._was_served(service) else ()
            self.waiting.wait(key, topics)
        except NotFoundError:
            if key in self.objects.objects:
                raise RepeatError from None  # its deletion is seen soon
        return None

    async def _restored(self, key: Key) -> Service | None:
        """A Service with our annotations and finalizer, also after `kubectl replace` has removed them."""
        before, service = self._complete.get(key), self.find(key)
        if before and service and (notes := patches.erased(before, service)):
            service = await self._write(service, {"metadata": {"annotations": notes}})
        if service and service.has_lost_managed:  # also while no controller ran
            service = await self._mark(service, service.managed)
        if self._complete.get(key) is before:
            self._complete.pop(key, None)
        return service

    def _is_served(self, service: Service) -> bool:
        if not service.is_balancer or "deletionTimestamp" in service.about:
            return False
        name = service.spec.get("loadBalancerClass")
        if not (name in CLASSES if name else self._parts.serves_classless):
            return False
        self._parts.prepare(service)
        if service.is_marked or service.is_replaced or not service.ingress or patches.was_assigned(service):
            return True
        # Another controller may have given addresses that are in no group or pool.
        return any(homes(service, self._state.catalog).values())

    @staticmethod
    def _was_served(service: Service) -> bool:
        """Whether a Service that is not served has something that this controller must take back."""
        if service.is_balancer:
            is_ending = service.has_finalizer and "deletionTimestamp" in service.about
            return is_ending or service.is_replaced or _is_overtaken(service)
        return service.is_marked or service.has_finalizer or patches.has_condition(service)

    async def _leave(self, service: Service) -> Sequence[Hashable]:
        """Returns what it waits for."""
        plan = ServicePlan(addresses={})
        if _is_overtaken(service) and service.ingress:
            plan.notes.append(other_controllers.overtaken(service))
        keeps_ingress = service.is_replaced or _is_overtaken(service)
        await self._finish(service, plan, is_served=False, keeps_ingress=keeps_ingress)
        return plan.topics

    async def _serve(self, service: Service) -> float | None:
        if service.is_replaced and self._contests.accepts(service, self._state.catalog):
            status = {"conditions": service.without_record().item["status"]["conditions"]}
            service = await self._write(service, {"status": status}, "status")
            self._contests.wrote(service.key, time.monotonic())
        try:
            service, plan = await self._obtain(service)
        except BusyError:
            return None
        # News can arrive while the status is written.
        self.waiting.add(service.key, [*plan.topics, CATALOG] if plan.wait else plan.topics)
        self.outages.complete(service, plan)
        verdict = self._contests.judge(service, time.monotonic())
        if verdict.message:
            plan.conditions.append(Condition(CONTESTED, True, other_controllers.REASON, verdict.message))
            plan.notes.append(Event(other_controllers.REASON, verdict.message))
        if verdict.pauses:
            plan.wait = Event(other_controllers.REASON, verdict.message, is_warning=False)
        restores = service.is_replaced and not verdict.pauses
        service = await self._finish(service, plan, is_served=True, keeps_ingress=verdict.pauses)
        if restores:
            self._contests.wrote(service.key, time.monotonic())
        if service.sharing_key:
            await self._share(service, plan)
        self.waiting.wait(service.key, [*plan.topics, CATALOG] if plan.wait else plan.topics)
        if plan.ask and not plan.wait:
            self.objects.again(service.key)  # it may need more than one request
        return min(filter(None, (await self._secure_old(service, plan), verdict.after_s)), default=None)

    async def _obtain(self, service: Service) -> tuple[Service, ServicePlan]:
        """Returns the Service, and a plan whose new addresses are allocated."""
        blocked = len(self._table.blocked)
        for _ in range(ATTEMPTS):
            self._parts.prepare(service)
            plan = decide(service, self._state)
            new = [ip for ip in plan.addresses if ip not in service.addresses]
            self._see(service.key, new)
            try:
                if not await self._secure_new(service, new):
                    continue
                if plan.ask:
                    service = await self._ask(service, plan, new)
            except WaitError as error:
                service = self._marked(service)
                plan.fail(error, homes(service, self._state.catalog))
            return service, plan
        if len(self._table.blocked) > blocked:
            self.objects.again(service.key)  # without a pause, because the next addresses may be free
        raise RepeatError

    def _marked(self, service: Service) -> Service:
        """The latest state of a Service, which `_ask` may have marked, if it still asks for the same."""
        now = self.find(service.key)
        return now if now and (now.spec, now.request) == (service.spec, service.request) else service

    async def _secure_new(self, service: Service, ips: Sequence[AddressRange]) -> bool:
        """Allocates addresses. Returns False if others must be chosen."""
        for ip in ips:
            if any(ip in other.addresses for other in shared_addresses.others(service, ip, self._table)):
                continue  # it is shared, so it is not free even if its daemon is away
            try:
                await self._parts.holdings.secure(service, ip)
            except TakenError as error:
                self._table.block(ip, str(error))
                return False
            except AwayError:
                self._see(service.key, offers=())
                return False
            except RefusedError as error:
                raise WaitError("DaemonsNotReady", str(error).partition(": ")[2], RETRY) from None
        return True

    async def _ask(self, service: Service, plan: ServicePlan, offers: Sequence[AddressRange]) -> Service:
        """Adds the addresses of a manager to the plan. Raises as `ExternalGroup.allocate`."""
        assert plan.ask is not None, "the caller has checked it"
        source, wanted = plan.ask
        external = self._parts.externals[source.name]

        async def mark() -> None:
            nonlocal service
            service = await self._mark(service, {source.name: external.given(service), **service.managed})

        try:
            ips = await external.allocate(service.key, wanted, mark)
        except BusyError:
            self.waiting.add(service.key, external.topics)
            raise
        try:
            for ip in ips:
                shared_addresses.check(service, ip, self._table)
        except WaitError as error:
            external.release_later(service.key, ips)
            message = f"the manager of {source} has given an address that is in use. {error}"
            raise WaitError(error.event.reason, message, *error.topics) from None
        self._see(service.key, [*offers, *ips])
        plan.addresses = in_order({**plan.addresses, **dict.fromkeys(ips, source)}, service)
        managed = service.managed
        return await self._mark(service, {**managed, external.name: [*{*managed[external.name], *ips}]})

    async def _finish(
        self, service: Service, plan: ServicePlan, *, is_served: bool, keeps_ingress: bool
    ) -> Service:
        """Writes a plan into the Service, and tells its user. It can leave the addresses in the status."""
        before = service
        about = patches.metadata_change(service, plan)
        status = patches.status_change(service, plan, is_served=is_served)
        if keeps_ingress:
            status.pop("loadBalancer", None)
        if status:
            # Both in one step. Some API servers ignore the metadata here.
            service = await self._write(service, {"metadata": about, "status": status}, "status")
            about = patches.metadata_change(service, plan)
        if about:
            service = await self._write(service, {"metadata": about})
        self._see(service.key, offers=())
        service = await self._mark(service, self._still_managed(service, plan))
        for event in patches.events(before, plan):
            await self._parts.recorder.record(SERVICES, service.item, event)
        return service

    def _still_managed(self, service: Service, plan: ServicePlan) -> dict[str, Sequence[AddressRange]]:
        """The managers that have addresses for a Service. The others get releases."""
        managed: dict[str, Sequence[AddressRange]] = {}
        marks = service.managed
        for ip, source in plan.addresses.items():
            if source and source.manager and ip not in marks.get(source.name, ()):
                marks[source.name] = (*marks.get(source.name, ()), ip)
        for name, marked in marks.items():
            used = [ip for ip in marked if plan.has(ip, name)]
            is_needed = bool(used) or bool(plan.ask and plan.ask[0].name == name)
            external = self._parts.externals.get(name)
            if is_needed:
                managed[name] = used
            if is_needed and len(used) == len(marked):
                continue
            if external is None:
                message = f"group {name} is gone. Release the addresses of this Service in its manager"
                plan.notes.append(Event("ReleaseFailed", message))
            elif external.can_list:
                external.release_later(
                    service.key
                )  # only addresses that were in the status are released by name
            elif service.key not in external.cleared:
                external.release_later(service.key, set(marked) - set(used))
                managed[name] = marked
                plan.topics.append(("trouble", name))
                plan.notes += [Event("ReleaseFailed", external.trouble)] if external.trouble else []
        return managed

    async def _mark(self, service: Service, managed: Mapping[str, Sequence[AddressRange]]) -> Service:
        """Stores which managers may have addresses for a Service."""
        externals = self._parts.externals
        finalizer = any(
            not externals[name].can_list if name in externals else service.has_finalizer for name in managed
        )
        change = patches.managed_change(service, managed, finalizer=finalizer)
        return await self._write(service, {"metadata": change}) if change else service

    async def _share(self, service: Service, plan: ServicePlan) -> None:
        """Looks after a Service with a sharing key."""
        events = list(shared_addresses.conflicts(service, self._table))
        # Few Services must look again when others come and go, so that many can share one address.
        if events or shared_addresses.wants_local(service):
            plan.topics += [("address", ip) for ip in service.addresses]
        events += shared_addresses.local_rivals(service, self._table)
        for event in events:
            await self._parts.recorder.record(SERVICES, service.item, event)

    async def _secure_old(self, service: Service, plan: ServicePlan) -> float | None:
        """Allocates addresses that the daemons do not know. Returns when to try again, in seconds."""
        after_s = None
        for ip, source in plan.addresses.items():
            if source is None or source.manager or self._parts.holdings.is_secure(ip):
                continue
            if self._state.is_away(ip):
                after_s = SECURE_S
                continue
            try:
                await self._parts.holdings.secure(service, ip)
            except TakenError as error:
                event = Event("AddressInUse", f"somebody else has {ip}, too: {error}")
                await self._parts.recorder.record(SERVICES, service.item, event)
                after_s = SECURE_S
        return after_s

    async def _write(self, service: Service, change: Object, part: str = "") -> Service:
        """Applies a merge patch, unless the Service has changed. Returns the result."""
        about = {**change.get("metadata", {}), "resourceVersion": service.about["resourceVersion"]}
        namespace, name = service.key
        item = await self._parts.client.patch(
            SERVICES, name, {**change, "metadata": about}, namespace, part=part
        )
        self.objects.wrote(item)
        self._see(service.key)
        return Service(reduced(item))


def _is_overtaken(service: Service) -> bool:
    """Whether a Service that is not served still says that it waits for its first address from us."""
    waits = patches.has_condition(service) and not patches.was_assigned(service)
    return service.is_balancer and waits and not (service.is_marked or service.has_finalizer)
