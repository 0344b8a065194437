"""
Releases the addresses of pods that disappeared without a DEL, as in a reboot or if a runtime loses its state.

`cni.sandboxes` decides whether a pod is gone. The addresses of earlier boots are released before the first
ADD is served. During a boot, two consecutive checks must agree, so that a late DEL has time to arrive.

If the evidence is insufficient, or the allocation is durable, nothing is released, and `weaveipam check`
reports the allocation instead.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace

from cni.guest_addresses import is_held
from cni.podobjects import PodObjects
from cni.sandboxes import Presence, Sandboxes
from cni.traces import ResultCache, attachment_of
from ring.address import format_range
from weaveipam.core.protocol.effects import Report
from weaveipam.core.protocol.keys import CNI
from weaveipam.core.protocol.requests import Ask, Request, Response
from weaveipam.core.protocol.requests.allocation import (
    Allocate,
    Allocations,
    Collect,
    GetAllocations,
    Release,
    Released,
)
from weaveipam.core.protocol.requests.conflicts import ReportPodMismatches
from weaveipam.core.protocol.values import Allocation

INTERVAL_S = 120.0
"""Seconds between two checks."""

Attachments = Mapping[str, Sequence[Allocation]]
"""The allocations of each attachment, by its key."""


class VanishedPodDetector:
    """Finds attachments that have disappeared from this host, and releases their addresses."""

    def __init__(
        self, ask: Ask, report: Callable[[Report], None], sandboxes: Sandboxes, pods: PodObjects | None = None
    ) -> None:
        """Creates the detector. `pods` gives access to the Pod objects, and is None outside Kubernetes."""
        self._ask = ask
        self._report = report
        self._sandboxes = sandboxes
        self._pods = pods
        self._has_released_earlier_boots = False
        self._boot_lock = asyncio.Lock()
        self._suspects: dict[str, Presence] = {}
        """The attachments that were gone or doubtful in the last check, and have had no ADD since."""
        self._unused: set[str] = set()
        """The recorded attachments that had no addresses in the last check, and have had no ADD since."""
        self._has_reported = False
        """Whether the last `ReportPodMismatches` listed anything, so that an empty one must clear it."""

    def note_added(self, key: str, netns: str) -> None:
        """Records that an attachment is being added, which invalidates all earlier checks of it."""
        self._sandboxes.record(key, netns)
        self._suspects.pop(key, None)
        self._unused.discard(key)

    async def ask(self, request: Request) -> Response:
        """
        Sends a request of the plugin to the daemon, and adds the boot ID to an allocation request.

        The first allocation request releases the addresses from earlier boots beforehand.
        """
        if isinstance(request, Allocate):
            if not self._has_released_earlier_boots:
                await self._prepare_first_allocation()
            request = replace(request, boot=self._sandboxes.boot.id)
        return await self._ask(request)

    async def check(self) -> None:
        """Examines all sandboxes once, releases the addresses of those that are gone, and reports doubts."""
        cache = await self._sandboxes.read_cache()
        if (listed := await self._list_allocations(cache)) is None:
            return
        allocations, attachments = listed
        await self._release_earlier_boots(attachments, cache)
        self._forget_unused(attachments)
        deleted = await self._find_deleted_pods([it for it in allocations if not is_held(it)], cache)

        earlier = self._suspects
        found = {
            key: self._sandboxes.examine(key, cache, is_pod_deleted=key in deleted) for key in attachments
        }
        self._suspects = {
            key: it for key, it in found.items() if it not in {Presence.EXISTS, Presence.UNSEEN}
        }
        leaked = []
        for key in sorted(earlier.keys() & self._suspects.keys()):
            if any(allocation.durable for allocation in attachments[key]) or found[key] is Presence.DOUBTFUL:
                leaked.append(key)
            # An ADD may have arrived while the previous key was being released.
            elif earlier[key] is Presence.GONE and self._suspects.get(key) is Presence.GONE:
                self._report_vanished(key, await self._release(key, attachments[key]))

        unallocated = () if self._pods is None else await self._pods.unallocated(allocations)
        if leaked or unallocated or self._has_reported:
            await self._ask(ReportPodMismatches(tuple(leaked), unallocated))
            self._has_reported = bool(leaked or unallocated)

    async def list_attachments(self) -> Attachments | None:
        """Returns the allocations of all attachments, or None if the daemon cannot list them yet."""
        listed = await self._list_allocations(await self._sandboxes.read_cache())
        return None if listed is None else listed[1]

    async def _prepare_first_allocation(self) -> None:
        """Releases the addresses from earlier boots once. After a failure, the next ADD retries."""
        async with self._boot_lock:
            if self._has_released_earlier_boots:
                return
            cache = await self._sandboxes.read_cache()
            if (listed := await self._list_allocations(cache)) is not None:
                await self._release_earlier_boots(listed[1], cache)

    async def _release_earlier_boots(self, attachments: Attachments, cache: ResultCache) -> None:
        """Releases the addresses of pods from earlier boots, and assigns imported pods to this boot."""
        sandboxes, released = self._sandboxes, list[Allocation]()
        if sandboxes.boot.id:
            # Only the node knows the stored boot IDs, so it is told for which keys they prove nothing.
            keep = tuple(
                key
                for key in attachments
                if sandboxes.examine(key, cache, has_other_boot_id=True) is not Presence.REBOOTED
            )
            response = await self._ask(Collect(CNI, keep, network=None, boot=sandboxes.boot.id))
            if not isinstance(response, Released):
                return
            released += response.allocations
        for key, allocations in attachments.items():
            presence = sandboxes.examine(key, cache)
            if presence is Presence.REBOOTED:  # a host that is a container reboots without a new boot ID
                released += await self._release(key, allocations)
            elif presence is Presence.UNSEEN and key not in sandboxes.records and allocations[0].labels:
                sandboxes.record(key, "")  # without labels, an imported allocation may not be a pod's
        self._has_released_earlier_boots = True
        if released:
            detail = "pods of earlier boots are gone; their addresses were released"
            self._report(Report.info("boot-released", allocations=len(released), detail=detail))

    async def _list_allocations(self, cache: ResultCache) -> tuple[Sequence[Allocation], Attachments] | None:
        """Returns all allocations of this daemon, and those of attachments. None if it is not ready."""
        listing = await self._ask(GetAllocations())
        if not isinstance(listing, Allocations):
            return None
        attachments: dict[str, list[Allocation]] = {}
        for allocation in listing.allocations:
            if attachment_of(allocation.key) is not None and not is_held(allocation):
                attachments.setdefault(allocation.key, []).append(allocation)
        # A shared allocation is not listed under the keys of its containers.
        if any(allocation.shared for allocation in listing.allocations):
            for key in sorted({*self._sandboxes.records, *cache.keys} - attachments.keys()):
                response = await self._ask(GetAllocations(key=key))
                if not isinstance(response, Allocations):
                    return None
                if response.allocations and not any(map(is_held, response.allocations)):
                    attachments[key] = list(response.allocations)
        return listing.allocations, attachments

    def _forget_unused(self, attachments: Attachments) -> None:
        """Deletes the records without addresses. They stay for one check, as an ADD may be in progress."""
        self._sandboxes.forget(self._unused - attachments.keys())
        self._unused = self._sandboxes.records.keys() - attachments.keys()

    async def _find_deleted_pods(self, allocations: Sequence[Allocation], cache: ResultCache) -> set[str]:
        """Returns the keys whose Pod objects have been deleted, except those whose sandboxes exist."""
        if self._pods is None:
            return set()
        orphans = [
            orphan
            for orphan in self._pods.find_orphans(allocations)
            if self._sandboxes.examine(orphan.key, cache) is not Presence.EXISTS
        ]
        if not orphans:
            return set()  # saves a request to the API server
        return {orphan.key for orphan in await self._pods.confirm_orphans(orphans)}

    async def _release(self, key: str, allocations: Sequence[Allocation]) -> list[Allocation]:
        """Releases an attachment's allocations, except durable ones. Returns those that have ended."""
        record, released = self._sandboxes.records.get(key), list[Allocation]()
        for allocation in allocations:
            # Each ADD replaces the record.
            if not allocation.durable and self._sandboxes.records.get(key) is record:
                response = await self._ask(Release(key=key, network=allocation.network))
                if isinstance(response, Released):
                    released += response.allocations
        return released

    def _report_vanished(self, key: str, released: Sequence[Allocation]) -> None:
        detail = "its network namespace is gone, and DEL was never called. Its addresses were released"
        for allocation in released:
            addresses = ", ".join(format_range(it.family, it.range) for it in allocation.client_addresses)
            self._report(Report.warning("pod-vanished", key=key, addresses=addresses, detail=detail))
