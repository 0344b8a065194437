"""
Releases the addresses that a KubeVirt virtual machine has kept on secondary networks, once it is deleted.

The daemons keep them under a *sticky name* whose label identifies the machine. Besides watching for
deletions, this controller periodically compares all such names with the machines, so it also finds those that
were deleted while no controller was running.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from functools import partial

from weaveipam.client.names import list_named_everywhere
from weaveipam.controller.manager import Controller, Manager
from weaveipam.controller.sticky_names import release_idle_name
from weaveipam.core.protocol.keys import machine_in
from weaveipam.core.protocol.values import STATEFUL_POD_LABEL
from weaveipam.kube.client import Client, Kind, NotFoundError
from weaveipam.kube.informer import Key, Source
from weaveipam.kube.objects import installed_kinds, only_identity
from weaveipam.kube.workqueue import Result

KINDS = (
    Kind("virtualmachines", "kubevirt.io", name="VirtualMachine"),
    Kind("virtualmachineinstances", "kubevirt.io", name="VirtualMachineInstance"),
)
"""A stopped machine has only the first kind of object, and one that was created directly only the second."""
RESYNC_S, PAUSE_S = 300.0, 5.0
"""The maximum and the minimum seconds between two comparisons."""


def register(manager: Manager) -> None:
    """Registers the controller, which runs while KubeVirt is installed."""
    find = partial(installed_kinds, manager.cached, dict.fromkeys(KINDS, ("v1",)))
    manager.add_while("virtual machines", find, _setup)


async def _setup(controller: Controller, kinds: Mapping[Kind, Kind]) -> None:
    if len(kinds) < len(KINDS):
        return
    manager = controller.manager
    informers = [controller.informer(Source(kind, only_identity)) for kind in KINDS]
    deleted_at = manager.clock.now()

    def is_cached(machine: Key) -> bool:
        return any(machine in informer.objects for informer in informers)

    async def compare() -> Result | None:
        listing = await list_named_everywhere(manager.daemon)
        is_done = not listing.unanswered
        for allocation in listing.allocations:
            machine = machine_in(allocation.labels.get(STATEFUL_POD_LABEL, ""))
            if machine and not (is_cached(machine) or await _exists(manager.client, machine)):
                subject = f"VirtualMachine {'/'.join(machine)}"
                is_done &= await release_idle_name(manager, allocation, subject, "it was deleted")
        return None if is_done else Result(min(max(PAUSE_S, manager.clock.now() - deleted_at), RESYNC_S))

    def on_change(machine: Key) -> None:
        nonlocal deleted_at
        if not is_cached(machine):
            deleted_at = manager.clock.now()
            compare_soon()

    compare_soon = controller.every(RESYNC_S, compare, at_start=True, pause_s=PAUSE_S)
    for informer in informers:
        controller.watch(informer, on_change)


async def _exists(client: Client, machine: Key) -> bool:
    """Asks the API server, because the watches may lag."""
    for kind in KINDS:
        with suppress(NotFoundError):
            return bool(await client.get(kind, machine[1], machine[0]))
    return False
