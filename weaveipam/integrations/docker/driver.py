"""
Implements libnetwork's remote IPAM protocol, by translating dockerd's calls into daemon requests.

dockerd calls `RequestPool` for each subnet of a new Docker network, and `RequestAddress` for each gateway,
auxiliary address (`--aux-address`) and container. Where possible, a restarted container gets its previous
address, which the driver finds in the daemon's allocation history. `README.md` describes dockerd's behaviour.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from ipaddress import ip_address, ip_network
from typing import Literal, TypeAlias, TypedDict, TypeVar

from weaveipam.client.async_client import AsyncClient
from weaveipam.client.errors import InUseError, NotReadyError, RefusedError
from weaveipam.client.results import Allocation, IPAddress
from weaveipam.core.protocol.requests.history import DOCKER_DYNAMIC
from weaveipam.integrations.docker.engine import TIMEOUT_S, Engine
from weaveipam.integrations.docker.errors import CallError, EngineError
from weaveipam.integrations.docker.gateways import WAIT_S, Gateways
from weaveipam.integrations.docker.keys import PREFIX, UNKNOWN_MAC, endpoint_of, labels_of, new_key
from weaveipam.integrations.docker.reconciler import Reconciler
from weaveipam.integrations.docker.releases import Releases
from weaveipam.integrations.docker.subnets import Subnet, choose, default_gateway, pool_gateway, pool_names

T = TypeVar("T")
_Field: TypeAlias = Literal["V6", "Pool", "SubPool", "PoolID", "Address", "Options"]
Call: TypeAlias = Mapping[_Field, object]
"""The body of a call. Its values are not validated, so read them with `_field`."""


class Reply(TypedDict, total=False):
    """The body of a successful response. Each method returns only some of the fields."""

    Implements: list[str]
    RequiresMACAddress: bool
    RequiresRequestReplay: bool
    LocalDefaultAddressSpace: str
    GlobalDefaultAddressSpace: str
    PoolID: str
    Pool: str
    Address: str
    Data: dict[str, str]


Method: TypeAlias = Callable[[Call], Awaitable[Reply]]

MAC_OPTION = "com.docker.network.endpoint.macaddress"
NAME_OPTION = "com.docker.network.endpoint.name"
TYPE_OPTION, GATEWAY_TYPE = "RequestAddressType", "com.docker.network.gateway"
ADDRESS_SPACE = "weaveipam"
"""
The name that the driver reports for both the local and the global address space.

Using one name for both makes Docker 27 accept a subnet to which its host already has a route.
"""
OFFERS_MAX = 16
"""
How many times in a row the driver offers a subnet that dockerd then does not use.

Without this limit, releases before Docker 27 would repeat the request forever.
"""
DAEMON_TIMEOUT_S = 10.0
"""Seconds that a request waits for a daemon that is down."""
RELEASE_TIMEOUT_S = 2.0
"""Seconds that a `ReleaseAddress` call waits. After that, the release continues in the background."""


class Driver:
    """
    The handlers for dockerd's calls.

    They raise CallError, DaemonError, or ValueError if a call contains an invalid address or subnet.
    """

    def __init__(
        self,
        client: AsyncClient,
        engine: Engine,
        releases: Releases,
        gateways: Gateways,
        reconciler: Reconciler,
        *,
        require_mac: bool,
    ) -> None:
        self._client = client
        self._releases = releases
        self._gateways = gateways
        self._engine = engine
        self._reconciler = reconciler
        self._require_mac = require_mac
        self._new_subnets: set[str] = set()
        """The pool IDs of Docker networks that dockerd may still be creating."""
        self._unavailable_keys: set[str] = set()
        """The keys of released allocations whose addresses could not be allocated again."""
        self._offers: Counter[str] = Counter()
        """For each pool ID, how often the subnet was offered since dockerd last used or released it."""

    def methods(self) -> dict[str, Method]:
        """Returns the handlers, keyed by their method names in the protocol."""
        return {
            "Plugin.Activate": self._activate,
            "IpamDriver.GetCapabilities": self._capabilities,
            "IpamDriver.GetDefaultAddressSpaces": self._address_spaces,
            "IpamDriver.RequestPool": self._request_pool,
            "IpamDriver.ReleasePool": self._release_pool,
            "IpamDriver.RequestAddress": self._request_address,
            "IpamDriver.ReleaseAddress": self._release_address,
        }

    async def _activate(self, _call: Call) -> Reply:
        self._reconciler.note_restart()
        return {"Implements": ["IpamDriver"]}

    async def _capabilities(self, _call: Call) -> Reply:
        return {"RequiresMACAddress": self._require_mac, "RequiresRequestReplay": False}

    async def _address_spaces(self, _call: Call) -> Reply:
        return {"LocalDefaultAddressSpace": ADDRESS_SPACE, "GlobalDefaultAddressSpace": ADDRESS_SPACE}

    async def _request_pool(self, call: Call) -> Reply:
        version, requested_subnet = 6 if _field(call, "V6", bool) else 4, _field(call, "Pool", str)
        options, ip_range = _options(call), _field(call, "SubPool", str)
        pool, subnet = choose(await self._client.pools(), options, version, requested_subnet, ip_range)
        if not requested_subnet:
            self._offers[subnet.pool_id] += 1
            if self._offers[subnet.pool_id] > OFFERS_MAX:
                raise CallError(
                    f"this host has a route or a name server in {subnet.cidr}, so Docker accepts this "
                    f"subnet only if you specify it. Add --subnet {subnet.cidr}"
                )
        self._new_subnets.add(subnet.pool_id)
        # Docker 29 does not request a gateway for a macvlan network, so the response includes the pool's
        # gateway. `--gateway` overrides it.
        gateway = pool_gateway(pool, subnet)
        data = {GATEWAY_TYPE: subnet.with_length(gateway)} if gateway else {}
        return {"PoolID": subnet.pool_id, "Pool": str(subnet.cidr), "Data": data}

    async def _release_pool(self, call: Call) -> Reply:
        pool_id = _subnet(call).pool_id
        del self._offers[pool_id]
        self._new_subnets.discard(pool_id)
        return {}

    async def _request_address(self, call: Call) -> Reply:
        """
        Handles `RequestAddress`, for a gateway, an auxiliary address or a container.

        A container gets the address that it specifies, or else its previous address, or else any free one. A
        request is *anonymous* if it has neither a MAC address nor a container name.
        """
        subnet, options, text = _subnet(call), _options(call), _field(call, "Address", str)
        address = ip_address(text) if text else None
        del self._offers[subnet.pool_id]
        mac, name = options.get(MAC_OPTION) or UNKNOWN_MAC, options.get(NAME_OPTION, "")
        is_anonymous = mac == UNKNOWN_MAC and not name
        is_auxiliary = is_anonymous and address is not None
        if options.get(TYPE_OPTION) == GATEWAY_TYPE or (is_auxiliary and await self._is_creating(subnet)):
            pool = await self._client.pool(subnet.pool)
            address = address or default_gateway(pool, subnet)
            await self._gateways.protect_address(pool, address)
            return {"Address": subnet.with_length(address), "Data": {}}
        # Drain the release queue first, or a queued release could free a new allocation of the same address.
        await self._releases.wait(DAEMON_TIMEOUT_S)
        if address is not None:
            await self._claim(subnet, mac, name, address, static=True)
        elif is_anonymous:
            address = await self._claim_lowest_released(subnet)
        else:
            address = await self._claim_previous(subnet, mac, name)
        address = address or await self._allocate(subnet, mac, name)
        self._reconciler.note_container()
        return {"Address": subnet.with_length(address), "Data": {}}

    async def _is_creating(self, subnet: Subnet) -> bool:
        """
        Returns whether dockerd is still creating the Docker network that has this subnet.

        During creation, an anonymous request for a specific address comes from `--aux-address`. Later it
        comes from a container's `--ip`. If dockerd cannot be queried, the result is False, which is the safe
        choice: several hosts may share an auxiliary address, whereas a container's address must be exclusive.
        """
        if self._require_mac:
            return True
        if subnet.pool_id not in self._new_subnets:
            return False
        try:
            await asyncio.wait_for(self._engine.connect(), TIMEOUT_S)
            networks = await self._engine.networks()
        except (EngineError, TimeoutError):
            return False
        for network in networks:
            if network.is_template or subnet.pool not in pool_names(network.options):
                continue
            if any(ip_network(config.subnet, strict=False) == subnet.cidr for config in network.configs):
                self._new_subnets.discard(subnet.pool_id)
                return False
        return True

    async def _claim_previous(self, subnet: Subnet, mac: str, name: str) -> IPAddress | None:
        """Allocates the container's previous address on this host. Returns None if it needs a new one."""
        try:
            last = await self._latest_allocation(subnet, name or mac)
            if last is None or endpoint_of(last) is None:
                return None
            return await self._reclaim(subnet, mac, name, last)
        except NotReadyError:  # the address may turn out to be free once the daemon is ready
            raise
        except RefusedError:
            return None

    async def _claim_lowest_released(self, subnet: Subnet) -> IPAddress | None:
        """
        Allocates the lowest address that a container without `--ip` has released on this host.

        Docker's own allocator does the same, so a container that restarts usually keeps its address. Returns
        None if no such address can be allocated again.
        """
        entries = (await self._client.history(DOCKER_DYNAMIC, local=True)).entries
        self._unavailable_keys &= {entry.allocation.key for entry in entries}
        newest = {
            entry.allocation.addresses[0].address: entry
            for entry in reversed(entries)
            if _is_in_subnet(entry.allocation, subnet)
        }
        for address in sorted(newest, key=int):
            last = newest[address].allocation
            if newest[address].until is None or last.key in self._unavailable_keys:
                continue
            try:
                if await self._reclaim(subnet, UNKNOWN_MAC, "", last):
                    return address
            except NotReadyError:
                raise
            except RefusedError:
                self._unavailable_keys.add(last.key)
                # The daemon that owns the address may be down, and trying more addresses would wait for it
                # each time.
                return None
            self._unavailable_keys.add(last.key)
        return None

    async def _reclaim(self, subnet: Subnet, mac: str, name: str, last: Allocation) -> IPAddress | None:
        """
        Allocates the address of the released allocation `last` again, and returns the address.

        Returns None if the address is reserved, or has been allocated to another key since.
        """
        address, pool = last.addresses[0].address, await self._client.pool(subnet.pool)
        if any(address in part for part in pool.reserved) or last != await self._latest_allocation(
            subnet, address
        ):
            return None
        try:
            await self._claim(subnet, mac, name, address, static=False)
        except (InUseError, CallError):
            return None
        return address

    async def _latest_allocation(self, subnet: Subnet, subject: str | IPAddress) -> Allocation | None:
        """Returns the latest allocation of a container or address in the subnet, from the local history."""
        for entry in (await self._client.history(subject, local=True)).entries:
            if _is_in_subnet(entry.allocation, subnet):
                return entry.allocation
        return None

    async def _allocate(self, subnet: Subnet, mac: str, name: str) -> IPAddress:
        """Allocates any free address in the subnet that is not a gateway or an auxiliary address."""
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
            # This is a gateway or an auxiliary address. Its owner was unreachable when the Docker network was
            # created, and has since transferred the address to this daemon.
            pool = await self._client.pool(subnet.pool)
            await self._client.release(allocation)
            await self._gateways.protect_address(pool, address)

    async def _claim(self, subnet: Subnet, mac: str, name: str, address: IPAddress, *, static: bool) -> None:
        """Allocates a specific address. `static` means that the user requested it with `--ip`."""
        wait_s = None if static else WAIT_S
        pool = await self._client.pool(subnet.pool)
        if address in pool.gateways or self._gateways.has(subnet.network, address):
            raise CallError(f"{address} is a gateway or an auxiliary address. Choose another one")
        try:
            await self._client.claim(
                new_key(mac, static=static),
                address,
                pool=subnet.pool,
                network=subnet.network,
                labels=labels_of(mac, name),
                wait=wait_s,
            )
        except InUseError:
            lookup = await self._client.lookup(address, network=subnet.network, partial=True, wait=wait_s)
            for holder in lookup.allocations:
                if holder.key.startswith(PREFIX):
                    raise CallError(
                        f"{address} is in use by key {holder.key} at {holder.node}. Stop that container, or "
                        "choose another address. If the container is gone, try again in a minute"
                    ) from None
            raise

    async def _release_address(self, call: Call) -> Reply:
        network, address = _subnet(call).network, ip_address(_field(call, "Address", str))
        self._gateways.forget(network, address)
        self._releases.add(network, address)
        with suppress(CallError):  # dockerd would only log the error
            await self._releases.wait(RELEASE_TIMEOUT_S)
        return {}


def _is_in_subnet(allocation: Allocation, subnet: Subnet) -> bool:
    return any(
        assigned.pool == subnet.pool and assigned.address in subnet.usable
        for assigned in allocation.addresses
    )


def _field(call: Call, name: _Field, kind: type[T]) -> T:
    """
    Returns a field of a call, after checking that it has the type `kind`.

    A missing or null field yields the type's empty value, because Go encodes an empty map as null.
    """
    if not call:
        # dockerd retries a call whose connection broke, but has already consumed the request body.
        raise CallError("the driver was restarted during this call. Repeat the command")
    value = call.get(name)
    if value is not None and not isinstance(value, kind):
        raise ValueError(f"{name} cannot be {value!r}")
    return value or kind()


def _options(call: Call) -> Mapping[str, str]:
    return {name: str(value) for name, value in _field(call, "Options", dict).items()}


def _subnet(call: Call) -> Subnet:
    pool_id = _field(call, "PoolID", str)
    try:
        return Subnet.of(pool_id)
    except ValueError:
        raise CallError(
            f"this driver did not create the pool ID {pool_id!r}. Create the network again"
        ) from None
