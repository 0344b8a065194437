"""
Prevents a deposed leader from writing an address that the current leader also assigns.

Normally the daemons reject the second allocation of an address. They cannot do so while the address's owner
is down, so two more rules apply:

- After choosing an address and before writing the status, a leader confirms that it still leads.
- A new leader changes the resourceVersion of each Service for which an earlier leader may have passed that
  check without having written the status yet. The late write then fails with a conflict.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from weaveipam.controller.manager import Manager
from weaveipam.kube.client import Object
from weaveipam.kube.informer import Informer

FENCE = "weaveipam.io/fence"
"""An annotation that is added and then removed, because only a real change updates the resourceVersion."""


class LeaderCheck:
    """Checks whether this process is still the leader. Concurrent callers share one API request."""

    def __init__(self, manager: Manager) -> None:
        self._manager = manager
        self._lock = asyncio.Lock()
        self._started = 0
        """The number of requests that have been started."""
        self._confirmed = 0
        """The sequence number of the last request that confirmed the leadership."""

    async def still_leads(self) -> bool:
        """Returns whether this process still leads, according to a request that started after this call."""
        before = self._started
        async with self._lock:
            if self._confirmed <= before:
                self._started += 1
                if await self._manager.still_leads():
                    self._confirmed = self._started
            return self._confirmed > before


class Fence:
    """
    Invalidates the pending writes of earlier leaders. Create it before the first reconciliation.

    Args:
        manager: Provides the API client.
        services: The Service informer, which must be synced.
        may_get_address: Returns whether a leader might assign a new address to a Service.
    """

    def __init__(
        self, manager: Manager, services: Informer, may_get_address: Callable[[Object], bool]
    ) -> None:
        self._client = manager.client
        self._services = services
        self._may_get_address = may_get_address
        self._lock = asyncio.Lock()
        self._unfenced = {key: item["metadata"]["resourceVersion"] for key, item in services.objects.items()}
        """For each Service that is not fenced yet, its resourceVersion when this leader started."""

    async def close(self) -> None:
        """
        Modifies each Service that may still get an address and is unchanged since this leader started.

        Raises:
            ApiError: a Service has changed, and the informer has not seen the change yet. Call it again.
        """
        async with self._lock:
            for key, version in [*self._unfenced.items()]:
                item = self._services.objects.get(key)
                if item and item["metadata"]["resourceVersion"] == version and self._may_get_address(item):
                    await self._services.patch(item, {"metadata": {"annotations": {FENCE: version}}})
                    removal = {"metadata": {"annotations": {FENCE: None}}}
                    await self._client.patch(self._services.source.kind, key[1], removal, key[0])
                del self._unfenced[key]
