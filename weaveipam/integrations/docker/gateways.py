"""
Prevents the gateways and auxiliary addresses of Docker networks from being assigned to containers.

An auxiliary address is one that the user has set aside with `docker network create --aux-address`, for
example for a router. All hosts that create the same Docker network use the same gateway and auxiliary
addresses. The first host allocates each of them durably, and the other hosts accept that allocation.
"""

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
"""Seconds to wait for another daemon to transfer a specific address."""


class Gateways:
    """Protects gateways and auxiliary addresses by allocating them to keys that are never released."""

    def __init__(self, client: AsyncClient, log: PlainLog) -> None:
        self._client = client
        self._log = log
        self._protected: set[tuple[str, IPAddress]] = set()
        """
        The protected addresses of this host's Docker networks, as (weaveipam network, address) pairs.

        An address is listed even if its allocation has not succeeded yet.
        """

    def has(self, network: str, address: IPAddress) -> bool:
        """Returns whether a Docker network on this host has the address as a gateway or auxiliary address."""
        return (network, address) in self._protected

    def forget(self, network: str, address: IPAddress) -> None:
        """Records that a Docker network no longer uses an address. It stays allocated for other hosts."""
        self._protected.discard((network, address))

    async def protect_address(self, pool: Pool, address: IPAddress) -> None:
        """
        Allocates an address, unless the pool's settings or a durable allocation already protect it.

        If the address's owner is unreachable, this only logs a warning, and the caller must retry later.

        Raises:
            CallError: a container is using the address.
            UnreachableError: the local daemon does not respond.
        """
        is_excluded_or_reserved = any(address in part for part in (*pool.excluded, *pool.reserved))
        warning = None
        if not is_excluded_or_reserved and any(address in part for part in pool.ranges):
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
        self._protected.add((pool.network, address))

    async def _require_durable(self, pool: Pool, address: IPAddress) -> None:
        """
        Raises CallError unless the existing allocation of an address is durable.

        A durable allocation belongs to the driver on another host, or an operator has created it for a
        router.
        """
        lookup = await self._client.lookup(address, network=pool.network, partial=True, wait=WAIT_S)
        for holder in lookup.allocations:
            if not holder.durable:
                raise CallError(
                    f"{address} is in use by key {holder.key} at {holder.node}. "
                    "Stop its user, or choose another address for --gateway or --aux-address"
                )
