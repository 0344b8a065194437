"""
Releases the addresses of pods that disappeared without a DEL, as when a runtime has lost its state.

An attachment (one interface of a container) leaves two traces on its host: its network namespace and its
cached CNI result. Its addresses are released if both traces have been seen before, and both are missing in
two consecutive checks.

On Kubernetes, a deleted Pod object substitutes for a trace that was never seen. A Pod object can be deleted
while its containers still run, so that is never sufficient on its own: the network namespace must be gone too
(see `_has_ended`).

If the evidence is insufficient, or the allocation is durable, nothing is released, and `weaveipam check`
reports the allocation instead.

A file counts as missing only if its directory is readable and has other entries. So nothing is released if a
file system is not mounted or has been emptied, or if the daemon runs in a container that cannot see the
host's files.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from cni.podobjects import PodObjects
from cni.traces import RESULTS, CachedResult, Evidence, attachment_of, keys_without_result, scan_host
from ring.address import format_range
from weaveipam.core.protocol.effects import Report
from weaveipam.core.protocol.requests import Ask
from weaveipam.core.protocol.requests.allocation import (
    Allocations,
    GetAllocations,
    Release,
    Released,
)
from weaveipam.core.protocol.requests.conflicts import ReportPodMismatches, UnallocatedPod
from weaveipam.core.protocol.values import Allocation

INTERVAL_S = 120.0
"""Seconds between two checks."""
CHECKS = 2
"""The number of consecutive checks that must agree before a pod counts as gone."""


@dataclass(slots=True)
class SeenAttachment:
    """An attachment whose cached result has been seen."""

    cached: CachedResult
    has_seen_netns: bool = False
    """Whether the attachment's network namespace has been seen too."""
    missing_count: int = 0
    """The number of consecutive checks in which both the cached result and the namespace were missing."""


class ConsecutiveMatches:
    """Tracks which allocation keys have been found in several consecutive checks."""

    def __init__(self) -> None:
        self._counts: dict[str, int] = {}

    def note(self, keys: Iterable[str]) -> tuple[str, ...]:
        """Records the keys of one check. Returns those found in all the last `CHECKS` checks, in order."""
        self._counts = {key: self._counts.get(key, 0) + 1 for key in keys}
        return tuple(filter(self.is_confirmed, self._counts))

    def is_confirmed(self, key: str) -> bool:
        """Returns whether a key was found in each of the last `CHECKS` checks."""
        return self._counts.get(key, 0) >= CHECKS

    def forget(self, container_id: str) -> None:
        """Resets the counts of all keys that belong to a container."""
        self._counts = {key: count for key, count in self._counts.items() if f"/{container_id}/" not in key}


class VanishedPodDetector:
    """Finds attachments that have disappeared from this host, and releases their addresses."""

    def __init__(
        self,
        ask: Ask,
        report: Callable[[Report], None],
        results: Path = RESULTS,
        interval_s: float = INTERVAL_S,
        pods: PodObjects | None = None,
    ) -> None:
        """Creates the detector. `pods` gives access to the Pod objects, and is None outside Kubernetes."""
        self._ask = ask
        self._report = report
        self._results = results
        self._interval_s = interval_s
        self._attachments: dict[str, SeenAttachment] = {}
        """The attachments that are being tracked, by the file name of their cached result."""
        self._netns: dict[str, str] = {}
        """The path of each container's network namespace, from its last ADD or from a cached result."""
        self._recently_added: set[str] = set()
        """The containers that were attached since the last check, whose results may not be cached yet."""
        self._pods = pods
        self._allocated: frozenset[str] = frozenset()
        """The containers that had addresses in the last check. Empty outside Kubernetes."""
        self._seen_namespaces: frozenset[str] = frozenset()
        """The paths of the network namespaces that existed in an earlier check."""
        self._ended, self._leaked = ConsecutiveMatches(), ConsecutiveMatches()
        """
        The trackers for allocations that can be released, and for allocations that are reported as leaks.

        An allocation can be released if its container and its Pod object are both gone. A report needs less
        evidence.
        """
        self._has_reported = False
        """Whether the last `ReportPodMismatches` listed anything, so that an empty one must clear it."""

    def note_added(self, container_id: str, netns: str) -> None:
        """Records that a container is being attached, which invalidates all earlier checks of it."""
        self._netns[container_id] = netns
        self._recently_added.add(container_id)
        for attachment in self._attachments.values():
            if attachment.cached.container_id == container_id:
                attachment.missing_count = 0
        self._ended.forget(container_id)

    async def run(self, after_check: Callable[[], Awaitable[None]] | None = None) -> None:
        """Checks periodically until cancelled. `after_check` is other work to run after each check."""
        while True:
            try:
                await self.check()
                if after_check is not None:
                    await after_check()
            except Exception as error:  # noqa: BLE001 - the next check may succeed
                self._report(Report.error("pod-check-failed", detail=repr(error)))
            await asyncio.sleep(self._interval_s)

    async def check(self) -> None:
        """Checks the host's files once, and releases the addresses of missing attachments."""
        paths = {attachment.cached.netns for attachment in self._attachments.values()} | set(
            self._netns.values()
        )
        evidence = await asyncio.to_thread(scan_host, self._results, frozenset(self._attachments), paths)
        self._attachments |= {name: SeenAttachment(cached) for name, cached in evidence.new_results.items()}
        for cached in evidence.new_results.values():
            if cached.netns:  # an imported container's only cached result is from its old network
                self._netns.setdefault(cached.container_id, cached.netns)
        for name, attachment in list(self._attachments.items()):
            self._update_attachment(name, attachment, evidence)
        tracked_containers = {
            attachment.cached.container_id for attachment in self._attachments.values()
        } | self._recently_added
        tracked_containers |= self._allocated
        self._netns = {name: path for name, path in self._netns.items() if name in tracked_containers}
        self._recently_added.clear()
        for name, attachment in list(self._attachments.items()):
            if attachment.missing_count >= CHECKS:
                await self._release(name, attachment)
        if evidence.result_names or self._pods is not None:
            await self._compare(evidence)
        existing = {path for path, exists in evidence.namespaces.items() if exists}
        self._seen_namespaces = (self._seen_namespaces | existing).intersection(self._netns.values())

    async def _compare(self, evidence: Evidence) -> None:
        """Compares the allocations of this daemon with the traces on the host, and with the API server."""
        response = await self._ask(GetAllocations())
        if not isinstance(response, Allocations):
            return
        allocations = {allocation.key: allocation for allocation in response.allocations}
        suspects = set(keys_without_result(allocations, evidence.result_names))
        unallocated: tuple[UnallocatedPod, ...] = ()
        if self._pods is not None:
            attachment_ids = map(attachment_of, allocations)
            self._allocated = frozenset(
                attachment_id.container_id for attachment_id in attachment_ids if attachment_id is not None
            )
            orphans = self._pods.find_orphans(response.allocations)
            await self._release_ended(self._pods, orphans, evidence)
            suspects.update(allocation.key for allocation in orphans)
            unallocated = await self._pods.unallocated(response.allocations)
        leaked_keys = self._leaked.note(
            key for key in sorted(suspects) if self._has_ended(key, evidence) is not False
        )
        if leaked_keys or unallocated or self._has_reported:
            await self._ask(ReportPodMismatches(leaked_keys, unallocated))
            self._has_reported = bool(leaked_keys or unallocated)

    async def _release_ended(
        self, pods: PodObjects, orphans: Iterable[Allocation], evidence: Evidence
    ) -> None:
        """Releases allocations whose Pod object and container were both gone in the last `CHECKS` checks."""
        ended = {orphan.key: orphan for orphan in orphans if self._has_ended(orphan.key, evidence)}
        ended_orphans = [ended[key] for key in self._ended.note(ended)]
        if not ended_orphans:
            return  # saves a request to the API server
        for allocation in await pods.confirm_orphans(ended_orphans):
            detail = "its pod was deleted, its network namespace is gone, and DEL was never called"
            await self._release_key(allocation.key, detail, partial(self._ended.is_confirmed, allocation.key))

    def _has_ended(self, key: str, evidence: Evidence) -> bool | None:
        """
        Returns whether a container has terminated, or None if its traces on the host are inconclusive.

        A container has terminated if it has no cached result and its network namespace has disappeared. If
        that namespace was never seen, its absence proves nothing. The container then counts as terminated
        only if every namespace on the host is known to belong to another container.
        """
        attachment_id = attachment_of(key)
        assert attachment_id is not None, "these are keys of attachments"
        attachment = self._attachments.get(attachment_id.result)
        path = self._netns.get(attachment_id.container_id) or (attachment.cached.netns if attachment else "")
        exists = evidence.namespaces.get(path)
        if exists:
            return False
        if attachment_id.result in evidence.result_names:
            return None
        if path in self._seen_namespaces:
            return True if exists is False else None
        return (
            True
            if not evidence.unknown_namespaces and self._sees_namespaces(attachment_id.network, evidence)
            else None
        )

    def _sees_namespaces(self, network: str, evidence: Evidence) -> bool:
        """Returns whether this daemon can see a network's namespaces, judging by another container in it."""
        return any(
            attachment.cached.key.startswith(f"cni/{network}/")
            and evidence.namespaces.get(attachment.cached.netns)
            and not attachment.cached.netns.startswith("/proc/")  # /proc cannot list all namespaces
            for name, attachment in self._attachments.items()
            if name in evidence.result_names
        )

    def _update_attachment(self, name: str, attachment: SeenAttachment, evidence: Evidence) -> None:
        """Updates an attachment's counters with the evidence of one check."""
        exists = evidence.namespaces.get(
            self._netns.get(attachment.cached.container_id) or attachment.cached.netns
        )
        attachment.has_seen_netns = attachment.has_seen_netns or exists is True
        if not evidence.result_names or name in evidence.result_names or exists is not False:
            attachment.missing_count = 0
        else:
            attachment.missing_count += 1
        if evidence.result_names and name not in evidence.result_names and not attachment.has_seen_netns:
            # Its network namespace was never seen, so no later check could prove a leak.
            del self._attachments[name]

    async def _release(self, name: str, attachment: SeenAttachment) -> None:
        """Releases the addresses of a missing attachment. Most had a normal DEL, and so have none left."""
        detail = "its network namespace and its cached CNI result are gone, and DEL was never called"
        if await self._release_key(attachment.cached.key, detail, lambda: attachment.missing_count >= CHECKS):
            self._attachments.pop(name, None)

    async def _release_key(self, key: str, why: str, is_confirmed: Callable[[], bool]) -> bool:
        """
        Releases the addresses of a key unless they are durable, and returns whether nothing is left to do.

        `is_confirmed` is called before each release, and returns False if the container has been attached
        again in the meantime.
        """
        response = await self._ask(GetAllocations(key=key))
        if not isinstance(response, Allocations):
            return False  # the next check tries again
        for allocation in response.allocations:
            if allocation.durable:
                continue
            release = Release(key=key, network=allocation.network)
            if not is_confirmed() or not isinstance(await self._ask(release), Released):
                return False
            addresses = ", ".join(
                format_range(part.family, part.range) for part in allocation.client_addresses
            )
            detail = f"{why}. Its addresses were released"
            self._report(Report.warning("pod-vanished", key=key, addresses=addresses, detail=detail))
        return is_confirmed()
