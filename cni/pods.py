"""Runs the plugin on a host, where pods end with a reboot, or disappear without a deletion."""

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
from cni.vanished_pods import INTERVAL_S, Vanished
from weaveipam.core.protocol.effects import Report
from weaveipam.core.protocol.keys import CNI
from weaveipam.core.protocol.requests import Ask, Request, Response
from weaveipam.core.protocol.requests.allocation import Allocate, Collect, GetAllocations, Release, Released
from weaveipam.daemon.kubernetes.pod_cache import PodCache
from weaveipam.daemon.tasks import run_beside

SETTLED_S = 10.0
"""Seconds after a start in which spooled deletions are carried out, and runtimes have usually called."""


def plugin_of_host(  # noqa: PLR0913 - most arguments are optional
    stack: contextlib.AsyncExitStack,
    ask: Ask,
    report: Callable[[Report], None],
    settled_s: float = SETTLED_S,
    directory: PodCache | None = None,
    interval_s: float = INTERVAL_S,
    *,
    waits_for_api: bool = False,
    last_routes: LastRoutes | None = None,
) -> Plugin:
    """
    Creates the plugin. Until the stack ends, it also finds pods that are gone, and releases their addresses.

    Args:
        stack: Of the daemon.
        ask: Sends requests to the daemon.
        report: Gets messages for operators.
        settled_s: Seconds until the first check.
        directory: Describes the pods of this node; None if this is not Kubernetes.
        interval_s: Seconds between two checks.
        waits_for_api: Whether a pod gets no addresses until the API server has described it.
        last_routes: Tells which pools to prefer while `weaveipam routes` is not ready.
    """
    boots = Boots(ask, report, this_boot())
    find = pods = claims = pod_warnings = nad_status = None
    if directory is not None:
        find = directory.find
        pod_warnings = LatePods(directory)
        nad_status = NadStatus(directory.client)
        pods = PodObjects(directory, boots.ask, report)
        claims = ClaimStatuses(directory.client, boots.ask, report)
        stack.callback(claims.close)
    vanished = Vanished(boots.ask, report, interval_s=interval_s, pods=pods)
    run_beside(stack, _watch(boots, vanished, claims, report, settled_s), "pods")
    if pod_warnings is not None:
        run_beside(stack, pod_warnings.run(), "late pods")
    return Plugin(
        boots.ask,
        find,
        waits_for_api=waits_for_api,
        claims=claims,
        pod_warnings=pod_warnings,
        last_routes=last_routes,
        on_add=vanished.added,
        nad_status=nad_status,
    )


async def _watch(
    boots: Boots,
    vanished: Vanished,
    claims: ClaimStatuses | None,
    report: Callable[[Report], None],
    settled_s: float,
) -> None:
    """Releases addresses from earlier boots even if no runtime calls."""
    await asyncio.sleep(settled_s)
    try:
        await boots.begin()
        if claims is not None:
            await claims.resume()
    except Exception as error:  # noqa: BLE001 - the first call tries again
        report(Report.error("pod-check-failed", detail=repr(error)))
    await vanished.run(boots.record)


BOOT_ID = Path("/proc/sys/kernel/random/boot_id")
"""Random for each boot (random(4)), and the same in every container of a host."""


def this_boot(path: Path = BOOT_ID) -> str:
    """Identifies the present boot of this host; empty if the kernel does not."""
    try:
        return path.read_text().strip()
    except (OSError, ValueError):
        return ""


class Boots:
    """
    Passes the plugin's requests to the daemon, and releases the addresses of pods from earlier boots.

    Pods do not survive a reboot, and a runtime that has lost its state does not delete them.  So each ADD is
    recorded with its boot. Before the first call of a boot is answered, all addresses from earlier boots are
    released.  Spooled deletions are carried out before that, because they are certain.
    """

    def __init__(self, ask: Ask, report: Callable[[Report], None], boot: str) -> None:
        self._ask = ask
        self._report = report
        self._boot = boot
        """If it is empty, nothing is recorded or released."""
        self._begun = not boot
        self._beginning = asyncio.Lock()

    async def ask(self, request: Request) -> Response:
        """
        Sends a request to the daemon.

        The first ADD of a boot first releases addresses from earlier boots.
        """
        if not self._begun and not isinstance(request, Release | GetAllocations):  # the requests of a DEL
            await self.begin()
        if isinstance(request, Allocate) and self._boot:
            request = replace(request, boot=self._boot)
        return await self._ask(request)

    async def begin(self) -> None:
        """Releases addresses of pods from earlier boots, unless that is done."""
        async with self._beginning:
            if self._begun:
                return
            response = await self._ask(Collect(CNI, (), network=None, boot=self._boot))
            if not isinstance(response, Released):
                return  # the next call tries again
            self._begun = True
            if response.allocations:
                detail = "pods of earlier boots are gone; their addresses were released"
                self._report(
                    Report.info("boot-released", allocations=len(response.allocations), detail=detail)
                )

    async def record(self) -> None:
        """Records this boot for pods that were imported since `begin`, so that a reboot releases them too."""
        await self.begin()
        if self._boot:
            await self._ask(Collect(CNI, (), network=None, boot=self._boot))
