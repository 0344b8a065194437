"""
Sets up the controller for Services of type LoadBalancer, and connects its components.

The controller runs only while the cluster has the `weaveipam-services` ConfigMap from `deploy/services`, and
restarts when the settings change.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from datetime import UTC, datetime
from functools import partial

from weaveipam.client.errors import DaemonError
from weaveipam.client.responses import Member
from weaveipam.controller.free_list import AddressRange
from weaveipam.controller.manager import Controller, Manager
from weaveipam.controller.services.allocator import ServiceAllocator
from weaveipam.controller.services.assignment import decide
from weaveipam.controller.services.bgp_copies import UnattendedCopies, delete_orphaned_copies
from weaveipam.controller.services.fencing import Fence
from weaveipam.controller.services.groups import IGNORED, GroupReconciler
from weaveipam.controller.services.inventory import Inventory
from weaveipam.controller.services.outages import Outages
from weaveipam.controller.services.reconciler import ServiceReconciler
from weaveipam.controller.services.release_store import ReleaseStore
from weaveipam.controller.services.service import Service
from weaveipam.controller.services.settings import ServiceSettings, read_settings
from weaveipam.controller.services.tenures import Tenures
from weaveipam.controller.shared_kinds import ALL_NODES
from weaveipam.kube.client import Object
from weaveipam.kube.informer import Key
from weaveipam.kube.objects import why_not_ready
from weaveipam.kube.service_status import ASSIGNED, FOREIGN_STATUS
from weaveipam.kube.workqueue import Result

WORKERS = 16
SETTINGS_S = 15.0
"""The maximum number of seconds between two checks for changed settings."""
ANNOUNCEMENTS_S = 6.0
"""Seconds between two polls of the daemon for the announcements, and in a small cluster for the members."""


def register(manager: Manager) -> None:
    """Registers the Service controller with the manager."""
    find = partial(read_settings, manager.cached, manager.namespace)
    manager.add_while("services", find, _setup, SETTINGS_S)


async def _setup(controller: Controller, settings: ServiceSettings) -> None:
    manager = controller.manager

    async def reconcile(key: Key) -> Result:
        return await reconciler.reconcile(key)

    async def read_announcements() -> None:
        response = await manager.daemon.announcements()
        # No Service may get a gateway's address. In IPVS mode, kube-proxy would add that address to every
        # node, which would disconnect the nodes from the gateway.
        roles = {AddressRange.of(text): role for text, role in response["in_use"].items()}
        queue.add_all(allocator.table.note_in_use(roles))
        entries = [*map(copies.resolve, response["addresses"])]
        outages.note(entries if response["known"] else None, manager.clock.now())
        await members.read_if_due()
        tenures.note(response, f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%SZ}", is_busy=not queue.is_idle)

    async def poll_announcements() -> None:
        try:
            await read_announcements()
        except DaemonError as error:
            manager.log.daemon_failed(error)
            outages.note(None, manager.clock.now())

    queue = controller.queue(reconcile, workers=WORKERS)
    allocator = ServiceAllocator(controller, queue)
    inventory = Inventory(controller, settings, queue, allocator)
    copies = UnattendedCopies(controller, inventory.services)
    tenures = Tenures(queue.add, controller.informer(ALL_NODES, optional=True).objects)
    members = MemberPoll(manager, [it.note_members for it in (inventory, allocator, copies, tenures)])
    outages = Outages(queue.add)
    reconciler = ServiceReconciler(manager, settings, inventory, allocator, outages, tenures, queue.add)
    delete_orphaned_copies(controller)
    releases = ReleaseStore(controller, allocator.table.releases)
    await controller.synced()
    releases.start()
    controller.watch(inventory.services, reconciler.observe, reconciler.deleted)
    controller.watch(inventory.services, queue.add)
    await controller.retry_until_success(read_announcements)  # the daemon may be starting
    await controller.retry_until_success(allocator.refresh)
    reconciler.restore_offers()
    inventory.subscribe()
    fence = Fence(manager, inventory.services, partial(_may_get_address, settings, inventory))
    await controller.retry_until_success(partial(allocator.begin, fence))
    controller.report_unserved(inventory.services, partial(_why_partly_served, settings))
    if inventory.groups:
        controller.report_unserved(inventory.groups, _why_group_unserved)
        groups = GroupReconciler(manager, settings, inventory.groups, inventory)
        controller.watch(inventory.groups, controller.queue(groups.reconcile).add)
    controller.every(ANNOUNCEMENTS_S, poll_announcements)


class MemberPoll:
    """Passes the daemon's member list to `receivers`. A long list is read rarely, unless it has changed."""

    def __init__(self, manager: Manager, receivers: Sequence[Callable[[list[Member]], None]]) -> None:
        self._manager = manager
        self._receivers = receivers
        self._counts = manager.pools.members
        self._due_at = -math.inf

    async def read_if_due(self) -> None:
        """Reads the members if that is due. Call it every `ANNOUNCEMENTS_S`. May raise DaemonError."""
        pools, now = self._manager.pools, self._manager.clock.now()
        counts = pools.members
        if now < self._due_at and counts == self._counts:
            return
        members = await self._manager.daemon.members()
        self._counts, self._due_at = counts, now + pools.stretched(ANNOUNCEMENTS_S) - ANNOUNCEMENTS_S
        for receive in self._receivers:
            receive(members)


def _why_group_unserved(item: Object) -> str:
    """Returns why a group is not ready. Ignored groups are omitted, because any tenant can create one."""
    why = why_not_ready(item)
    return "" if why.startswith(IGNORED) else why


def _why_partly_served(settings: ServiceSettings, item: Object) -> str:
    """
    Returns why a Service has only some of its addresses, or an empty string.

    Services without any address are omitted, because the daemons report them as `service-pending`.
    """
    why = why_not_ready(item, ASSIGNED)
    if not why or why.startswith(FOREIGN_STATUS):
        return ""
    service = Service(item)
    return (
        why
        if service.is_load_balancer and service.class_name in settings.classes and service.addresses
        else ""
    )


def _may_get_address(settings: ServiceSettings, inventory: Inventory, item: Object) -> bool:
    """Returns whether a Service lacks an address that it requests, or may have to give up a shared one."""
    service = Service(item)
    if not service.is_load_balancer or service.class_name not in settings.classes:
        return False
    plan = decide(service, inventory.state_for(service))
    return bool(plan.wait or plan.topics or service.sharing_key or plan.addresses.keys() - service.addresses)
