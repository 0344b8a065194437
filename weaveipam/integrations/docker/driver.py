"""Answers the calls of libnetwork's remote IPAM protocol."""

from __future__ import annotations

from collections import Counter
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from ipaddress import ip_address
from typing import Any, TypeAlias

from weaveipam.client.async_client import AsyncClient
from weaveipam.client.errors import InUseError, NotReadyError, RefusedError
from weaveipam.client.results import Allocation, IPAddress
from weaveipam.integrations.docker.errors import CallError
from weaveipam.integrations.docker.gateways import WAIT_S, Gateways
from weaveipam.integrations.docker.keys import PREFIX, endpoint_of, labels_of, new_key
from weaveipam.integrations.docker.releases import Releases
from weaveipam.integrations.docker.subnets import Subnet, choose, default_gateway, pool_gateway

Document: TypeAlias = Mapping[str, Any]
Method: TypeAlias = Callable[[Document], Awaitable[Document]]

MAC_OPTION = "com.docker.network.endpoint.macaddress"
NAME_OPTION = "com.docker.network.endpoint.name"
TYPE_OPTION, GATEWAY_TYPE = "RequestAddressType", "com.docker.network.gateway"
ADDRESS_SPACE = "weaveipam"
"""Both the local and the global one. Then Docker 27 accepts a subnet to which its host has a route."""
OFFERS_MAX = 16
"""How often dockerd gets a subnet that it does not use. Before Docker 27, it would ask again for ever."""
DAEMON_S = 10.0
"""How long a request waits for a daemon that is down."""
RELEASE_S = 2.0
"""How long dockerd waits for a release. After that, the release goes on without it."""


class Driver:
    """The methods raise CallError, DaemonError, or ValueError for a text that is no address or subnet."""

    def __init__(
        self, client: AsyncClient, releases: Releases, gateways: Gateways, on_activate: Callable[[], None]
    ) -> None:
        self._client = client
        self._releases = releases
        self._gateways = gateways
        self._on_activate = on_activate
        self._offers: Counter[str] = Counter()
        """By pool id: how often the driver has chosen the subnet since dockerd last used or released it."""

    def methods(self) -> dict[str, Method]:
        """The methods by their names in the protocol."""
        return {
            "Plugin.Activate": self._activate,
            "IpamDriver.GetCapabilities": self._capabilities,
            "IpamDriver.GetDefaultAddressSpaces": self._address_spaces,
            "IpamDriver.RequestPool": self._request_pool,
            "IpamDriver.ReleasePool": self._release_pool,
            "IpamDriver.RequestAddress": self._request_address,
            "IpamDriver.ReleaseAddress": self._release_address,
        }

    async def _activate(self, _call: Document) -> Document:
        self._on_activate()
        return {"Implements": ["IpamDriver"]}

    async def _capabilities(self, _call: Document) -> Document:
        return {"RequiresMACAddress": True, "RequiresRequestReplay": False}

    async def _address_spaces(self, _call: Document) -> Document:
        return {"LocalDefaultAddressSpace": ADDRESS_SPACE, "GlobalDefaultAddressSpace": ADDRESS_SPACE}

    async def _request_pool(self, call: Document) -> Document:
        version, named = 6 if _field(call, "V6", bool) else 4, _field(call, "Pool", str)
        options, ip_range = _options(call), _field(call, "SubPool", str)
        pool, subnet = choose(await self._client.pools(), options, version, named, ip_range)
        if not named:
            self._offers[subnet.pool_id] += 1
            if self._offers[subnet.pool_id] > OFFERS_MAX:
                raise CallError(
                    f"this host has a route or a name server in {subnet.cidr}, so Docker takes this subnet "
                    f"only if you name it. Add --subnet {subnet.cidr}"
                )
        # Docker 29 does not ask for the gateway of a macvlan network. `--gateway` overrides this one.
        gateway = pool_gateway(pool, subnet)
        data = {GATEWAY_TYPE: subnet.with_length(gateway)} if gateway else {}
        return {"PoolID": subnet.pool_id, "Pool": str(subnet.cidr), "Data": data}

    async def _release_pool(self, call: Document) -> Document:
        del self._offers[_subnet(call).pool_id]
        return {}

    async def _request_address(self, call: Document) -> Document:
        subnet, options, text = _subnet(call), _options(call), _field(call, "Address", str)
        address = ip_address(text) if text else None
        del self._offers[subnet.pool_id]
        if mac := options.get(MAC_OPTION):
            # A release that still waits could otherwise meet the new allocation of its address.
            await self._releases.wait(DAEMON_S)
            name = options.get(NAME_OPTION, "")
            if address is None:
                address = await self._claim_last(subnet, mac, name) or await self._allocate(subnet, mac, name)
            else:
                await self._claim(subnet, mac, name, address)
        elif address is not None or options.get(TYPE_OPTION) == GATEWAY_TYPE:
            pool = await self._client.pool(subnet.pool)
            address = address or default_gateway(pool, subnet)
            await self._gateways.keep_out(pool, address)
        else:
            raise CallError("dockerd has sent no MAC address. Restart it while `weaveipam docker` runs")
        return {"Address": subnet.with_length(address), "Data": {}}

    async def _claim_last(self, subnet: Subnet, mac: str, name: str) -> IPAddress | None:
        """Allocates the address that a container had last on this host. None: it needs a new one."""
        try:
            last = await self._newest(subnet, name or mac)
            if last is None or endpoint_of(last) is None:
                return None
            address, pool = last.addresses[0].address, await self._client.pool(subnet.pool)
            is_reserved = any(address in part for part in pool.reserved)
            if not is_reserved and last == await self._newest(subnet, address):
                await self._claim(subnet, mac, name, address, WAIT_S)
                return address
        except (RefusedError, CallError) as error:
            if type(error) is NotReadyError:  # the address may be free when this daemon is ready
                raise
        return None

    async def _newest(self, subnet: Subnet, subject: str | IPAddress) -> Allocation | None:
        """The last allocation of a container or an address in a subnet, by this daemon's history."""
        for entry in (await self._client.history(subject, local=True)).entries:
            found = entry.allocation
            if any(given.pool == subnet.pool and given.address in subnet.usable for given in found.addresses):
                return found
        return None

    async def _allocate(self, subnet: Subnet, mac: str, name: str) -> IPAddress:
        while True:
            allocation = await self._client.allocate(
                new_key(mac),
                pool=subnet.pool,
                network=subnet.network,
                within=subnet.usable,
                labels=labels_of(mac, name),
            )
            address = allocation.addresses[0].address
            if not self._gateways.has(subnet.network, address):
                return address
            # Its owner was away when the network was created, and has given it to this daemon since.
            pool = await self._client.pool(subnet.pool)
            await self._client.release(allocation)
            await self._gateways.keep_out(pool, address)

    async def _claim(
        self, subnet: Subnet, mac: str, name: str, address: IPAddress, wait_s: float | None = None
    ) -> None:
        pool = await self._client.pool(subnet.pool)
        if address in pool.gateways or self._gateways.has(subnet.network, address):
            raise CallError(f"{address} is a gateway or an auxiliary address. Choose another one")
        try:
            await self._client.claim(
                new_key(mac),
                address,
                pool=subnet.pool,
                network=subnet.network,
                labels=labels_of(mac, name),
                wait=wait_s,
            )
        except InUseError:
            found = await self._client.lookup(address, network=subnet.network, partial=True, wait=wait_s)
            for holder in found.allocations:
                if holder.key.startswith(PREFIX):
                    raise CallError(
                        f"{address} is in use by key {holder.key} at {holder.node}. Stop that container, or "
                        "choose another address. If the container is gone, try again in a minute"
                    ) from None
            raise

    async def _release_address(self, call: Document) -> Document:
        network, address = _subnet(call).network, ip_address(_field(call, "Address", str))
        self._gateways.forget(network, address)
        self._releases.add(network, address)
        with suppress(CallError):  # dockerd would only write it to its log
            await self._releases.wait(RELEASE_S)
        return {}


def _field(call: Document, name: str, kind: type) -> Any:
    """A field of a call. Go writes an empty map as null."""
    if not call:
        # dockerd repeats a call whose connection broke, but has used up the body by then.
        raise CallError("the driver was restarted during this call. Repeat the command")
    value = call.get(name)
    if value is not None and not isinstance(value, kind):
        raise ValueError(f"{name} cannot be {value!r}")
    return value or kind()


def _options(call: Document) -> Mapping[str, str]:
    return {name: str(value) for name, value in _field(call, "Options", dict).items()}


def _subnet(call: Document) -> Subnet:
    pool_id = _field(call, "PoolID", str)
    try:
        return Subnet.of(pool_id)
    except ValueError:
        raise CallError(
            f"this driver has not made the pool id {pool_id!r}. Create the network again"
        ) from None
