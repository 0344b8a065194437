"""Assembles the CNI plugin in the daemon, together with the background task that prevents address leaks."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable
from functools import partial

from cni.claimstatus import ClaimStatuses
from cni.guest_addresses import GuestAddresses
from cni.isolation import Isolation
from cni.known_addresses import KnownAddresses, host_addresses
from cni.lastroutes import LastRoutes
from cni.nadstatus import NadStatus
from cni.plugin import Plugin
from cni.pod_events import PodEvents
from cni.podobjects import PodObjects
from cni.sandboxes import Sandboxes
from cni.vanished_pods import INTERVAL_S, VanishedPodDetector
from weaveipam.core.protocol.effects import Report
from weaveipam.core.protocol.requests import Ask
from weaveipam.daemon.kubernetes.pod_cache import PodCache
from weaveipam.daemon.kubernetes.policies.enforcer import Enforcer
from weaveipam.system.tasks import keep_running, stop_with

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
    sandboxes: Sandboxes,
    settled_s: float = SETTLED_S,
    pod_cache: PodCache | None = None,
    interval_s: float = INTERVAL_S,
    *,
    last_routes: LastRoutes | None = None,
    enforcer: Enforcer | None = None,
) -> Plugin:
    """
    Creates the plugin, and releases the addresses of vanished pods in the background until `stack` closes.

    Args:
        stack: The daemon's exit stack, which owns the background tasks.
        ask: Sends a request to the daemon's node.
        report: Logs events for operators.
        sandboxes: The sandboxes of this host.
        settled_s: Seconds until the first check for vanished pods.
        pod_cache: The cache of this node's pods, or None outside Kubernetes.
        interval_s: Seconds between two checks.
        last_routes: Determines which pools to prefer while `weaveipam routes` is not ready.
        enforcer: Enforces NetworkPolicies, or None outside Kubernetes.
    """
    find = pods = claims = pod_warnings = nad_status = None
    if pod_cache is not None:
        find = pod_cache.find
        pod_warnings = PodEvents(pod_cache.client, pod_cache.node)
        nad_status = NadStatus(pod_cache.client)
        pods = PodObjects(pod_cache, ask, report)
        claims = ClaimStatuses(pod_cache.client, ask, report)
        stack.callback(claims.close)
        guests = GuestAddresses(ask, report, pod_cache)
        stop_with(stack, keep_running("guest addresses", partial(guests.run, settled_s, interval_s)))
        ask = guests.ask
    isolation = Isolation(enforcer, ask) if enforcer else None
    vanished = VanishedPodDetector(isolation.ask if isolation else ask, report, sandboxes, pods)
    if isolation is not None:
        stop_with(stack, keep_running("isolated pods", partial(isolation.follow, vanished.list_attachments)))
    stop_with(
        stack, keep_running("pod checks", partial(_run_checks, vanished, claims, settled_s, interval_s))
    )
    if pod_warnings is not None:
        stop_with(stack, keep_running("pod events", pod_warnings.run))
    return Plugin(
        vanished.ask,
        find,
        claims=claims,
        pod_warnings=pod_warnings,
        last_routes=last_routes,
        on_add=vanished.note_added,
        nad_status=nad_status,
        known=KnownAddresses(ask, host_addresses),
        isolation=isolation,
    )


async def _run_checks(
    vanished: VanishedPodDetector, claims: ClaimStatuses | None, settled_s: float, interval_s: float
) -> None:
    """Checks for vanished pods periodically. The statuses of claims are resumed after the first check."""
    await asyncio.sleep(settled_s)
    while True:
        await vanished.check()
        if claims is not None:
            await claims.resume()
            claims = None
        await asyncio.sleep(interval_s)
