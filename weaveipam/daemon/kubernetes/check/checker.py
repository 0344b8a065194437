"""
Decides when a daemon looks at the API server.

It looks only when it is asked: by a check, by the page, or for metrics. Prometheus asks all daemons, so only
`REPORTERS` of them look for it. The load on the API server does not grow with the cluster.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Callable, Sequence
from contextlib import suppress

from weaveipam.core.protocol.requests import Ask
from weaveipam.core.protocol.requests.membership import DecisionProgress, GetDecisionProgress
from weaveipam.core.protocol.requests.pools import GetPools, PoolList
from weaveipam.core.protocol.requests.status import GetMembers, GetStatus, MemberList, Status
from weaveipam.core.protocol.values import MemberState
from weaveipam.daemon.findings import Finding
from weaveipam.daemon.kubernetes.check.cluster_scan import KINDS, Members, look, unanswered
from weaveipam.daemon.kubernetes.check.object_helpers import get_or_none
from weaveipam.daemon.kubernetes.services.outages import Announcing
from weaveipam.daemon.kubernetes.shared_keys import SharedKeys
from weaveipam.daemon.tasks import start_task
from weaveipam.errors import ConfigError
from weaveipam.kube.client import NODES, ApiError, Client

REPORTERS = 2
"""The daemons that have the metric: the first live members by name that have a Node."""
CANDIDATES = 32
"""Members among which they are sought. The others never ask the API server for this."""
METRICS_S = 60.0
"""Seconds between two looks for metrics."""
PAGE_S = 15.0
"""Seconds between two looks for the page."""
RECENT_S = 60.0
"""Seconds for which the page can get a result."""
WAIT_S = 5.0
"""Seconds for which the page waits without such a result."""


class Checker:
    """
    The findings of one daemon on Kubernetes. It has none while it is not ready.

    Args:
        client: With the rights of the daemon's pod.
        keys: None if the daemon has a key file.
        ask: Sends requests to the node.
        announcing: Returns the state of the Service announcements.
        is_quick: For the preset `test`: a result is new for only a second.
    """

    def __init__(
        self,
        client: Client,
        keys: SharedKeys | None,
        ask: Ask,
        announcing: Callable[[], Announcing],
        *,
        is_quick: bool = False,
    ) -> None:
        self._client = client
        self._keys = keys
        self._ask = ask
        self._announcing = announcing
        self._metrics_s, self._page_s = (1.0, 1.0) if is_quick else (METRICS_S, PAGE_S)
        self._last: Sequence[Finding] = ()
        self._last_at = -math.inf
        """When the look for `_last` began."""
        self._counts: dict[str, int] | None = None
        self._counted_at = -math.inf
        self._has_node: dict[str, bool] = {}
        self._tasks: dict[str, asyncio.Task[None]] = {}

    def close(self) -> None:
        """Ends the looks that run in the background."""
        for task in self._tasks.values():
            task.cancel()

    async def find(self, *, cached: bool = False) -> Sequence[Finding]:
        """As `Find`."""
        if not cached:
            return await self._look()
        if time.monotonic() >= self._last_at + self._page_s and self._is_idle("page"):
            self._tasks["page"] = start_task(self._refresh(), "check for the page")
        if time.monotonic() >= self._last_at + RECENT_S:
            await asyncio.wait([self._tasks["page"]], timeout=WAIT_S)
        if time.monotonic() >= self._last_at + RECENT_S and not self._is_idle("page"):
            return [unanswered(f"The API server has not answered within {WAIT_S:g} s.")]
        return self._last

    def counts(self) -> dict[str, int] | None:
        """The findings of the last look by kind, at once; None if other daemons report them."""
        if time.monotonic() >= self._counted_at + self._metrics_s and self._is_idle("metrics"):
            self._counted_at = time.monotonic()
            self._tasks["metrics"] = start_task(self._count(), "check for metrics")
        return self._counts

    def _is_idle(self, name: str) -> bool:
        return name not in self._tasks or self._tasks[name].done()

    async def _refresh(self) -> None:
        await self._look()

    async def _count(self) -> None:
        if await self._is_reporter():
            kinds = [finding.kind for finding in await self._look()]
            self._counts = {kind: kinds.count(kind) for kind in KINDS}
        else:
            self._counts = None

    async def _look(self) -> Sequence[Finding]:
        began_at = time.monotonic()
        if (members := await self._members()) is None:
            self._last, self._last_at = (), -math.inf
            return ()
        found = await look(self._client, self._keys, members, announcing=self._announcing())
        if began_at > self._last_at:
            self._last, self._last_at = found, began_at
        return found

    async def _is_ready(self) -> bool:
        status = await self._ask(GetStatus(only_pools=()))
        return isinstance(status, Status) and status.ready

    async def _members(self) -> Members | None:
        if not await self._is_ready():
            return None
        listed, progress = await self._ask(GetMembers()), await self._ask(GetDecisionProgress())
        if not isinstance(listed, MemberList) or not isinstance(progress, DecisionProgress):
            return None
        if not isinstance(uses := await self._ask(GetPools()), PoolList):
            return None
        latest = {member.peer.name: member.peer for member in listed.members if not member.removed}
        earlier = [peer for peer in progress.absent if latest.get(peer.name, peer) > peer]
        silent = {peer.name for peer in set(progress.absent).difference(earlier)}
        closed = {member.peer.name for member in listed.members if member.closed and member.owned}
        names = frozenset((*latest, *silent))
        pools = tuple(use.pool for use in uses.pools)
        return Members(names, tuple(sorted(silent)), tuple(map(str, earlier)), tuple(sorted(closed)), pools)

    async def _is_reporter(self) -> bool:
        listed = await self._ask(GetMembers())
        if not isinstance(listed, MemberList) or not await self._is_ready():
            return False
        alive = [member for member in listed.members if member.state is MemberState.ALIVE][:CANDIDATES]
        place = next((place for place, member in enumerate(alive) if member.is_self), None)
        if place is None:
            return False
        before = [member.peer.name for member in alive[:place]]
        self._has_node = {name: self._has_node[name] for name in before if name in self._has_node}
        ahead = 0
        for name in before:
            if name not in self._has_node:
                with suppress(ApiError, ConfigError):
                    self._has_node[name] = await get_or_none(self._client, NODES, name) is not None
            ahead += self._has_node.get(name, True)
            if ahead >= REPORTERS:
                return False
        return True
