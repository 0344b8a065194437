"""
Builds the two nftables tables that announce `layer2` addresses. This module performs no I/O.

- The `netdev` table turns each ARP request or neighbour solicitation for an address into its response.
- The `inet` table passes pings to the host, and drops the packets that kube-proxy has not taken.

The addresses are set elements, so their number affects neither the rules nor the cost of a packet. Every rule
also requires the *lease*, a set element that expires, so tables that nobody maintains do nothing.
Rules repeat their protocol's match, because `nft list ruleset` needs it to print the names of the fields.
"""

from __future__ import annotations

import os
import socket
from collections.abc import Iterator
from functools import lru_cache
from typing import NamedTuple

from weaveipam.routing.kernel import nft_expressions as nft
from weaveipam.routing.kernel import packets
from weaveipam.routing.kernel.icmp import ECHO_FORMATS
from weaveipam.routing.kernel.nft_expressions import (
    Expressions,
    assign,
    assign_summed,
    differs,
    equals,
    is_in,
)
from weaveipam.routing.kernel.own_table import HAS_LEASE, Definition, NftChain
from weaveipam.routing.kernel.rules import (
    DESTINATION,
    ETHER_PROTOCOL,
    IN_INDEX,
    IP_PROTOCOL,
    SOURCE,
    Field,
)
from weaveipam.routing.model import Address

TABLE = "weaveipam"

_DNAT_PRIORITY = -100
_VLAN_TYPES = b"\x81\x00", b"\x88\xa8"
_ACCEPT = nft.verdict("accept")

_RECEIVER, _SENDER = Field("link", 6), Field("link", 6, 6)
_ETHER_TYPE, _VLAN_ID = Field("link", 2, 12), Field("link", 2, 14).masked(b"\x0f\xff")
_ARP_OPERATION = Field("network", 2, 6)
_ARP_SENDER_MAC, _ARP_SENDER = Field("network", 6, 8), Field("network", 4, 14)
_ARP_TARGET_MAC, _ARP_TARGET = Field("network", 6, 18), Field("network", 4, 24)
_LENGTH, _HOP_LIMIT = Field("network", 2, 4), Field("network", 1, 7)
_ICMP_TYPE, _TYPE_AND_CODE = Field("transport", 1), Field("transport", 2)
_FLAGS, _TARGET = Field("transport", 4, 4), Field("transport", 16, 8)
_OPTION, _OPTION_SIZE = Field("transport", 8, 24), Field("transport", 1, 25)


class Listener(NamedTuple):
    """A device that responds for the addresses of one IP version."""

    device: int
    version: int
    name: str
    hardware: str


class Layout(NamedTuple):
    """Everything that the rules depend on."""

    listeners: frozenset[Listener]
    uplinks: frozenset[str]
    """The devices through which a packet for an address would return to the network."""
    hosts: tuple[Address, ...]
    """The addresses of this host that respond to pings, at most one of each IP version."""
    macvlans: frozenset[str] = frozenset()
    """The listeners that get a copy of the broadcasts of another listener, which is their parent."""


def set_name(version: int, device: int = 0) -> str:
    """Returns the name of a listener's set in the `netdev` table or, without a device, of an `inet` set."""
    return f"held{version}-dev{device}" if device else f"held{version}"


def device_of(name: str) -> int:
    """Returns the index of the device that responds for the addresses in a set, or 0 if there is none."""
    number = name.partition("-dev")[2]
    return int(number) if number.isdecimal() else 0


@lru_cache(maxsize=1)
def responses(layout: Layout) -> Definition:
    """Returns the `netdev` table."""
    chains = [chain for listener in sorted(layout.listeners) for chain in _listener_chains(listener)]
    return Definition(chains, {set_name(it.version, it.device): it.version for it in layout.listeners})


def _listener_chains(listener: Listener) -> Iterator[NftChain]:
    name = set_name(listener.version, listener.device)
    hardware = bytes.fromhex(listener.hardware.replace(":", ""))
    is_request, response = {4: _arp_rules, 6: _ndp_rules}[listener.version](name, hardware)
    rules = [
        equals(Field("pkttype", 1), bytes([socket.PACKET_OTHERHOST])) + _ACCEPT,
        # A device also sees the frames of its VLANs. The ID 0 only carries a priority.
        *(equals(_ETHER_TYPE, kind) + differs(_VLAN_ID, bytes(2)) + _ACCEPT for kind in _VLAN_TYPES),
        *response,
        # A saved ruleset that named the device here would not load before the device exists.
        assign(_SENDER, hardware) + nft.send_on(IN_INDEX),
    ]
    yield NftChain(f"respond-{name}", rules)
    jump = is_request + HAS_LEASE + nft.verdict("jump", chain=f"respond-{name}")
    yield NftChain(name, [jump], "ingress", device=listener.name)


def _arp_rules(addresses: str, hardware: bytes) -> tuple[Expressions, list[Expressions]]:
    """Returns the match for an ARP request, and the rules that turn the request into a reply (RFC 826)."""
    is_arp = equals(ETHER_PROTOCOL, packets.ARP.to_bytes(2))
    is_request = is_arp + equals(_ARP_OPERATION, packets.REQUEST.to_bytes(2)) + is_in(_ARP_TARGET, addresses)
    return is_request, [
        # Another host's gratuitous ARP needs no reply, and `conflict_watch` must receive it.
        is_arp + is_in(_ARP_SENDER, addresses) + _ACCEPT,
        is_arp
        + assign(_RECEIVER, _SENDER)
        + assign(_ARP_OPERATION, packets.REPLY.to_bytes(2))
        + assign(_ARP_TARGET_MAC, _ARP_SENDER_MAC)
        + assign(_ARP_SENDER_MAC, hardware)
        + nft.swap(_ARP_SENDER, _ARP_TARGET),
    ]


def _ndp_rules(addresses: str, hardware: bytes) -> tuple[Expressions, list[Expressions]]:
    """Returns the match for a solicitation, and the rules that turn it into an advertisement (RFC 4861)."""
    is_ipv6 = equals(ETHER_PROTOCOL, packets.IPV6.to_bytes(2))
    is_solicitation = (
        is_ipv6
        + equals(IP_PROTOCOL, bytes([socket.IPPROTO_ICMPV6]))
        + equals(_ICMP_TYPE, bytes([packets.SOLICITATION]))
    )
    is_request = is_solicitation + is_in(_TARGET, addresses) + equals(_HOP_LIMIT, bytes([packets.HOPS]))
    return is_request, [
        is_ipv6
        + assign(_RECEIVER, _SENDER)
        + assign_summed(DESTINATION[6], SOURCE[6])
        + assign_summed(_FLAGS, (packets.SOLICITED | packets.OVERRIDE).to_bytes(4)),
        # Duplicate address detection has no source address, so its response goes to all nodes.
        is_ipv6
        + equals(SOURCE[6], bytes(16))
        + assign(_RECEIVER, packets.multicast_hardware(packets.ALL_NODES))
        + assign_summed(DESTINATION[6], packets.ALL_NODES)
        + assign_summed(_FLAGS, packets.OVERRIDE.to_bytes(4)),
        # A rule cannot lengthen a packet, so our MAC address replaces the first option. A solicitation has no
        # option only if its sender does not need the MAC address.
        is_ipv6
        + differs(_LENGTH, _OPTION.offset.to_bytes(2))
        + equals(_OPTION_SIZE, b"\1")
        + assign_summed(_OPTION, packets.TARGET_OPTION + hardware),
        is_solicitation
        + assign_summed(SOURCE[6], _TARGET)
        + assign_summed(_TYPE_AND_CODE, bytes([packets.ADVERTISEMENT, 0])),
    ]


@lru_cache(maxsize=1)
def filters(layout: Layout) -> Definition:
    """Returns the `inet` table."""
    is_held = {
        it: nft.has_version(it) + is_in(DESTINATION[it], set_name(it)) + HAS_LEASE for it in DESTINATION
    }
    pings = [
        is_held[host.version]
        + equals(IP_PROTOCOL, bytes([ECHO_FORMATS[host.version].protocol]))
        + equals(_ICMP_TYPE, bytes([ECHO_FORMATS[host.version].request_type]))
        + nft.dnat(host)
        for host in layout.hosts
    ]
    # IPVS and transparent proxies take a packet later, without DNAT, so the route decides. At the forward
    # hook, the kernel would already have sent an ICMP redirect.
    names = (os.fsencode(name).ljust(16, b"\0") for name in sorted(layout.uplinks))
    jumps = [match + nft.verdict("jump", chain="unserved") for match in is_held.values()]
    chains = [
        NftChain("ping", pings, "prerouting", _DNAT_PRIORITY, "nat"),
        NftChain("own-ping", pings, "output", _DNAT_PRIORITY, "nat"),
        NftChain("unserved", [equals(nft.ROUTED_DEVICE, name) + nft.verdict("drop") for name in names]),
        NftChain("after-dnat", jumps, "prerouting", _DNAT_PRIORITY + 10),
    ]
    return Definition(chains, {set_name(version): version for version in is_held})
