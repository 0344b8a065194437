"""
Keeps other clients out of the pools for Services until the controller can see that they use them.

While a node is down, the controller assigns that node's addresses without recording them at any daemon. That
is safe only because every daemon has pledged to consult the ledger before the first other use of a pool. See
`weaveipam.kube.service_ledger`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace

from ring.address import format_range, parse_address
from weaveipam.core.protocol.refusals import Cause
from weaveipam.core.protocol.requests import Ask, Refusal, Response
from weaveipam.core.protocol.requests.allocation import Allocate, Allocations, GetAllocations
from weaveipam.core.protocol.requests.status import Forming, GetForming, GetServicePools, ServicePools
from weaveipam.core.protocol.values import OF_SERVICES, Pool
from weaveipam.core.protocol.wording import listed
from weaveipam.errors import WeaveipamError
from weaveipam.kube.client import CONFIG_MAPS, Client, NotFoundError
from weaveipam.kube.service_ledger import NAME, Ledger, pledge_data, pledge_key, shared_data

PAUSE_S = 0.5
"""The least time between two reviews, and between two attempts of a waiting client."""
RETRY_S = 10.0
"""Seconds until a failed review is repeated."""
REVIEW_S = 600.0
"""Seconds after which the ledger is read again, in case that it was recreated."""
PATIENCE_MIN_S = 2.0
"""Seconds that the API server gets even if a client does not want to wait."""


class ServicePledge:
    """Pass the requests of all clients to `allocate`, and call `wake` when pools or members change."""

    def __init__(self, client: Client, ask: Ask) -> None:
        self._client = client
        self._ask = ask
        self._shared: frozenset[str] = frozenset()
        """The pools from which other clients may allocate."""
        self._writing = asyncio.Lock()
        """Orders the writes, so that no pledge omits a pool that was shared before the ledger existed."""
        self._is_due = asyncio.Event()
        self._published: dict[str, str] = {}
        self._has_pledged = False
        """Whether this process has sent a pledge. The write may have succeeded even without a response."""

    async def allocate(self, request: Allocate) -> Response:
        """Passes a request to the node. The first other use of a Service pool waits for the API server."""
        while True:
            response = await self._ask(replace(request, shared_pools=self._shared))
            if not isinstance(response, Refusal) or response.cause is not Cause.SERVICE_POOL:
                return response
            if obstacle := await self._share(response.subject, max(request.wait_s, PATIENCE_MIN_S)):
                return replace(response, detail=f"{response.detail}: {obstacle}")

    async def _share(self, name: str, wait_s: float) -> str:
        """Marks a pool as shared, and waits until all its Services have allocations. Returns the obstacle."""
        obstacle = "the API server did not respond. Try again"
        with suppress(TimeoutError):
            async with asyncio.timeout(wait_s):
                pools = [pool for pool in await self._list_pools() if pool.name == name]
                if pools and await self._has_other_clients(pools[0]):
                    self._resume_sharing({name})
                while name not in self._shared:
                    try:
                        unrecorded = await self._mark_shared(name, pools)
                    except WeaveipamError as error:
                        return f"cannot write ConfigMap {NAME}: {error}"
                    if unrecorded:
                        obstacle = (
                            f"Services got {listed(unrecorded)} while a node was down. Try again when that "
                            "node has returned or was removed, and the controller has recorded them"
                        )
                        await asyncio.sleep(PAUSE_S)
                return ""
        return obstacle

    def _resume_sharing(self, names: set[str]) -> None:
        """
        Allows other clients in pools that already have some, so that a restart needs no API server.

        After a pledge, such an allocation may be inherited from a member that never marked its pool. The
        controller may rely on the pledge by then, so the ledger must be consulted.
        """
        if not self._has_pledged:
            self._shared |= names

    async def _mark_shared(self, name: str, pools: Sequence[Pool]) -> list[str]:
        """Returns the unrecorded addresses of a pool. If there are none, other clients may use the pool."""
        async with self._writing:
            ledger = Ledger({})
            with suppress(NotFoundError):  # without the ledger, no controller relies on a pledge
                ledger = await self._write(shared_data([name]))
            unrecorded = _unrecorded_in(ledger, pools)
            if not unrecorded:
                self._shared |= {name}
            return unrecorded

    def wake(self) -> None:
        """Has the pledge reviewed soon."""
        self._is_due.set()

    async def run(self) -> None:
        """Keeps the pledge of this daemon current until cancelled."""
        while True:
            self._is_due.clear()
            pause_s = REVIEW_S
            try:
                await self._review()
            except WeaveipamError:  # Services are disabled, or other tasks report the API server's failure
                pause_s = RETRY_S
            await asyncio.sleep(PAUSE_S)
            try:
                await asyncio.wait_for(self._is_due.wait(), pause_s)
            except TimeoutError:
                self._published = {}

    async def _review(self) -> None:
        node, pools = await self._ask(GetForming()), await self._list_pools()
        if not isinstance(node, Forming) or not (pools or self._has_pledged):
            return  # otherwise, a pledge without ranges withdraws the previous one
        # The node rejects other clients of these pools from now on, so this finds all earlier ones.
        used = {pool.name for pool in pools if await self._has_other_clients(pool)}
        self._resume_sharing(used)
        ranges = [format_range(part.family, part.range) for pool in pools for part in pool.ranges]
        async with self._writing:
            key = pledge_key(node.peer.name, f"{node.peer.incarnation:016x}")
            data = pledge_data(key, ranges) | shared_data(self._shared | used)
            if data == self._published:
                return
            self._has_pledged = True
            ledger = await self._write(data)
            self._published = data
        # Learning this early lets the daemon serve other clients later without the API server.
        shared = (pool for pool in pools if ledger.is_shared(pool.name))
        self._shared |= {pool.name for pool in shared if not _unrecorded_in(ledger, [pool])}

    async def _write(self, data: dict[str, str]) -> Ledger:
        """Merges entries into the ledger, and returns the result. The API server ignores a repetition."""
        return Ledger.of(
            await self._client.patch(CONFIG_MAPS, NAME, {"data": data}, self._client.access.namespace)
        )

    async def _list_pools(self) -> tuple[Pool, ...]:
        response = await self._ask(GetServicePools(with_groups=True))
        return response.pools if isinstance(response, ServicePools) else ()

    async def _has_other_clients(self, pool: Pool) -> bool:
        """Whether this daemon has allocated an address of a pool for anything but a Service."""
        response = await self._ask(GetAllocations(pool=pool.name))
        if not isinstance(response, Allocations):
            raise WeaveipamError("the daemon cannot list its allocations now")
        return any(OF_SERVICES not in allocation.labels for allocation in response.allocations)


def _unrecorded_in(ledger: Ledger, pools: Sequence[Pool]) -> list[str]:
    def is_inside(text: str) -> bool:
        family, address = parse_address(text)
        return any(part.family is family and address in part.range for pool in pools for part in pool.ranges)

    return [*filter(is_inside, ledger.unrecorded)]
