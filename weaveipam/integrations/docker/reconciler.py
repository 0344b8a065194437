"""
Periodically reconciles the daemon's allocations with the containers that dockerd reports.

Each pass, called a round, labels allocations with their containers, releases leaked allocations, allocates
addresses that are in use without an allocation, and starts containers that failed while the daemon was down.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress

from weaveipam.client.async_client import AsyncClient
from weaveipam.client.errors import DaemonError, RefusedError
from weaveipam.client.results import Allocation, Pool
from weaveipam.core.protocol.reports import Report
from weaveipam.integrations.docker.engine import Endpoint, Engine, Network
from weaveipam.integrations.docker.errors import NO_DAEMON, CallError, EngineError, NoDaemonError
from weaveipam.integrations.docker.gateways import WAIT_S, Gateways
from weaveipam.integrations.docker.keys import UNKNOWN_MAC, endpoint_of, endpoint_variants, labels_of, new_key
from weaveipam.integrations.docker.releases import Releases
from weaveipam.integrations.docker.subnets import choose, default_gateway, pool_names
from weaveipam.system.log import PlainLog

LISTING_DELAY_S = 0.3
"""Seconds to allow, after an address request, for dockerd to list the new container."""


class Reconciler:
    """
    The reconciliation loop. A round starts to make changes only after dockerd and the daemon have responded.

    Args:
        name: The driver's name, as passed to `--ipam-driver`.
        interval_s: Seconds between rounds. An allocation is released only after it has had no container for
            this long, because until then dockerd may still create the container or send the release.
    """

    def __init__(
        self,
        client: AsyncClient,
        engine: Engine,
        releases: Releases,
        gateways: Gateways,
        log: PlainLog,
        *,
        name: str,
        interval_s: float,
    ) -> None:
        self._client = client
        self._engine = engine
        self._releases = releases
        self._gateways = gateways
        self._log = log
        self._name = name
        self._interval_s = interval_s
        self._is_due = asyncio.Event()
        self._unused_since: dict[str, float] = {}
        """For each allocation key, the monotonic time at which a round first found no container for it."""

    def note_restart(self) -> None:
        """Triggers a round on a new connection, because dockerd may have restarted."""
        self._engine.note_restart()
        self._is_due.set()

    def note_container(self) -> None:
        """Schedules a round, which labels a new container's allocation with its name and MAC address."""
        asyncio.get_running_loop().call_later(LISTING_DELAY_S, self._is_due.set)

    async def run(self) -> None:
        """Runs rounds until it is cancelled."""
        while True:
            self._is_due.clear()
            try:
                await self._run_round()
            except (EngineError, DaemonError, NoDaemonError) as error:
                self._log.update("round", Report.warning("docker-unchecked", detail=str(error)))
            else:
                self._log.update("round", Report.info("docker-checked"))
            with suppress(TimeoutError):
                await asyncio.wait_for(self._is_due.wait(), self._interval_s)

    async def _run_round(self) -> None:
        await self._engine.connect()
        # List the containers first, and block releases until the allocations are listed too. Otherwise a
        # container that stops in between would appear to be running without an allocation.
        async with self._releases.lock:
            networks = await self._engine.networks()
            now = time.monotonic()
            allocated = [
                (endpoint, allocation)
                async for allocation in self._client.allocations(local=True)
                if (endpoint := endpoint_of(allocation)) is not None
            ]
            await self._update_labels(networks, dict(allocated))
        # Endpoints of other drivers count too, in case dockerd also knows this driver by a second name.
        used = endpoint_variants(endpoint for network in networks for endpoint in network.endpoints)
        await self._release_unused(
            [allocation for endpoint, allocation in allocated if endpoint not in used], now
        )
        own_networks = [network for network in networks if network.ipam_driver == self._name]
        pools, by_endpoint = await self._client.pools() if own_networks else [], dict(allocated)
        warnings = {}
        for network in own_networks:
            if problems := await self._protect(network, pools, by_endpoint):
                detail = "; ".join(problems)
                warnings[network.name] = Report.error(
                    "docker-unprotected", network=network.name, detail=detail
                )
        self._log.update_all("network", warnings)
        if own_networks:
            await self._start_failed_containers(own_networks)

    async def _update_labels(
        self, networks: Sequence[Network], by_endpoint: Mapping[Endpoint, Allocation]
    ) -> None:
        """
        Labels allocations with the names and MAC addresses of their containers.

        Labels are updated by claiming the address again. The caller must hold the release lock, because such
        a claim would recreate an allocation that was released in the meantime.
        """
        for network in networks:
            for endpoint, name in network.endpoints.items():
                allocation = by_endpoint.get(endpoint) or by_endpoint.get(endpoint._replace(mac=UNKNOWN_MAC))
                labels = labels_of(endpoint.mac, name)
                if allocation is None or allocation.labels == labels or not name:
                    continue
                pool = allocation.addresses[0].pool
                # Separate networks can contain the same address.
                if pool not in pool_names(network.options):
                    continue
                with suppress(RefusedError):  # the next round tries again
                    await self._client.claim(
                        allocation.key,
                        endpoint.address,
                        pool=pool,
                        network=allocation.network,
                        labels=labels,
                        wait=0,
                    )

    async def _start_failed_containers(self, networks: Sequence[Network]) -> None:
        """
        Starts the containers that dockerd could not restart while the daemon was down.

        dockerd does not try to restart such a container a second time.
        """
        errors = await self._engine.failed_restarts([network.name for network in networks])
        for name in (name for name, error in errors.items() if NO_DAEMON in error):
            # Starting a container occupies the only connection to dockerd. Queued releases need that
            # connection too, so let them finish first.
            await self._releases.wait(self._interval_s)
            if why := await self._engine.start(name):
                self._log(Report.warning("docker-not-started", container=name, detail=why))
            else:
                self._log(Report.info("docker-started", container=name))

    async def _release_unused(self, unused: Sequence[Allocation], now: float) -> None:
        """Releases the allocations that have had no container for at least `interval_s`."""
        self._unused_since = {found.key: self._unused_since.get(found.key, now) for found in unused}
        for allocation in unused:
            is_due = now - self._unused_since[allocation.key] >= self._interval_s
            if is_due and await self._client.release(allocation.key, network=allocation.network):
                address = str(allocation.addresses[0].address)
                self._log(Report.info("docker-collected", key=allocation.key, address=address))

    async def _protect(
        self, network: Network, pools: Sequence[Pool], by_endpoint: Mapping[Endpoint, Allocation]
    ) -> list[str]:
        """Allocates the addresses that a Docker network uses without an allocation. Returns any errors."""
        problems = []
        for config in network.configs:
            try:
                pool, subnet = choose(pools, network.options, 0, config.subnet)
                gateway = config.gateway
                if gateway is None and network.has_implicit_gateway:
                    gateway = default_gateway(pool, subnet)
                for address in filter(None, (gateway, *config.auxiliary)):
                    await self._gateways.protect_address(pool, address)
            except CallError as error:
                problems.append(str(error))
        for endpoint, name in network.endpoints.items():
            try:
                if endpoint_variants([endpoint]).isdisjoint(by_endpoint):
                    pool, _ = choose(pools, network.options, 0, str(endpoint.address))
                    await self._adopt(endpoint, name, pool)
            except (CallError, RefusedError) as error:
                problems.append(f"restart the container with the MAC address {endpoint.mac}: {error}")
        return problems

    async def _adopt(self, endpoint: Endpoint, name: str, pool: Pool) -> None:
        """Allocates an address that a container is already using."""
        key, labels = new_key(endpoint.mac), labels_of(endpoint.mac, name)
        await self._client.claim(
            key, endpoint.address, pool=pool.name, network=pool.network, labels=labels, wait=WAIT_S
        )
        self._log(Report.warning("docker-adopted", key=key, address=str(endpoint.address)))
