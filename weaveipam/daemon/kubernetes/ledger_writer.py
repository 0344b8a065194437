"""
The daemon's writes to the Service ledger (see `weaveipam.kube.service_ledger`).

The controller records the pledges, so a daemon writes to the ledger in only two cases:

- Clients other than Services use a Service pool on this node. The daemon marks the pool as *shared*, and lets
  those clients allocate once the ledger lists no *unrecorded* address of the pool. An unrecorded address is
  one that a Service got while its owner was down.
- A range is no longer for Services. The electors withdraw it from all pledges, in case no controller runs.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection
from contextlib import suppress
from dataclasses import replace

from ring.address import format_range, parse_address, subtract
from weaveipam.core.protocol.refusals import Cause
from weaveipam.core.protocol.requests import Ask, Refusal, Response
from weaveipam.core.protocol.requests.allocation import Allocate
from weaveipam.core.protocol.requests.pledges import GetPledge, OpenServicePools, Pledge
from weaveipam.core.protocol.requests.status import GetServicePools, ServicePools
from weaveipam.core.protocol.values import DEFAULT_NETWORK
from weaveipam.core.protocol.wording import listed
from weaveipam.errors import WeaveipamError
from weaveipam.kube.client import CONFIG_MAPS, Client, NotFoundError
from weaveipam.kube.service_ledger import NAME, Ledger, shared_data, withdrawn_data
from weaveipam.system.clock import Backoff

PAUSE_S = 0.5
"""Minimum seconds between two reviews of the pools, and between two attempts for a waiting client."""
RETRY_S = (2.0, 60.0)
"""The first and the longest delay before a failed write is retried, in seconds."""
TIMEOUT_MIN_S = 2.0
"""Minimum seconds to wait for the API server, even if the client does not want to wait."""


class LedgerWriter:
    """
    Marks shared pools and withdraws former Service ranges.

    Pass the allocation requests of all clients to `allocate`, and call `wake` when pools or members change.
    """

    def __init__(self, client: Client, name: str, ask: Ask) -> None:
        self._client = client
        self._name = name
        self._ask = ask
        self._is_due = asyncio.Event()
        self._marked: set[str] = set()
        """The pools that this process has marked as shared."""
        self._reviewed = Pledge(0, (), ())
        """The daemon's pledge at the last review."""
        self._former_ranges: set[str] = set()
        """The ranges that this daemon still has to withdraw."""

    async def allocate(self, request: Allocate) -> Response:
        """
        Passes an allocation request to the node, and returns the response.

        The first request of another client for a Service pool waits until the ledger marks the pool as
        shared.
        """
        while True:
            response = await self._ask(request)
            if not isinstance(response, Refusal) or response.cause is not Cause.SERVICE_POOL:
                return response
            if obstacle := await self._share(response.subject, max(request.wait_s, TIMEOUT_MIN_S)):
                return replace(response, detail=f"{response.detail}: {obstacle}")

    async def _share(self, name: str, wait_s: float) -> str:
        """
        Marks a pool as shared, and waits until all its Service addresses are recorded as allocations.

        Returns "" on success, and otherwise a message that explains the failure.
        """
        obstacle = "the API server did not respond. Try again"
        try:
            async with asyncio.timeout(wait_s):
                while unrecorded := await self._mark_shared(name):
                    obstacle = (
                        f"Services got {listed(unrecorded)} while a node was down. Try again when that "
                        "node has returned or was removed, and the controller has recorded them"
                    )
                    await asyncio.sleep(PAUSE_S)
        except TimeoutError:
            return obstacle
        except WeaveipamError as error:
            return f"cannot write ConfigMap {NAME}: {error}"
        return ""

    async def _mark_shared(self, name: str) -> list[str]:
        """Marks a pool as shared, and returns its unrecorded addresses. If there are none, opens the pool."""
        ledger = await self._write(shared_data([name]))
        self._marked.add(name)
        unrecorded = await self._addresses_in_pool(ledger.unrecorded, name)
        if not unrecorded:
            await self._ask(OpenServicePools((name,)))
        return unrecorded

    async def _addresses_in_pool(self, texts: Collection[str], name: str) -> list[str]:
        pools = (await self._service_pools()).pools
        parts = [part for pool in pools if pool.name == name for part in pool.ranges]

        def is_inside(text: str) -> bool:
            family, address = parse_address(text)
            return any(part.family is family and address in part.range for part in parts)

        return [*filter(is_inside, texts)]

    def wake(self) -> None:
        """Schedules a review of the pools."""
        self._is_due.set()

    async def run(self) -> None:
        """Reviews the pools after each `wake`, until cancelled."""
        backoff = Backoff(*RETRY_S)
        while True:
            self._is_due.clear()
            try:
                await self._review()
            except WeaveipamError:  # other tasks report the API server's failure
                await asyncio.sleep(backoff.next_s())
                continue
            backoff.reset()
            await asyncio.sleep(PAUSE_S)
            await self._is_due.wait()

    async def _review(self) -> None:
        pledge = await self._ask(GetPledge())
        if not isinstance(pledge, Pledge):
            return
        await self._withdraw_former_ranges(pledge)
        # The controller asks for a pledge only once, so it would not learn of an inherited allocation.
        for name in pledge.shared:
            if name not in self._marked:
                await self._mark_shared(name)

    async def _withdraw_former_ranges(self, pledge: Pledge) -> None:
        """Withdraws the ranges that are no longer for Services, if this daemon is one of the few electors."""
        if pledge.number > self._reviewed.number:  # a new identity starts again from the first decision
            current = {part.ring: part.ranges for part in pledge.ranges}
            self._former_ranges.update(
                format_range(before.ring.family, addresses)
                for before in self._reviewed.ranges
                if before.ring.network == DEFAULT_NETWORK
                for addresses in subtract(before.ranges, current.get(before.ring, ()))
            )
        self._reviewed = pledge
        if self._former_ranges and await self._is_elector():
            await self._write(withdrawn_data(sorted(self._former_ranges)))
        self._former_ranges.clear()

    async def _is_elector(self) -> bool:
        return any(peer.name == self._name for peer in (await self._service_pools()).electors)

    async def _service_pools(self) -> ServicePools:
        response = await self._ask(GetServicePools(with_groups=True))
        if not isinstance(response, ServicePools):
            raise WeaveipamError("the daemon cannot list its pools now")
        return response

    async def _write(self, data: dict[str, str]) -> Ledger:
        """Merges entries into the ledger, and returns the updated ledger. Repeating a write is harmless."""
        with suppress(NotFoundError):  # without the ledger, no controller relies on a pledge
            return Ledger.of(
                await self._client.patch(CONFIG_MAPS, NAME, {"data": data}, self._client.access.namespace)
            )
        return Ledger({})
