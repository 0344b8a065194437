"""
Decides when a daemon scans the cluster for problems, and caches the findings.

A daemon scans only on demand: for `weaveipam check`, for the web UI, or for its metrics. Prometheus scrapes
every daemon, so only a few *reporters* scan for the metrics. This keeps the load on the API server
independent of the cluster's size.
"""

from __future__ import annotations

import asyncio
import json
import math
import time
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress

from weaveipam.client.cluster_problems import ClusterProblem
from weaveipam.core.protocol.name_pools import is_automatic
from weaveipam.core.protocol.requests import Ask
from weaveipam.core.protocol.requests.membership import DecisionProgress, GetDecisionProgress
from weaveipam.core.protocol.requests.pools import GetPools, PoolList
from weaveipam.core.protocol.requests.status import GetMembers, GetStatus, MemberList, Status
from weaveipam.core.protocol.values import MemberState
from weaveipam.daemon.check.cluster import ClusterChecks, ReadAllocations
from weaveipam.daemon.kubernetes.check.address_audit import AddressAudit
from weaveipam.daemon.kubernetes.check.cluster_scan import Members, api_failure_finding, scan_cluster
from weaveipam.daemon.kubernetes.check.nodes import read_restarting
from weaveipam.daemon.kubernetes.check.object_helpers import get_or_none
from weaveipam.daemon.kubernetes.check.scale_down import read_departing
from weaveipam.daemon.kubernetes.services.outages import AnnouncementState
from weaveipam.daemon.kubernetes.shared_keys import SharedKeys
from weaveipam.errors import ConfigError
from weaveipam.kube.client import CONFIG_MAPS, NODES, ApiError, Client
from weaveipam.kube.discovery import APPLIED_POOLS
from weaveipam.system.tasks import start_job

REPORTERS = 2
"""
The number of daemons that export the findings as a metric.

The reporters are the first live members, in order of their names, that run on a Kubernetes Node.
"""
CANDIDATES = 32
"""
How many of the first live members consider becoming a reporter.

To decide, a member must look up the Nodes of the members before it. This limit keeps the rest of a large
cluster from sending those requests.
"""
METRICS_S = 55.0
"""
Seconds from a scrape to the scan that it schedules.

The usual scrape intervals divide a minute, so the scan ends just before a scrape, which schedules the next.
"""
WEB_UI_S = 15.0
"""Minimum seconds between two scans for the web UI."""
RECENT_S = 60.0
"""Seconds for which the web UI may be served a cached result."""
WAIT_S = 5.0
"""Seconds for which the web UI waits for a scan if the cached result is too old."""
BRIEF_WAIT_S = 2.0
"""Seconds for which the web UI waits for a scan that is due, before it is served the cached result."""
RESTARTING_TIMEOUT_S = 2.0
"""The timeout for finding the members that are restarting, in seconds."""
POOLS_TIMEOUT_S = 0.5
"""The timeout for reading the configured pools, in seconds. It is short, because there is a fallback."""


class Checker(ClusterChecks):
    """
    Runs and caches the cluster scans of one daemon. There are no findings while the daemon is not ready.

    Args:
        client: The API client, with the RBAC permissions of the daemon's pod.
        keys: The encryption keys from the Secret, or None if the daemon has a key file.
        ask: Sends a request to the daemon's node.
        announcing: Returns the state of the Service announcements.
        refreshes_fast: Whether to refresh results after only one second, for the `test` preset.
    """

    def __init__(
        self,
        client: Client,
        keys: SharedKeys | None,
        ask: Ask,
        announcing: Callable[[], AnnouncementState],
        *,
        refreshes_fast: bool = False,
    ) -> None:
        self._audit = AddressAudit(client, ask)
        self._client = client
        self._keys = keys
        self._ask = ask
        self._announcing = announcing
        self._metrics_s, self._web_ui_s = (1.0, 1.0) if refreshes_fast else (METRICS_S, WEB_UI_S)
        self._findings: Sequence[ClusterProblem] = ()
        self._scanned_at = -math.inf
        """When the scan that produced `_findings` started."""
        self._exported: Sequence[ClusterProblem] | None = None
        self._was_scraped = False
        self._has_node: dict[str, bool] = {}
        """Whether each member that sorts before this daemon has a Node, by member name."""
        self._tasks: dict[str, asyncio.Task[None]] = {}

    def close(self) -> None:
        """Cancels the scans that run in the background."""
        for task in self._tasks.values():
            task.cancel()

    async def scan(self, *, cached: bool) -> Sequence[ClusterProblem]:
        """Scans the cluster and returns the findings. With `cached`, a recent result is sufficient."""
        if not cached:
            return await self._scan()
        age_s = time.monotonic() - self._scanned_at
        if age_s < self._web_ui_s:
            return self._findings
        if self._is_idle("page"):
            self._tasks["page"] = start_job("scan for the web UI", self._refresh())
        await asyncio.wait([self._tasks["page"]], timeout=BRIEF_WAIT_S if age_s < RECENT_S else WAIT_S)
        if time.monotonic() >= self._scanned_at + RECENT_S and not self._is_idle("page"):
            return [api_failure_finding(f"The API server did not respond within {WAIT_S:g} s.")]
        return self._findings

    async def scan_for(self, services: Collection[str]) -> Sequence[ClusterProblem]:
        """Scans the cluster without reading any other Services than these."""
        if (members := await self._read_members()) is None:
            return ()
        announcing = self._announcing()
        return await scan_cluster(
            self._client, self._keys, members, announcing=announcing, only_services=services
        )

    async def find_restarting(self, suspects: Collection[str]) -> Collection[str]:
        """Returns the restarting members. None gets a grace period if the API server does not respond."""
        member_list = await self._ask(GetMembers())
        names: set[str] = set()
        if isinstance(member_list, MemberList):
            with suppress(ApiError, ConfigError, TimeoutError):
                async with asyncio.timeout(RESTARTING_TIMEOUT_S):
                    names |= await read_restarting(self._client, member_list.members, suspects)
                    names |= await read_departing(self._client, member_list.members)
        return names

    async def read_configured_pools(self) -> Collection[str] | None:
        """Returns the names of the pools that the controller has applied from the ConfigMap, or None."""
        with suppress(ApiError, ConfigError, TimeoutError, KeyError, ValueError):
            async with asyncio.timeout(POOLS_TIMEOUT_S):
                state = await self._client.get(CONFIG_MAPS, APPLIED_POOLS, self._client.access.namespace)
            return [*json.loads(state["data"]["applied"])]
        return None

    async def audit(self, read: ReadAllocations) -> Sequence[ClusterProblem]:
        """Runs an address audit."""
        return await self._audit.run(read)

    def scan_for_metrics(self) -> Sequence[ClusterProblem] | None:
        """
        Returns the findings of the last scan for the metrics, without waiting.

        Schedules the next scan unless one is scheduled. The result is None if this daemon is not a
        reporter, or until its first scan has finished.
        """
        if self._is_idle("metrics"):
            self._tasks["metrics"] = start_job("scan for the metrics", self._refresh_metrics())
        return self._exported

    def _is_idle(self, name: str) -> bool:
        return name not in self._tasks or self._tasks[name].done()

    async def _refresh(self) -> None:
        await self._scan()

    async def _refresh_metrics(self) -> None:
        if not self._was_scraped:
            self._was_scraped = True
            await self._scan_if_reporter()
        await asyncio.sleep(self._metrics_s)
        await self._scan_if_reporter()

    async def _scan_if_reporter(self) -> None:
        self._exported = await self._scan() if await self._is_reporter() else None

    async def _scan(self) -> Sequence[ClusterProblem]:
        """Runs a scan and caches its findings, unless a scan that started later has already finished."""
        began_at = time.monotonic()
        if (members := await self._read_members()) is None:
            self._findings, self._scanned_at = (), -math.inf
            return ()
        findings = await scan_cluster(self._client, self._keys, members, announcing=self._announcing())
        if began_at > self._scanned_at:
            self._findings, self._scanned_at = findings, began_at
        return findings

    async def _is_ready(self) -> bool:
        status = await self._ask(GetStatus(only_pools=()))
        return isinstance(status, Status) and status.ready

    async def _read_members(self) -> Members | None:
        """Returns this daemon's view of the members, or None if the daemon is not ready."""
        if not await self._is_ready():
            return None
        member_list, progress = await self._ask(GetMembers()), await self._ask(GetDecisionProgress())
        if not isinstance(member_list, MemberList) or not isinstance(progress, DecisionProgress):
            return None
        if not isinstance(uses := await self._ask(GetPools()), PoolList):
            return None
        latest = {member.peer.name: member.peer for member in member_list.members if not member.removed}
        # An unreachable peer is an earlier identity if a newer member has the same name.
        earlier = [peer for peer in progress.absent if latest.get(peer.name, peer) > peer]
        unreachable = {peer.name for peer in set(progress.absent).difference(earlier)}
        pending_removals = {
            member.peer.name for member in member_list.members if member.closed and member.owned
        }
        names = frozenset((*latest, *unreachable))
        if unreachable:
            unreachable.difference_update(await self.find_restarting(()))
        pools = tuple(use.pool for use in uses.pools)
        incompatible = dict(progress.incompatible)
        return Members(
            names,
            tuple(sorted(unreachable - incompatible.keys())),
            tuple(map(str, earlier)),
            tuple(sorted(pending_removals)),
            pools,
            incompatible,
            tuple(use.pool.name for use in uses.pools if use.unreachable and not is_automatic(use.pool)),
        )

    async def _is_reporter(self) -> bool:
        """Returns whether this daemon is one of the `REPORTERS` that export the findings metric."""
        member_list = await self._ask(GetMembers())
        if not isinstance(member_list, MemberList) or not await self._is_ready():
            return False
        alive = [member for member in member_list.members if member.state is MemberState.ALIVE][:CANDIDATES]
        position = next((position for position, member in enumerate(alive) if member.is_self), None)
        if position is None:
            return False
        predecessors = [member.peer.name for member in alive[:position]]
        self._has_node = {name: self._has_node[name] for name in predecessors if name in self._has_node}
        reporters_ahead = 0
        for name in predecessors:
            if name not in self._has_node:
                with suppress(ApiError, ConfigError):
                    self._has_node[name] = await get_or_none(self._client, NODES, name) is not None
            reporters_ahead += self._has_node.get(name, True)
            if reporters_ahead >= REPORTERS:
                return False
        return True
