"""
Reads a NetworkAttachmentDefinition (NAD) of Multus with the parser that a CNI ADD uses.

The controller, which creates pools for NADs, and `weaveipam import`, which takes over the allocations of
another IPAM, therefore see the same ranges and the same errors as the pods will.

Source: the multi-network specification 1.3 of the Network Plumbing Working Group, section 3.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any

from cni.codes import CniError
from cni.environ import Arguments, Verb
from cni.fields import Block
from cni.gateways import used_gateways
from cni.ipam import Ipam, check_address_count, read_ipam
from cni.netconf import Network, read_document, read_network
from ring.address import Family, Range, parse_address

WEAVEIPAM, WHEREABOUTS = "weaveipam", "whereabouts"
"""The values of `ipam.type` under which our CNI plugin can be installed."""


@dataclass(frozen=True, slots=True)
class NadIpam:
    """The `ipam` block of one plugin in a NAD."""

    cni_network: str
    """The `name` of the CNI configuration, which is part of each allocation's key."""
    type: str
    network: str = ""
    """The weaveipam network (address space) to allocate in. If it is empty, `network_name` decides."""
    network_name: str = ""
    """whereabouts' equivalent of `network`."""
    pools: tuple[str, ...] = ()
    addresses: tuple[tuple[Family, Range], ...] = ()
    """All addresses that pods can get from the block's ranges, without gateways and exclusions."""
    error: str = ""
    """Why every ADD would be rejected. If set, only `cni_network` and `type` are known."""
    gateways: tuple[tuple[Family, int], ...] = ()
    """
    The block's `gateway` and the next hops of its routes, which hint at the subnet of a NAD without ranges.
    """
    fixed: tuple[tuple[Family, Range], ...] = ()
    """The addresses for which a pod has no alternative: static IPs, and ranges of one address."""

    @property
    def fingerprint(self) -> str:
        """A hash by which a daemon recognizes this block in a CNI call. It must be stable across releases."""
        addresses = sorted((int(family), part.start, part.stop) for family, part in self.addresses)
        fields = [self.cni_network, self.network, self.network_name, self.pools, addresses, bool(self.error)]
        return hashlib.sha256(json.dumps(fields).encode()).hexdigest()[:16]


def read_nad(nad: Mapping[str, Any]) -> tuple[NadIpam, ...]:
    """
    Returns the `ipam` blocks of type weaveipam or whereabouts. Never raises.

    The result is empty if the configuration is a file on the nodes, or so broken that no plugin is called.
    """
    try:
        config = read_document(Block(nad).table("spec").text("config").encode(errors="replace"))
        name = config.text("name") or Block(nad).table("metadata").text("name")
        plugins = [*config.tables("plugins")] or [config]
        types = [plugin.table("ipam").text("type") for plugin in plugins]
    except CniError:
        return ()
    # The plugins of a list inherit these two keys from the list.
    inherited = {"name": name, "cniVersion": config.get("cniVersion")}
    return tuple(
        _read_plugin(name, ipam_type, {**plugin.values, **inherited})
        for plugin, ipam_type in zip(plugins, types, strict=True)
        if ipam_type in {WEAVEIPAM, WHEREABOUTS}
    )


def _read_plugin(name: str, ipam_type: str, plugin: Mapping[str, Any]) -> NadIpam:
    try:
        network = read_network(Verb.ADD, json.dumps(plugin).encode())
        ipam = read_ipam(network, Arguments(()))
        wants = ipam.wants()
        check_address_count(network, wants)
        used_gateways(name, ipam)  # rejects a static IP that is the gateway
    except CniError as error:
        return NadIpam(name, ipam_type, error=error.message)
    except RecursionError:
        return NadIpam(name, ipam_type, error="the configuration is nested too deeply")
    fixed = tuple(
        (want.family, want.within[0])
        for want in wants
        if want.family and sum(part.size for part in want.within) == 1
    )
    return replace(summarize_ipam(network, ipam), fixed=fixed)


def summarize_ipam(network: Network, ipam: Ipam) -> NadIpam:
    """Returns the `NadIpam` of a parsed configuration, which can come from a NAD or from a CNI call."""
    ipam_type = network.document.table("ipam").get("type")
    addresses = tuple((span.family, part) for span in ipam.spans for part in span.free)
    next_hops = (parse_address(route.gw) for route in ipam.routes if route.gw)
    gateways = tuple(filter(None, (ipam.gateway, *next_hops)))
    return NadIpam(
        network.name,
        str(ipam_type),
        ipam.network,
        ipam.network_name,
        ipam.pools,
        addresses,
        gateways=gateways,
    )
