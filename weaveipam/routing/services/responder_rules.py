"""
Builds the two nftables tables that announce `layer2` addresses. This module performs no I/O.

- The `netdev` table turns each ARP request or neighbour solicitation for an address into its response.
- The `inet` table passes pings to the host, and drops the packets that kube-proxy has not taken.

The addresses are set elements, so their number affects neither the rules nor the cost of a packet. Every rule
also requires the *lease*, a set element that expires, so tables that nobody maintains do nothing.
Rules repeat their protocol's match, because `nft list ruleset` needs it to print the names of the fields.
"""

from __future__ import annotations

import socket
from collections.abc import Iterable, Iterator, Mapping, Sequence
from ipaddress import IPv4Address
from typing import NamedTuple

from weaveipam.routing.kernel import nft_expressions as nft
from weaveipam.routing.kernel import packets
from weaveipam.routing.kernel.icmp import ECHO_FORMATS
from weaveipam.routing.kernel.netlink import FAMILIES
from weaveipam.routing.kernel.nft_expressions import Field, Rule, assign, differs, equals, is_in
from weaveipam.routing.kernel.nft_netlink import (
    DELETE_ELEMENT,
    DELETE_TABLE,
    INET,
    NETDEV,
    NEW_CHAIN,
    NEW_ELEMENT,
    NEW_RULE,
    NEW_SET,
    NEW_TABLE,
    Attributes,
    Change,
)
from weaveipam.routing.model import Address

TABLE, LEASE = "weaveipam", "lease"
TABLE_FAMILIES = NETDEV, INET

_INGRESS, _PREROUTING, _OUTPUT = 0, 0, 3
_DNAT_PRIORITY = -100
_ADDRESS_TYPES: Mapping[int, Attributes] = {4: {4: 7, 5: 4}, 6: {4: 8, 5: 16}}
"""The key type and key size of a set of addresses, by IP version."""
_LEASE_TYPE: Attributes = {3: 0x10, 4: 19, 5: 4}
"""The flags, key type and key size of a set of packet marks with timeouts."""
_HAS_LEASE = is_in(nft.masked(nft.MARK, bytes(4)), LEASE)
_ELEMENTS_MAX = 1000
"""The most elements in one message, because the length of an attribute has 16 bits."""
_VLAN_TYPES = b"\x81\x00", b"\x88\xa8"

_RECEIVER, _SENDER = Field(nft.LINK, 0, 6), Field(nft.LINK, 6, 6)
_ETHER_TYPE, _VLAN_TAG = Field(nft.LINK, 12, 2), Field(nft.LINK, 14, 2)
_ARP_OPERATION = Field(nft.NETWORK, 6, 2)
_ARP_SENDER_MAC, _ARP_SENDER = Field(nft.NETWORK, 8, 6), Field(nft.NETWORK, 14, 4)
_ARP_TARGET_MAC, _ARP_TARGET = Field(nft.NETWORK, 18, 6), Field(nft.NETWORK, 24, 4)
_LENGTH, _HOP_LIMIT = Field(nft.NETWORK, 4, 2), Field(nft.NETWORK, 7, 1)
_SOURCE = Field(nft.NETWORK, 8, 16, is_summed=True)
_DESTINATIONS = {4: Field(nft.NETWORK, 16, 4), 6: Field(nft.NETWORK, 24, 16, is_summed=True)}
_ICMP_TYPE, _TYPE_AND_CODE = Field(nft.TRANSPORT, 0, 1), Field(nft.TRANSPORT, 0, 2, is_summed=True)
_FLAGS, _TARGET = Field(nft.TRANSPORT, 4, 4, is_summed=True), Field(nft.TRANSPORT, 8, 16)
_OPTION, _OPTION_SIZE = Field(nft.TRANSPORT, 24, 8, is_summed=True), Field(nft.TRANSPORT, 25, 1)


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


class Element(NamedTuple):
    """An address in a set."""

    family: int
    set_name: str
    key: bytes


def elements_of(address: Address, devices: Iterable[int]) -> set[Element]:
    """Returns the elements that make these devices respond for an address."""
    names = [_set_name(address.version, device) for device in devices]
    elements = {Element(NETDEV, name, address.packed) for name in names}
    return elements | {Element(INET, _set_name(address.version), address.packed)} if names else elements


def device_of(element: Element) -> int:
    """Returns the index of the device that responds because of an element, or 0 if there is none."""
    number = element.set_name.partition("-dev")[2]
    return int(number) if number.isdecimal() else 0


def change_elements(kind: int, elements: Iterable[Element]) -> Iterator[Change]:
    """Yields the changes that add elements, if `kind` is `NEW_ELEMENT`, or delete them."""
    by_set: dict[tuple[int, str], list[Attributes]] = {}
    for family, name, key in elements:
        by_set.setdefault((family, name), []).append({1: {1: key}})
    for (family, name), keys in by_set.items():
        for start in range(0, len(keys), _ELEMENTS_MAX):
            yield Change(kind, family, {1: TABLE, 2: name, 3: keys[start : start + _ELEMENTS_MAX]})


def renew_lease(lifetime_s: float) -> Iterator[Change]:
    """Yields the changes that replace the lease. Before Linux 6.12, a timeout cannot be updated."""
    element: Attributes = {1: {1: bytes(4)}, 4: max(1, round(lifetime_s * 1000)).to_bytes(8)}
    for family in TABLE_FAMILIES:
        yield Change(DELETE_ELEMENT, family, {1: TABLE, 2: LEASE})
        yield Change(NEW_ELEMENT, family, {1: TABLE, 2: LEASE, 3: [element]})


def delete_tables() -> Iterator[Change]:
    """Yields the changes that delete the tables, whether or not they exist."""
    for family in TABLE_FAMILIES:
        yield Change(NEW_TABLE, family, {1: TABLE})
        yield Change(DELETE_TABLE, family, {1: TABLE})


def create_tables(layout: Layout) -> Iterator[Change]:
    """Yields the changes that create the tables, with empty sets."""
    for family in TABLE_FAMILIES:
        yield Change(NEW_TABLE, family, {1: TABLE})
        yield _create_set(family, LEASE, _LEASE_TYPE)
    for listener in sorted(layout.listeners):
        yield from _create_listener(listener)
    yield from _create_filter(layout)


def _create_listener(listener: Listener) -> Iterator[Change]:
    name = _set_name(listener.version, listener.device)
    hardware = bytes.fromhex(listener.hardware.replace(":", ""))
    build = _arp_rules if listener.version == IPv4Address(0).version else _ndp_rules
    is_request, response = build(name, hardware)
    rules = [
        equals(nft.PACKET_TYPE, bytes([socket.PACKET_OTHERHOST])) + nft.ACCEPT,
        # A device also sees the frames of its VLANs. The ID 0 only carries a priority.
        *(
            equals(_ETHER_TYPE, kind) + differs(nft.masked(_VLAN_TAG, b"\x0f\xff"), bytes(2)) + nft.ACCEPT
            for kind in _VLAN_TYPES
        ),
        *response,
        assign(_SENDER, hardware) + nft.send_on(listener.device),
    ]
    yield _create_set(NETDEV, name, _ADDRESS_TYPES[listener.version])
    yield from _create_chain(NETDEV, f"respond-{name}", rules)
    hook: Attributes = {1: _INGRESS, 2: 0, 3: listener.name}
    yield from _create_chain(NETDEV, name, [is_request + _HAS_LEASE + nft.jump(f"respond-{name}")], hook)


def _arp_rules(set_name: str, hardware: bytes) -> tuple[Rule, list[Rule]]:
    """Returns the match for an ARP request, and the rules that turn the request into a reply (RFC 826)."""
    is_arp = equals(nft.ETHER_PROTOCOL, packets.ARP.to_bytes(2))
    is_request = is_arp + equals(_ARP_OPERATION, packets.REQUEST.to_bytes(2)) + is_in(_ARP_TARGET, set_name)
    return is_request, [
        # Another host's gratuitous ARP needs no reply, and `conflict_watch` must receive it.
        is_arp + is_in(_ARP_SENDER, set_name) + nft.ACCEPT,
        is_arp
        + assign(_RECEIVER, _SENDER)
        + assign(_ARP_OPERATION, packets.REPLY.to_bytes(2))
        + assign(_ARP_TARGET_MAC, _ARP_SENDER_MAC)
        + assign(_ARP_SENDER_MAC, hardware)
        + nft.swap(_ARP_SENDER, _ARP_TARGET),
    ]


def _ndp_rules(set_name: str, hardware: bytes) -> tuple[Rule, list[Rule]]:
    """Returns the match for a solicitation, and the rules that turn it into an advertisement (RFC 4861)."""
    is_ipv6 = equals(nft.ETHER_PROTOCOL, packets.IPV6.to_bytes(2))
    is_solicitation = (
        is_ipv6
        + equals(nft.IP_PROTOCOL, bytes([socket.IPPROTO_ICMPV6]))
        + equals(_ICMP_TYPE, bytes([packets.SOLICITATION]))
    )
    is_request = is_solicitation + is_in(_TARGET, set_name) + equals(_HOP_LIMIT, bytes([packets.HOPS]))
    return is_request, [
        is_ipv6
        + assign(_RECEIVER, _SENDER)
        + assign(_DESTINATIONS[6], _SOURCE)
        + assign(_FLAGS, (packets.SOLICITED | packets.OVERRIDE).to_bytes(4)),
        # Duplicate address detection has no source address, so its response goes to all nodes.
        is_ipv6
        + equals(_SOURCE, bytes(16))
        + assign(_RECEIVER, packets.multicast_hardware(packets.ALL_NODES))
        + assign(_DESTINATIONS[6], packets.ALL_NODES)
        + assign(_FLAGS, packets.OVERRIDE.to_bytes(4)),
        # A rule cannot lengthen a packet, so our MAC address replaces the first option. A solicitation has no
        # option only if its sender does not need the MAC address.
        is_ipv6
        + differs(_LENGTH, _OPTION.offset.to_bytes(2))
        + equals(_OPTION_SIZE, b"\1")
        + assign(_OPTION, packets.TARGET_OPTION + hardware),
        is_solicitation
        + assign(_SOURCE, _TARGET)
        + assign(_TYPE_AND_CODE, bytes([packets.ADVERTISEMENT, 0])),
    ]


def _create_filter(layout: Layout) -> Iterator[Change]:
    is_held = {}
    for version, family in FAMILIES.items():
        yield _create_set(INET, _set_name(version), _ADDRESS_TYPES[version])
        has_address = is_in(_DESTINATIONS[version], _set_name(version))
        is_held[version] = equals(nft.IP_FAMILY, bytes([family])) + has_address + _HAS_LEASE
    pings = [
        is_held[host.version]
        + equals(nft.IP_PROTOCOL, bytes([ECHO_FORMATS[host.version].protocol]))
        + equals(_ICMP_TYPE, bytes([ECHO_FORMATS[host.version].request_type]))
        + nft.dnat(host)
        for host in layout.hosts
    ]
    for name, hook in (("ping", _PREROUTING), ("own-ping", _OUTPUT)):
        yield from _create_chain(INET, name, pings, {1: hook, 2: _DNAT_PRIORITY}, "nat")
    # IPVS and transparent proxies take a packet later, without DNAT, so the route decides. At the forward
    # hook, the kernel would already have sent an ICMP redirect.
    names = (name.encode().ljust(16, b"\0") for name in sorted(layout.uplinks))
    yield from _create_chain(INET, "unserved", [equals(nft.ROUTED_DEVICE, name) + nft.DROP for name in names])
    jumps = [match + nft.jump("unserved") for match in is_held.values()]
    yield from _create_chain(INET, "after-dnat", jumps, {1: _PREROUTING, 2: _DNAT_PRIORITY + 10})


def _set_name(version: int, device: int = 0) -> str:
    return f"held{version}-dev{device}" if device else f"held{version}"


def _create_set(family: int, name: str, kind: Attributes) -> Change:
    # The kernel requires an ID in attribute 10, although the rules refer to the name.
    return Change(NEW_SET, family, {1: TABLE, 2: name, **kind, 10: 0})


def _create_chain(
    family: int, name: str, rules: Sequence[Rule], hook: Attributes | None = None, kind: str = "filter"
) -> Iterator[Change]:
    """Yields the changes that create a chain. `hook` has the hook's number, priority and device."""
    base: Attributes = {4: hook, 7: kind} if hook else {}
    yield Change(NEW_CHAIN, family, {1: TABLE, 3: name, **base})
    for rule in rules:
        yield Change(NEW_RULE, family, {1: TABLE, 2: name, 4: rule})
