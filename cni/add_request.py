"""Builds the allocation request for a CNI ADD from the network configuration and the pod's annotations."""

from __future__ import annotations

from dataclasses import replace
from functools import lru_cache
from typing import NamedTuple

from cni.annotations import PRIMARY_INTERFACE, Choice, addresses_of
from cni.environ import Arguments, Verb
from cni.gateways import used_gateways
from cni.ipam import Ipam, check_address_count, exact_want, read_ipam
from cni.netconf import Network, read_network
from ring.address import Family, format_address
from weaveipam.core.protocol.requests.allocation import Gateways, Want
from weaveipam.core.protocol.values import DEFAULT_NETWORK

CONFIGURATIONS_MAX = 16
"""
The number of parsed configurations to cache. Each can be up to 1 MiB, and a node usually has one or two.
"""


class AddRequest(NamedTuple):
    """What a network configuration requests in an ADD. It is the same for most pods on a node."""

    network: Network
    ipam: Ipam
    wants: tuple[Want, ...]
    """The addresses to allocate, one `Want` for each."""
    gateways: Gateways
    other_families: bool
    """Whether to also allocate an address of each family that `wants` lacks."""
    other_pools: tuple[str, ...] | None = None
    """The pools for those other families. None means the pools that `wants` specifies."""
    address_space: str = DEFAULT_NETWORK
    """The daemon's network to allocate in, as opposed to the CNI network."""

    @property
    def specifies_pools(self) -> bool:
        """Whether the request specifies pools, instead of leaving their choice to the daemon."""
        return any(want.pools for want in self.wants)


@lru_cache(CONFIGURATIONS_MAX)
def read_request(stdin: bytes, ips: tuple[str, ...]) -> AddRequest:
    """
    Parses the network configuration of an ADD. The result is cached.

    Args:
        stdin: The network configuration, as JSON.
        ips: The static IPs that `CNI_ARGS` requests.

    Raises:
        CniError: the configuration is invalid.
    """
    network = read_network(Verb.ADD, stdin)
    ipam = read_ipam(network, Arguments(ips))
    wants = ipam.wants()
    check_address_count(network, wants)
    return AddRequest(network, ipam, wants, used_gateways(network.name, ipam), ipam.other_families)


def for_interface(request: AddRequest, ifname: str) -> AddRequest:
    """
    Adapts a request to the interface that it is for.

    Only the primary interface implicitly gets addresses of the families that it did not request. Those
    addresses come from the pools of ordinary pods, so on a secondary interface their routes would hide the
    primary interface's routes.
    """
    if ifname == PRIMARY_INTERFACE:
        return request
    # A range that covers only part of a subnet normally belongs to one node. But all nodes use the same
    # NetworkAttachmentDefinition, so on a secondary interface they share the range.
    if any(span.is_bounded for range_set in request.ipam.range_sets for span in range_set):
        request = request._replace(wants=tuple(replace(want, shared=want.ranged) for want in request.wants))
    if request.ipam.all_families:
        return request
    return request._replace(other_families=False)


def apply_annotations(request: AddRequest, choice: Choice) -> AddRequest:
    """
    Applies the pools and addresses that annotations choose, which override the network configuration.

    Raises:
        CniError: code 7; an annotation requests something that this network cannot provide.
    """
    if choice.addresses is not None:
        return _with_addresses(request, choice)
    if choice.families is not None:
        request = _with_families(request, choice.families.values)
    return _with_pools(request, choice) if choice.pools else request


def _with_addresses(request: AddRequest, choice: Choice) -> AddRequest:
    """Replaces the request's addresses with the static IPs in an annotation."""
    assert choice.addresses is not None
    wants: list[Want] = []
    for address in addresses_of(choice.addresses):
        if address in request.gateways.named:
            raise choice.addresses.error(f"{format_address(*address)} is a gateway of this network")
        setting = choice.pools.get(address[0])
        wants.append(exact_want(address, () if setting is None else setting.values))
    check_address_count(request.network, tuple(wants))
    return request._replace(wants=tuple(wants), other_families=False)


def _with_families(request: AddRequest, names: tuple[str, ...]) -> AddRequest:
    """Limits the request to the named families, unless the configuration determines its addresses."""
    ipam = request.ipam
    # Each of these already determines an address and its family.
    if ipam.range_sets or ipam.static_addresses or ipam.requested:
        return request
    ipam = replace(ipam, families=tuple(family for family in Family if f"IPv{int(family)}" in names))
    return request._replace(ipam=ipam, wants=ipam.wants(), other_families=False)


def _with_pools(request: AddRequest, choice: Choice) -> AddRequest:
    """Redirects the request to the pools that annotations choose."""
    ipam = request.ipam
    # Pools that are chosen for one family must provide an address of that family. Pools that are chosen for
    # both provide whichever families they have.
    single_family = {
        family: setting.values for family, setting in choice.pools.items() if len(setting.families) == 1
    }
    dual_family = next((setting.values for setting in choice.pools.values() if len(setting.families) > 1), ())

    def redirect(want: Want) -> Want:
        assert want.family is not None
        names = single_family.get(want.family, dual_family)
        if not names:
            return want
        is_requested = (want.family, want.within[0].start) in ipam.requested if want.within else False
        return Want(want.family, names, want.within if is_requested else ())

    wants = [redirect(want) for want in request.wants if want.family is not None]
    # The configured gateway belongs to the pools that the annotation has replaced.
    adjusted = replace(ipam, gateway=None) if ipam.gateway and ipam.gateway[0] in choice.pools else ipam
    request = request._replace(ipam=adjusted)
    if ipam.families or ipam.range_sets or ipam.static_addresses:
        return request._replace(wants=tuple(wants))
    covered = {want.family for want in wants}
    wants += [Want(family, names) for family, names in single_family.items() if family not in covered]
    return request._replace(
        wants=tuple(sorted(wants, key=lambda want: want.family or Family.V4)) or (Want(pools=dual_family),),
        other_families=True,
        other_pools=dual_family or ipam.pools,
    )
