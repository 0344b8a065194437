"""
Assembles the CNI plugin in the daemon, together with the background tasks that prevent address leaks.

A runtime does not always call DEL: pods also disappear in a reboot, or when the runtime loses its state.
`BootTracker` handles the first case, and `cni.vanished_pods` the second.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

from cni.claimstatus import ClaimStatuses
from cni.lastroutes import LastRoutes
from cni.latepods import LatePods
from cni.nadstatus import NadStatus
from cni.plugin import Plugin
from cni.podobjects import PodObjects
from cni.vanished_pods import INTERVAL_S, VanishedPodDetector
from weaveipam.core.protocol.effects import Report
from weaveipam.core.protocol.keys import CNI
from weaveipam.core.protocol.requests import Ask, Request, Response
from weaveipam.core.protocol.requests.allocation import Allocate, Collect, GetAllocations, Release, Released
from weaveipam.daemon.kubernetes.pod_cache import PodCache
from weaveipam.daemon.tasks import run_in_background

SETTLED_S = 10.0
"""
Seconds between startup and the first check for leaks.

By then, the DEL calls that were queued while the daemon was down have been replayed, and a runtime has
usually made its first call.
"""


def create_plugin(  # noqa: PLR0913 - most arguments are optional
    stack: contextlib.AsyncExitStack,
    ask: Ask,
    report: Callable[[Report], None],
    settled_s: float = SETTLED_S,
    pod_cache: PodCache | None = None,
    interval_s: float = INTERVAL_S,
    *,
    waits_for_api: bool = False,
    last_routes: LastRoutes | None = None,
) -> Plugin:
    """
    Creates the plugin, and releases the addresses of vanished pods in the background until `stack` closes.

    Args:
        stack: The daemon's exit stack, which owns the background tasks.
        ask: Sends a request to the daemon's node.
        report: Logs events for operators.
        settled_s: Seconds until the first check for vanished pods.
        pod_cache: The cache of this node's pods, or None outside Kubernetes.
        interval_s: Seconds between two checks.
        waits_for_api: Whether a pod gets no addresses until the API server has described it.
        last_routes: Determines which pools to prefer while `weaveipam routes` is not ready.
    """
    boots = BootTracker(ask, report, read_boot_id())
    find = pods = claims = pod_warnings = nad_status = None
    if pod_cache is not None:
        find = pod_cache.find
        pod_warnings = LatePods(pod_cache)
        nad_status = NadStatus(pod_cache.client)
        pods = PodObjects(pod_cache, boots.ask, report)
        claims = ClaimStatuses(pod_cache.client, boots.ask, report)
        stack.callback(claims.close)
    vanished = VanishedPodDetector(boots.ask, report, interval_s=interval_s, pods=pods)
    run_in_background(stack, _run_checks(boots, vanished, claims, report, settled_s), "pods")
    if pod_warnings is not None:
        run_in_background(stack, pod_warnings.run(), "late pods")
    return Plugin(
        boots.ask,
        find,
        waits_for_api=waits_for_api,
        claims=claims,
        pod_warnings=pod_warnings,
        last_routes=last_routes,
        on_add=vanished.note_added,
        nad_status=nad_status,
    )


async def _run_checks(
    boots: BootTracker,
    vanished: VanishedPodDetector,
    claims: ClaimStatuses | None,
    report: Callable[[Report], None],
    settled_s: float,
) -> None:
    """Releases addresses from earlier boots even if no runtime calls, and then checks for vanished pods."""
    await asyncio.sleep(settled_s)
    try:
        await boots.release_earlier_boots()
        if claims is not None:
            await claims.resume()
    except Exception as error:  # noqa: BLE001  # the first CNI call tries again
        report(Report.error("pod-check-failed", detail=repr(error)))
    await vanished.run(boots.record)


BOOT_ID = Path("/proc/sys/kernel/random/boot_id")
"""A random ID that changes with each boot (see random(4)), and is the same in every container on a host."""


def read_boot_id(path: Path = BOOT_ID) -> str:
    """Returns the ID of this host's current boot, or "" if the kernel provides none."""
    try:
        return path.read_text().strip()
    except (OSError, ValueError):
        return ""


class BootTracker:
    """
    Forwards the plugin's requests to the daemon, and releases the addresses of pods from earlier boots.

    Pods do not survive a reboot, and a runtime that has lost its state never calls DEL for them. So each
    allocation records the current boot ID, and all addresses from earlier boots are released before the first
    call after a reboot is served. Spooled deletions are replayed even earlier, because those pods are certain
    to be gone.
    """

    def __init__(self, ask: Ask, report: Callable[[Report], None], boot: str) -> None:
        self._ask = ask
        self._report = report
        self._boot = boot
        """The current boot ID. If it is empty, nothing is recorded or released."""
        self._has_released = not boot
        self._release_lock = asyncio.Lock()

    async def ask(self, request: Request) -> Response:
        """
        Sends a request to the daemon, and adds the boot ID to an allocation request.

        The first request that is not part of a DEL releases the addresses from earlier boots beforehand.
        """
        # A DEL only makes these two kinds of requests.
        if not self._has_released and not isinstance(request, Release | GetAllocations):
            await self.release_earlier_boots()
        if isinstance(request, Allocate) and self._boot:
            request = replace(request, boot=self._boot)
        return await self._ask(request)

    async def release_earlier_boots(self) -> None:
        """Releases the addresses of pods from earlier boots, unless that has already been done."""
        async with self._release_lock:
            if self._has_released:
                return
            response = await self._ask(Collect(CNI, (), network=None, boot=self._boot))
            if not isinstance(response, Released):
                return  # the next call tries again
            self._has_released = True
            if response.allocations:
                detail = "pods of earlier boots are gone; their addresses were released"
                self._report(
                    Report.info("boot-released", allocations=len(response.allocations), detail=detail)
                )

    async def record(self) -> None:
        """Tags allocations without a boot ID, such as imported ones, so that a reboot releases them."""
        await self.release_earlier_boots()
        if self._boot:
            await self._ask(Collect(CNI, (), network=None, boot=self._boot))
