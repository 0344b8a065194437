"""
The reconcile loop for LoadBalancer Services: plan the addresses, allocate them, and write the status.

Many workers reconcile different Services concurrently, and the leader can change at any `await`. Three rules
keep that safe:

- A new address enters the `AddressTable` as an *offer* before the first `await`, so that no other worker
  selects it.
- An address is allocated before it is written to the status. A crash in between leaves an unused allocation,
  which the next leader offers again or releases, and never an address in use that looks free.
- Each patch carries the Service's resourceVersion, so a plan for an outdated Service is never written.

A *group* is a PureLB ServiceGroup. Some groups get their addresses from an external IPAM (NetBox or a gRPC
server). These addresses are *managed*, and are listed on the Service so that any leader can release them.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence

from weaveipam.client.errors import RefusedError
from weaveipam.controller.allocations import TakenError, UnavailableError
from weaveipam.controller.free_list import AddressRange
from weaveipam.controller.manager import Manager
from weaveipam.controller.services import other_controllers, patches, shared_addresses, shortfalls, topics
from weaveipam.controller.services.address_table import PREFIX, sharing_key_in
from weaveipam.controller.services.allocator import ServiceAllocator
from weaveipam.controller.services.assignment import DRAINING, ServicePlan, decide, sort_addresses, sources_of
from weaveipam.controller.services.catalog import WaitError
from weaveipam.controller.services.external import BusyError
from weaveipam.controller.services.inventory import Inventory
from weaveipam.controller.services.outages import Outages
from weaveipam.controller.services.repair_budget import RepairBudget
from weaveipam.controller.services.service import Service, parse_ips, reduce_service
from weaveipam.controller.services.settings import ServiceSettings
from weaveipam.controller.services.tenures import Tenures
from weaveipam.kube.client import NotFoundError, Object
from weaveipam.kube.events import REPEAT_S, Event
from weaveipam.kube.informer import Key, key_of
from weaveipam.kube.objects import Condition, condition_of
from weaveipam.kube.service_status import (
    ASSIGNED,
    CONTESTED,
    FOREIGN_STATUS,
    LABEL,
    SERVICES,
    TWO_CONTROLLERS,
)
from weaveipam.kube.workqueue import DONE, Result, RetryError

ATTEMPTS = 64
"""How many already allocated addresses one reconciliation skips before it yields to other Services."""
RESTORE_S = 30.0
"""Seconds for which a restored Service waits for the pool of its previous address."""
REALLOCATE_S = 60.0
"""Seconds between attempts to allocate an address that is already in a Service's status."""


class ServiceReconciler:
    """Reconciles Services by key. `enqueue` adds a key to the work queue that calls `reconcile`."""

    def __init__(
        self,
        manager: Manager,
        settings: ServiceSettings,
        inventory: Inventory,
        allocator: ServiceAllocator,
        outages: Outages,
        tenures: Tenures,
        enqueue: Callable[[Key], None],
    ) -> None:
        self._enqueue = enqueue
        self._recorder, self._clock = manager.recorder, manager.clock
        self._classes = settings.classes
        self._inventory = inventory
        self._services, self._externals = inventory.services, inventory.externals
        self._allocator, self._table = allocator, allocator.table
        self._outages, self._tenures = outages, tenures
        self._repairs = RepairBudget()
        self._restored_at: dict[Key, float] = {}
        """When each restored Service began to wait for the pool of its previous address."""
        self._contests = other_controllers.Contests()

    def _latest(self, key: Key) -> Service | None:
        """Returns the Service from the informer's cache, or None if it was deleted."""
        item = self._services.objects.get(key)
        if item is None:
            return None
        parsed = self._table.services.get(key)
        if parsed and parsed.item is item:
            return parsed
        return Service(item)

    def observe(self, key: Key, offers: Sequence[AddressRange] | None = None) -> None:
        """
        Updates the table from the informer's cache, without waiting for the Service's turn in the queue.

        This keeps other Services from selecting its addresses. `offers`, if given, replaces its offers.
        """
        before, latest = self._table.services.get(key), self._latest(key)
        remaining = latest.addresses if latest else ()
        if before and (lost := set(before.addresses) - set(remaining)):
            for external in self._externals.values():
                if to_release := lost.intersection(external.addresses_from_ipam(before)):
                    external.release_later(key, to_release)
        self._table.note(key, latest, offers)

    def deleted(self, item: Object) -> None:
        """Forgets a deleted Service, and schedules the release of its addresses in external IPAMs."""
        self._repairs.forget(key_of(item))
        self._restored_at.pop(key_of(item), None)
        for name in Service(item).managed:
            if external := self._externals.get(name):
                external.cleared.discard(key_of(item))
                if external.can_list or Service(item).has_finalizer:
                    external.release_later(key_of(item))

    def restore_offers(self) -> None:
        """Offers each unused allocation to its Service, because a former leader may be about to write it."""
        for ip, name in list(self._table.allocated.items()):
            namespace, _, rest = name.removeprefix(PREFIX).partition("/")
            key = namespace, rest.partition("/")[0]
            if not self._table.users(ip):
                self.observe(key, [*self._table.offers(key), ip])
            # The Service was deleted while there was no leader, or just before the last one failed.
            if not self._table.users(ip):
                self._table.releases.add(ip, *([] if sharing_key_in(name) else ["/".join(key)]))

    async def reconcile(self, key: Key) -> Result:
        """Assigns addresses to a Service, or releases them if it was deleted or is no longer ours."""
        try:
            service = self._latest(key)
            if service and service.has_lost_managed:
                # `kubectl replace` removes annotations. Restore this one from the status.
                service = await self._record_managed(service, service.managed)
            await self._warn_of_finalizers(service)
            if service and self._is_served(service):
                if self._has_foreign_status(service):
                    return await self._handle_foreign_status(service)
                return await self._serve(service)
            self.observe(key, offers=())
            self._contests.forget(key)
            self._outages.forget(key)
            if service is None:
                return DONE
            if self._needs_cleanup(service):
                return await self._withdraw(service)
            if not service.is_load_balancer:
                return await self._warn_of_external_ips(service)
            return await self._handle_other_class(service)
        except BusyError as error:
            return Result(wait_for=[*error.args, topics.CATALOG])
        except NotFoundError:
            if key in self._services.objects:
                raise RetryError from None  # the informer has not seen the deletion yet
            return DONE

    def _is_served(self, service: Service) -> bool:
        """Returns whether this controller is responsible for the Service's addresses."""
        if not service.is_load_balancer or "deletionTimestamp" in service.metadata:
            return False
        return service.class_name in self._classes

    def _has_foreign_status(self, service: Service) -> bool:
        """Returns whether another controller assigned the Service's addresses, and we cannot adopt them."""
        if (
            service.may_move_name
            or service.is_replaced
            or not service.ingress
            or patches.was_assigned(service)
        ):
            return False
        sources = sources_of(service, self._inventory.state_for(service).catalog)
        ours = {ip for ip, source in sources.items() if source}
        if requested := parse_ips(service.specified_addresses):
            # ServiceLB writes the nodes' addresses, whatever the Service requests. A pool may contain them.
            ours -= self._table.node_addresses.keys() - requested
        return not ours

    async def _handle_foreign_status(self, service: Service) -> Result:
        """
        Replaces another controller's addresses if the Service requests ours, and otherwise explains them.

        A leftover status looks the same as that of a running controller, so only the user can decide.
        """
        state, plan = self._inventory.state_for(service), ServicePlan(addresses={})
        if state.catalog.is_requested_by(service):
            plan = decide(service.without_addresses(), state)
            if not plan.wait and self._may_repair(service):
                cleared = await self._patch(service, {"status": {"loadBalancer": None}}, "status")
                return await self._serve(cleared)
        self.observe(service.key, offers=())
        if condition_of(service.item, ASSIGNED).get("reason") not in {None, FOREIGN_STATUS}:
            await self._recorder.record(
                SERVICES, service.item, other_controllers.served_by_other_event(service)
            )
        event = other_controllers.foreign_status_event(service, plan.wait)
        status = patches.status_change(
            service.without_addresses(), ServicePlan(addresses={}, wait=event), is_served=True
        )
        # The other controller may remove conditions that it did not write.
        if status and (patches.has_condition(service) or self._may_repair(service)):
            await self._patch(service, {"status": status}, "status")
        await self._recorder.record(SERVICES, service.item, Event("AllocationFailed", event.message))
        return Result(REPEAT_S, [*plan.topics, topics.CATALOG])  # events expire, so the warning is repeated

    @staticmethod
    def _needs_cleanup(service: Service) -> bool:
        """Returns whether a Service that we no longer serve has our addresses, conditions or finalizer."""
        if service.is_load_balancer:
            is_terminating = service.has_finalizer and "deletionTimestamp" in service.metadata
            return is_terminating or service.is_replaced or _has_stale_wait_condition(service)
        return service.may_move_name or service.has_finalizer or patches.has_condition(service)

    async def _withdraw(self, service: Service) -> Result:
        """Removes our addresses, annotations and conditions from a Service that is no longer served."""
        plan = ServicePlan(addresses={})
        keeps_ingress = service.is_replaced or _has_stale_wait_condition(service)
        await self._apply_plan(service, plan, is_served=False, keeps_ingress=keeps_ingress)
        return _result(plan)

    async def _warn_of_finalizers(self, service: Service | None) -> None:
        if service is None or not service.is_load_balancer or service.class_name not in self._classes:
            return
        if event := shortfalls.finalizer_warning(service):
            await self._recorder.record(SERVICES, service.item, event)

    async def _warn_of_external_ips(self, service: Service) -> Result:
        """Warns if a Service of another type than LoadBalancer expects us to announce its external IPs."""
        if "externalIPs" not in service.spec:
            return DONE
        state = self._inventory.state
        for event in shortfalls.unannounced_external_ips(service, ServicePlan(addresses={}), state):
            await self._recorder.record(SERVICES, service.item, event)
        return Result(REPEAT_S, [topics.CATALOG])  # events expire, so the warning is repeated

    async def _handle_other_class(self, service: Service) -> Result:
        """Stops announcing a Service of another class, and warns if it depends on our addresses."""
        if not service.class_name or service.class_name in self._classes:
            return DONE
        # If we served its class before, the addresses stay in the status for the next controller to adopt.
        if status := patches.stop_announcing_change(service):
            service = await self._patch(service, {"status": status}, "status")
        if LABEL in service.metadata.get("labels", ()) and self._may_repair(service):
            service = await self._patch(service, {"metadata": {"labels": {LABEL: None}}})
        event = other_controllers.unserved_class_event(service, self._inventory.state.catalog)
        if event is None:
            return Result(wait_for=[topics.CATALOG])
        await self._recorder.record(SERVICES, service.item, event)
        return Result(REPEAT_S, [topics.CATALOG])  # events expire, so the warning is repeated

    async def _serve(self, service: Service) -> Result:
        """Reconciles a Service for which this controller is responsible."""
        if service.is_replaced and self._may_adopt_status(service):
            # Another controller wrote addresses from our groups. Dropping our record adopts them.
            status = {"conditions": service.without_record().item["status"]["conditions"]}
            service = await self._patch(service, {"status": status}, "status")
            self._contests.wrote(service.key, self._clock.now())
        planned = await self._plan_and_allocate(service)
        if planned is None:
            return Result(0, wait_for=None)  # requeue: the next addresses may be free
        service, plan = planned
        self._outages.add_to_plan(service, plan)
        self._tenures.add_to_plan(service, plan)
        is_degraded = shortfalls.add_to_plan(service, plan, self._inventory.state)

        # If another controller keeps overwriting the status, back off instead of fighting it in a hot loop.
        verdict = self._contests.judge(service, self._clock.now())
        if verdict.message:
            plan.conditions.append(Condition(CONTESTED, True, TWO_CONTROLLERS, verdict.message))
            plan.notes.append(Event(TWO_CONTROLLERS, verdict.message))
        if verdict.pauses:
            plan.wait = Event(TWO_CONTROLLERS, verdict.message, is_warning=False)
        restores = service.is_replaced and not verdict.pauses
        service = await self._apply_plan(service, plan, is_served=True, keeps_ingress=verdict.pauses)
        if restores:
            self._contests.wrote(service.key, self._clock.now())

        for other in shared_addresses.displaced_by(service, self._table):
            self._enqueue(other.key)  # it has not changed, so nothing else would reconcile it
        if service.sharing_key or service.is_inherited:
            await self._warn_of_sharing_conflicts(service, plan)
        # The allocation of such an address keeps the other Service's key until that record is gone.
        plan.topics += map(topics.address, shared_addresses.inherited_addresses(service, self._table))
        retry_s = await self._allocate_existing(service, plan)
        if plan.external_request and not plan.wait:
            return _result(plan, 0)  # a dual-stack Service may need a second request to its IPAM
        delays_s = [delay_s for delay_s in (retry_s, verdict.after_s) if delay_s]
        if is_degraded or any(note.reason == DRAINING for note in plan.notes):
            delays_s.append(REPEAT_S)  # events expire, so the warning is repeated
        return _result(plan, min(delays_s, default=None))

    def _may_adopt_status(self, service: Service) -> bool:
        """Returns whether the addresses that another controller wrote take precedence over our record."""
        if shared_addresses.has_duplicate_status(service, self._table):
            return False
        return self._contests.accepts(service, self._inventory.state_for(service).catalog)

    async def _plan_and_allocate(self, service: Service) -> tuple[Service, ServicePlan] | None:
        """
        Plans the Service's addresses and allocates the new ones, planning again if one is already taken.

        Returns:
            The updated Service and the plan, or None if `ATTEMPTS` addresses in a row were taken.

        Raises:
            RetryError: the attempts ruled out no address, so repeating them immediately would not help.
        """
        blocked = len(self._table.blocked)
        for _ in range(ATTEMPTS):
            plan = decide(service, self._inventory.state_for(service))
            self._await_previous_pool(service, plan)
            new = [ip for ip in plan.addresses if ip not in service.addresses]
            self.observe(service.key, offers=new)  # no `await` since `decide`, so they are still free
            try:
                if not await self._allocate_new(service, plan, new):
                    continue
                if plan.external_request:
                    service = await self._request_from_ipam(service, plan, new)
            except WaitError as error:
                service = self._refreshed(service)
                plan.fail(error, sources_of(service, self._inventory.state.catalog))
            return service, plan
        if len(self._table.blocked) <= blocked:
            raise RetryError
        return None

    def _await_previous_pool(self, service: Service, plan: ServicePlan) -> None:
        """Delays a new address for a restored Service, because its previous pool may be restored next."""
        catalog, now = self._inventory.state.catalog, self._clock.now()
        missing = [ip for ip in service.previous if catalog.source_of(ip, service) is None]
        if not missing or not plan.addresses:
            self._restored_at.pop(service.key, None)
        elif now < self._restored_at.setdefault(service.key, now) + RESTORE_S:
            message = f"its previous address {missing[0]} is in no pool. It gets another in {RESTORE_S:g} s"
            plan.fail(WaitError("Restoring", message, topics.RETRY, is_warning=False), {})

    def _refreshed(self, service: Service) -> Service:
        """Returns the Service with our own recent patches, or the outdated one if a user has changed it."""
        latest = self._latest(service.key)
        planned = service.spec, service.request, service.static_request, service.ingress
        if latest and (latest.spec, latest.request, latest.static_request, latest.ingress) == planned:
            return latest
        return service  # writing it fails with a conflict, so the Service is planned again

    async def _allocate_new(self, service: Service, plan: ServicePlan, ips: Sequence[AddressRange]) -> bool:
        """Allocates the offered addresses at the daemons. Returns False if others must be selected."""
        for ip in ips:
            if any(ip in other.addresses for other in shared_addresses.other_users(service, ip, self._table)):
                continue  # a shared address is already in use, so joining it needs no daemon
            try:
                await self._allocator.allocate(service, ip, plan.addresses[ip])
            except TakenError:
                return False
            except UnavailableError:
                self.observe(service.key, offers=())
                return False
            except RefusedError as error:
                raise WaitError("DaemonsNotReady", error.detail, topics.RETRY) from None
        return True

    async def _request_from_ipam(
        self, service: Service, plan: ServicePlan, offers: Sequence[AddressRange]
    ) -> Service:
        """
        Adds addresses from the group's external IPAM to the plan, and returns the updated Service.

        Raises the same errors as `ExternalGroup.allocate`.
        """
        assert plan.external_request is not None, "the caller has checked it"
        source, request = plan.external_request
        external = self._externals[source.name]

        async def record_group() -> None:
            # Runs before the request, so that a later leader knows where to release if the response is lost.
            nonlocal service
            service = await self._record_managed(
                service, {source.name: external.addresses_from_ipam(service), **service.managed}
            )

        ips = await external.allocate(service.key, request, record_group)
        try:
            for ip in ips:
                shared_addresses.check(service, ip, self._table)
        except WaitError as error:
            external.release_later(service.key, ips)
            message = f"the manager of {source} returned an address that is in use. {error}"
            raise WaitError(error.event.reason, message, *error.topics) from None
        self.observe(service.key, [*offers, *ips])
        plan.addresses = sort_addresses({**plan.addresses, **dict.fromkeys(ips, source)}, service)
        managed = service.managed
        return await self._record_managed(
            service, {**managed, external.name: [*{*managed[external.name], *ips}]}
        )

    async def _apply_plan(
        self, service: Service, plan: ServicePlan, *, is_served: bool, keeps_ingress: bool
    ) -> Service:
        """
        Writes the plan to the Service's status and metadata, records events, and returns the updated Service.

        With `keeps_ingress`, `status.loadBalancer` is left to the other controller that wrote it.
        """
        before = service
        metadata = patches.metadata_change(service, plan)
        status = patches.status_change(service, plan, is_served=is_served)
        if keeps_ingress:
            status.pop("loadBalancer", None)
        if status:
            # One request usually writes both, but some API servers ignore metadata in a status patch.
            service = await self._patch(service, {"metadata": metadata, "status": status}, "status")
            metadata = patches.metadata_change(service, plan)
        if metadata and (status or self._may_repair(service)):
            service = await self._patch(service, {"metadata": metadata})
        self.observe(service.key, offers=())
        still_managed = self._release_unused_external(service, plan)
        service = await self._record_managed(service, still_managed)
        for event in patches.events(before, plan):
            await self._recorder.record(SERVICES, service.item, event)
        return service

    def _release_unused_external(
        self, service: Service, plan: ServicePlan
    ) -> dict[str, Sequence[AddressRange]]:
        """Schedules the release of unused external addresses. Returns the rest, by group."""
        managed: dict[str, Sequence[AddressRange]] = {}
        recorded = service.managed
        for ip, source in plan.addresses.items():
            if source and source.external_ipam and ip not in recorded.get(source.name, ()):
                recorded[source.name] = (*recorded.get(source.name, ()), ip)
        for name, recorded_ips in recorded.items():
            used = [ip for ip in recorded_ips if plan.has(ip, name)]
            is_needed = bool(used) or bool(plan.external_request and plan.external_request[0].name == name)
            external = self._externals.get(name)
            if is_needed:
                managed[name] = used
            if is_needed and len(used) == len(recorded_ips):
                continue
            if external is None:
                message = (
                    f"group {name} is gone. In its manager, release the addresses that this Service "
                    "no longer has"
                )
                plan.notes.append(Event("ReleaseFailed", message))
            elif external.can_list:
                # Only addresses that were in the status are released by name.
                external.release_later(service.key)
            elif service.key not in external.cleared:
                # This IPAM cannot list its addresses, so our record must stay until the release succeeds.
                plan.topics += external.release_later(service.key, set(recorded_ips) - set(used))
                managed[name] = recorded_ips
                if external.outage:
                    plan.notes.append(Event("ReleaseFailed", external.outage))
        return managed

    async def _record_managed(
        self, service: Service, managed: Mapping[str, Sequence[AddressRange]]
    ) -> Service:
        """Records on the Service which external IPAMs may hold its addresses. Returns the updated Service."""
        # If an IPAM cannot list its addresses, a leak would never be found, so the Service needs a finalizer.
        externals = self._externals
        finalizer = any(
            not externals[name].can_list if name in externals else service.has_finalizer for name in managed
        )
        change = patches.managed_change(service, managed, finalizer=finalizer)
        is_same = {name: set(ips) for name, ips in managed.items()} == {
            name: set(ips) for name, ips in service.managed.items()
        }
        # Removing our finalizer is never skipped, because the deletion of the Service waits for it.
        is_repair = is_same and (finalizer or not service.has_finalizer)
        if not change or (is_repair and not self._may_repair(service)):
            return service
        return await self._patch(service, {"metadata": change})

    def _may_repair(self, service: Service) -> bool:
        """
        Returns whether removed metadata may be restored once more, and counts the repair if so.

        The limit ends a fight with a Kubernetes operator that keeps removing our metadata.
        """
        return self._repairs.spend(service.key, self._clock.now())

    async def _warn_of_sharing_conflicts(self, service: Service, plan: ServicePlan) -> None:
        """Records an event for each conflict with the Services that share an address with this one."""
        events = list(shared_addresses.conflicts(service, self._table))
        # Only these Services wait for changes to the address, because waking every Service that shares it
        # would take quadratic time.
        if events or shared_addresses.wants_local(service):
            plan.topics += [topics.address(ip) for ip in service.addresses]
        events += shared_addresses.local_conflicts(service, self._table)
        for event in events:
            await self._recorder.record(SERVICES, service.item, event)

    async def _allocate_existing(self, service: Service, plan: ServicePlan) -> float | None:
        """
        Allocates addresses that are in the status but unknown to the daemons, such as adopted ones.

        Returns:
            Seconds until the next attempt, or None if nothing is left to allocate.
        """
        after_s = None
        for ip, source in plan.addresses.items():
            if source is None or source.external_ipam or self._allocator.is_allocated(ip):
                continue
            if self._inventory.state.is_unavailable(ip):
                after_s = REALLOCATE_S
                continue
            try:
                await self._allocator.allocate(service, ip, plan.addresses[ip])
            except TakenError as error:
                advice = "Give one of the two holders another address"
                event = Event("AddressInUse", f"another allocation also has {ip}: {error}. {advice}")
                await self._recorder.record(SERVICES, service.item, event)
                after_s = REALLOCATE_S
        return after_s

    async def _patch(self, service: Service, change: Object, part: str = "") -> Service:
        """Applies a merge patch and returns the updated Service. Raises if the Service has changed."""
        item = await self._services.patch(service.item, change, part)
        self.observe(service.key)
        return Service(reduce_service(item))


def _result(plan: ServicePlan, after_s: float | None = None) -> Result:
    """Returns when to reconcile again: after the delay, or on a change that can affect an incomplete plan."""
    if plan.wait or plan.topics:
        return Result(after_s, [*plan.topics, topics.CATALOG])
    return Result(after_s, ())


def _has_stale_wait_condition(service: Service) -> bool:
    """
    Returns whether a Service that we no longer serve still has our "waiting for an address" condition.

    This happens if the Service was left to another controller before we could assign an address.
    """
    waits = patches.has_condition(service) and not patches.was_assigned(service)
    return service.is_load_balancer and waits and not (service.may_move_name or service.has_finalizer)
