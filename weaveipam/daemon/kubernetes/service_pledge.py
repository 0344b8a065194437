"""
Lets the controller assign Service addresses safely while the daemon that owns them is down.

Normally, the controller allocates an address before it assigns it to a Service, which requires the address's
owner. If that daemon is down, the controller assigns the address anyway, and allocates it later. That is safe
only if the daemon cannot have allocated the same address to another client, such as a pod or a VM. This
module is the daemon's side of the protocol that guarantees it (see `weaveipam.kube.service_ledger`):

- The *ledger* is a ConfigMap that the daemons and the controller all write to.
- An *unrecorded* address is one that a Service already has, but that is not allocated at any daemon yet. The
  ledger lists these addresses.
- A Service pool is *shared* if clients other than Services also allocate from it.
- A *pledge* is a daemon's entry in the ledger. With it, the daemon promises not to serve another client from
  a Service pool until it has marked the pool as shared, and the pool has no unrecorded addresses.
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
from weaveipam.core.protocol.requests.status import (
    FormationStatus,
    GetFormationStatus,
    GetServicePools,
    ServicePools,
)
from weaveipam.core.protocol.values import MANAGED_BY_SERVICES, Pool
from weaveipam.core.protocol.wording import listed
from weaveipam.errors import WeaveipamError
from weaveipam.kube.client import CONFIG_MAPS, Client, NotFoundError
from weaveipam.kube.service_ledger import NAME, Ledger, pledge_data, pledge_key, shared_data

PAUSE_S = 0.5
"""Minimum seconds between two updates of the pledge, and between two attempts for a waiting client."""
RETRY_S = 10.0
"""Seconds before a failed update of the pledge is retried."""
REVIEW_S = 600.0
"""Seconds after which the pledge is published again, in case the ledger has been recreated."""
TIMEOUT_MIN_S = 2.0
"""Minimum seconds to wait for the API server, even if the client does not want to wait."""


class ServicePledge:
    """
    Publishes and honours this daemon's pledge.

    Pass the allocation requests of all clients to `allocate`, and call `wake` when pools or members change.
    """

    def __init__(self, client: Client, ask: Ask) -> None:
        self._client = client
        self._ask = ask
        self._shared: frozenset[str] = frozenset()
        """The names of the Service pools from which other clients may allocate."""
        self._write_lock = asyncio.Lock()
        """
        Serializes writes to the ledger.

        A pool can become shared while the ledger does not exist yet. The lock ensures that a concurrent
        pledge lists that pool.
        """
        self._is_due = asyncio.Event()
        self._published: dict[str, str] = {}
        self._has_pledged = False
        """Whether this process has sent a pledge. The write may have succeeded even without a response."""

    async def allocate(self, request: Allocate) -> Response:
        """
        Passes an allocation request to the node, and returns the response.

        The first request of another client for a Service pool waits until the ledger marks the pool as
        shared.
        """
        while True:
            response = await self._ask(replace(request, shared_pools=self._shared))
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
        Treats pools in which other clients already have addresses as shared, without an API request.

        This lets a restarted daemon serve those clients while the API server is down. It is only safe until
        this process has sent a pledge, and does nothing afterwards. From then on, the controller may rely on
        the pledge, and an existing allocation no longer proves that its pool was marked as shared, because it
        may have been inherited from another member.
        """
        if not self._has_pledged:
            self._shared |= names

    async def _mark_shared(self, name: str, pools: Sequence[Pool]) -> list[str]:
        """
        Marks a pool as shared in the ledger, and returns the pool's unrecorded addresses.

        If there are none, other clients may use the pool from now on.
        """
        async with self._write_lock:
            ledger = Ledger({})
            with suppress(NotFoundError):  # without the ledger, no controller relies on a pledge
                ledger = await self._write(shared_data([name]))
            unrecorded = _unrecorded_in(ledger, pools)
            if not unrecorded:
                self._shared |= {name}
            return unrecorded

    def wake(self) -> None:
        """Schedules an update of the pledge."""
        self._is_due.set()

    async def run(self) -> None:
        """Keeps the pledge of this daemon current until cancelled."""
        while True:
            self._is_due.clear()
            pause_s = REVIEW_S
            try:
                await self._update_pledge()
            except WeaveipamError:  # Services are disabled, or other tasks report the API server's failure
                pause_s = RETRY_S
            await asyncio.sleep(PAUSE_S)
            try:
                await asyncio.wait_for(self._is_due.wait(), pause_s)
            except TimeoutError:
                self._published = {}

    async def _update_pledge(self) -> None:
        """Publishes the pledge if it has changed, and learns from the ledger which pools are shared."""
        node, pools = await self._ask(GetFormationStatus()), await self._list_pools()
        # A daemon that has pledged continues even without pools, because a pledge without ranges withdraws
        # the previous one.
        if not isinstance(node, FormationStatus) or not (pools or self._has_pledged):
            return
        # The node already rejects other clients in Service pools that are not shared, so no such allocation
        # can appear after this query.
        pools_with_clients = {pool.name for pool in pools if await self._has_other_clients(pool)}
        self._resume_sharing(pools_with_clients)
        ranges = [format_range(part.family, part.range) for pool in pools for part in pool.ranges]
        async with self._write_lock:
            key = pledge_key(node.peer.name, f"{node.peer.incarnation:016x}")
            data = pledge_data(key, ranges) | shared_data(self._shared | pools_with_clients)
            if data == self._published:
                return
            self._has_pledged = True
            ledger = await self._write(data)
            self._published = data
        # Learning this early lets the daemon serve other clients later without the API server.
        shared = (pool for pool in pools if ledger.is_shared(pool.name))
        self._shared |= {pool.name for pool in shared if not _unrecorded_in(ledger, [pool])}

    async def _write(self, data: dict[str, str]) -> Ledger:
        """Merges entries into the ledger, and returns the updated ledger. Repeating a write is harmless."""
        return Ledger.of(
            await self._client.patch(CONFIG_MAPS, NAME, {"data": data}, self._client.access.namespace)
        )

    async def _list_pools(self) -> tuple[Pool, ...]:
        response = await self._ask(GetServicePools(with_groups=True))
        return response.pools if isinstance(response, ServicePools) else ()

    async def _has_other_clients(self, pool: Pool) -> bool:
        """Returns whether this daemon has allocated an address of the pool to anything but a Service."""
        response = await self._ask(GetAllocations(pool=pool.name))
        if not isinstance(response, Allocations):
            raise WeaveipamError("the daemon cannot list its allocations now")
        return any(MANAGED_BY_SERVICES not in allocation.labels for allocation in response.allocations)


def _unrecorded_in(ledger: Ledger, pools: Sequence[Pool]) -> list[str]:
    def is_inside(text: str) -> bool:
        family, address = parse_address(text)
        return any(part.family is family and address in part.range for pool in pools for part in pool.ranges)

    return [*filter(is_inside, ledger.unrecorded)]
