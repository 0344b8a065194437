"""
Chooses the gateway for each address in a CNI result, and finds the addresses that serve as gateways.

A gateway can come from the network configuration or from the pool. A pool that specifies none can have a
*default gateway*, which is the first address of its subnet.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from cni.codes import CniError, Code
from cni.fields import reject_config
from cni.ipam import Ipam
from ring.address import Family, format_address
from weaveipam.core.protocol.requests.allocation import Gateways, first_host_address
from weaveipam.core.protocol.values import Allocation, Assigned, Pool, is_default


def link_settings(ipam: Ipam, assigned: Assigned) -> tuple[int, int | None]:
    """
    Returns the prefix length and the gateway for an address in the result. The gateway may be None.

    The network configuration overrides the pool. If neither has a gateway and the main plugin needs one, the
    first address of the subnet is used.
    """
    address = assigned.range.start
    prefix_length, gateway = assigned.prefix_length, assigned.gateway
    configured = ipam.link_settings(assigned.family, address)
    if configured is not None:
        prefix_length, configured_gateway = configured
        host_bits = assigned.family.bits - prefix_length
        if configured_gateway is not None or (
            gateway is not None and gateway >> host_bits != address >> host_bits
        ):
            gateway = configured_gateway  # the pool's gateway is useless in another subnet
    if ipam.gateway is not None and ipam.gateway[0] is assigned.family:
        gateway = ipam.gateway[1]
    if gateway is None and ipam.needs_gateways:
        gateway = first_host_address(assigned.family, address, prefix_length)
    return prefix_length, gateway


def may_have_default_gateway(ipam: Ipam, assigned: Assigned) -> bool:
    """
    Returns whether an address's gateway might have to be left out of the result.

    That is the case if the configured range has no gateway, and the pool's gateway is the first address of
    the subnet, and so may be merely a default. `without_default_gateways` makes the final decision.
    """
    if ipam.needs_gateways or assigned.gateway is None:
        return False
    configured = ipam.link_settings(assigned.family, assigned.range.start)
    is_first = assigned.gateway == first_host_address(
        assigned.family, assigned.range.start, assigned.prefix_length
    )
    return is_first and configured is not None and configured[1] is None


def without_default_gateways(ipam: Ipam, allocation: Allocation, pools: Iterable[Pool]) -> Allocation:
    """
    Removes the pools' default gateways from addresses whose configured range has no gateway.

    This matches the whereabouts and static plugins, which return no gateway in that case.
    """
    names = {assigned.pool for assigned in allocation.client_addresses}
    defaults = {
        (pool.name, part.family, part.gateway)
        for pool in pools
        if pool.name in names
        for part in pool.ranges
        if is_default(part)
    }
    addresses = (
        assigned._replace(gateway=None)
        if (assigned.pool, assigned.family, assigned.gateway) in defaults
        and may_have_default_gateway(ipam, assigned)
        else assigned
        for assigned in allocation.addresses
    )
    return allocation._replace(addresses=tuple(addresses))


def used_gateways(network: str, ipam: Ipam) -> Gateways:
    """
    Returns the addresses that a CNI network uses as gateways, which therefore must not be allocated.

    Raises:
        CniError: code 7; the call requests one of the gateways as a static IP.
    """
    gateways = tuple(dict.fromkeys(_configured_gateways(ipam)))
    requested = (*ipam.requested, *((span.family, span.addresses.start) for span in ipam.static_addresses))
    for address in requested:
        if address in gateways:
            reject_config(
                "ips", f"{format_address(*address)} is a gateway of this network; ask for another address"
            )
    return Gateways(network, gateways, ipam.needs_gateways)


def _configured_gateways(ipam: Ipam) -> Iterator[tuple[Family, int]]:
    """Yields the gateways that the configuration specifies or implies."""
    if ipam.gateway is not None:
        yield ipam.gateway
    for span in ipam.spans:
        gateway = span.gateway
        if gateway is None and ipam.needs_gateways:
            gateway = first_host_address(span.family, span.addresses.start, span.prefix_length)
        if gateway is not None:
            yield span.family, gateway


def check_gateways(ipam: Ipam, allocation: Allocation) -> None:
    """
    Rejects an allocation that contains a gateway address, or lacks a gateway that the main plugin needs.

    Raises:
        CniError: code 7; the message identifies the address.
    """
    for assigned in allocation.client_addresses:
        # A pool's gateway is reserved instead of excluded, so that a router can request it. A pod that asks
        # for that static IP would therefore get it too.
        if assigned.gateway == assigned.range.start:
            text = format_address(assigned.family, assigned.range.start)
            raise CniError(
                Code.BAD_CONFIG, f"{text} is the gateway of pool {assigned.pool}", "ask for another one"
            )
    if not ipam.needs_gateways:
        return
    for assigned in allocation.client_addresses:
        prefix_length, gateway = link_settings(ipam, assigned)
        if gateway is None:
            raise CniError(
                Code.BAD_CONFIG,
                f"pool {assigned.pool} has no gateway for the range of "
                f"{format_address(assigned.family, assigned.range.start)}/{prefix_length}, "
                "and the main plugin needs one",
                f"weaveipam pool change {assigned.pool} --gateway ADDRESS, or specify one in ipam.gateway. "
                "The option replaces all gateways, so repeat it for those in `weaveipam pools -o wide`",
            )
