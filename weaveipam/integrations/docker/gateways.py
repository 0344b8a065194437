"""Keeps gateways and auxiliary addresses from being given out. All hosts share them."""

from __future__ import annotations

from ring.address import parse_address
from weaveipam.client.async_client import AsyncClient
from weaveipam.client.errors import InUseError, RefusedError
from weaveipam.client.results import IPAddress, Pool
from weaveipam.core.protocol.keys import gateway_key
from weaveipam.core.protocol.reports import Report
from weaveipam.integrations.docker.errors import CallError
from weaveipam.system.log import PlainLog

WAIT_S = 2.0
"""How long another daemon has to give up such an address."""


class Gateways:
    """Allocates these addresses to keys that the driver never releases."""

    def __init__(self, client: AsyncClient, log: PlainLog) -> None:
        self._client = client
        self._log = log
        self._named: set[tuple[str, IPAddress]] = set()
        """Those of this host's networks, with the network of their pool. Some may not be allocated yet."""

    def has(self, network: str, address: IPAddress) -> bool:
        """Whether a Docker network of this host has named an address."""
        return (network, address) in self._named

    def forget(self, network: str, address: IPAddress) -> None:
        """Notes that a Docker network no longer names an address. Its allocation stays, for other hosts."""
        self._named.discard((network, address))

    async def keep_out(self, pool: Pool, address: IPAddress) -> None:
        """
        Allocates an address, unless the pool or another allocation keeps it out already.

        If its owner is away, this only writes a warning. Call it again later.

        Raises:
            CallError: a container has the address.
            UnreachableError: the daemon does not answer.
        """
        is_set_apart = any(address in part for part in (*pool.excluded, *pool.reserved))
        warning = None
        if not is_set_apart and any(address in part for part in pool.ranges):
            key = gateway_key("docker", *parse_address(str(address)))
            try:
                await self._client.claim(
                    key, address, pool=pool.name, network=pool.network, durable=True, wait=WAIT_S
                )
            except InUseError:
                await self._require_durable(pool, address)
            except RefusedError as error:
                warning = Report.warning("docker-gateway-waits", address=str(address), detail=error.detail)
        self._log.update(f"gateway {pool.network} {address}", warning)
        self._named.add((pool.network, address))

    async def _require_durable(self, pool: Pool, address: IPAddress) -> None:
        """Accepts the key of another host's driver, and one that an operator has made for a router."""
        found = await self._client.lookup(address, network=pool.network, partial=True, wait=WAIT_S)
        for holder in found.allocations:
            if not holder.durable:
                raise CallError(
                    f"{address} is in use by key {holder.key} at {holder.node}. "
                    "Stop its user, or choose another address for --gateway or --aux-address"
                )
