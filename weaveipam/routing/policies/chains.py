"""
Builds the chains that enforce NetworkPolicies. This module performs no I/O.

Each direction has its own base chains, so that `accept` ends only that direction, and a drop in either wins.
They see a packet after kube-proxy has translated its destination, and before its source is masqueraded. The
packets of established connections pass at the first rule, so their cost does not depend on the policies.

IPVS takes a Service's packets at the input hook and resends them through the output hook. So the input chain
comes after IPVS, and the output chains filter every packet that the node itself has not sent.
"""

from __future__ import annotations

import itertools
import socket
from collections.abc import Iterator, Mapping, Sequence
from ipaddress import ip_address
from typing import TYPE_CHECKING

from weaveipam.routing.kernel.nft_expressions import (
    COUNTER,
    REVERSE_DEVICE,
    SOURCE_TYPE,
    Expressions,
    counter,
    differs,
    equals,
    has_version,
    is_between,
    is_in,
    is_pair_in,
    jump_by,
    verdict,
)
from weaveipam.routing.kernel.own_table import NftChain
from weaveipam.routing.kernel.routes import RTN_LOCAL
from weaveipam.routing.kernel.rules import (
    CT_ESTABLISHED,
    CT_RELATED,
    CT_STATE,
    DESTINATION,
    DESTINATION_PORT,
    IN_NAME,
    IP_PROTOCOL,
    OUT_NAME,
    SOURCE,
    Field,
    word,
)
from weaveipam.routing.model import POD_DEVICES

if TYPE_CHECKING:  # not imported at run time, so that the process starts faster
    from weaveipam.client.responses import PolicyChain, PolicyPorts, PolicyRule

VERSIONS = (4, 6)
DIRECTIONS = ("ingress", "egress")
"""Each direction has a map from the addresses of isolated pods to their chains."""
SOURCES_CHAIN = "forged-sources"

_OWN: Mapping[str, Mapping[int, Field]] = {"ingress": DESTINATION, "egress": SOURCE}
_PEER: Mapping[str, Mapping[int, Field]] = {"ingress": SOURCE, "egress": DESTINATION}
_PROTOCOLS = {"TCP": socket.IPPROTO_TCP, "UDP": socket.IPPROTO_UDP, "SCTP": socket.IPPROTO_SCTP}
_ALL_PORTS = (0, 65535)
_BEFORE_CONNTRACK, _AFTER_IPVS = -300, 110
_ICMP_TYPE, _NEIGHBOUR_DISCOVERY = Field("transport", 1), (bytes([133]), bytes([136]))
_LINK_LOCAL = SOURCE[6].masked(b"\xff\xc0" + bytes(14)), b"\xfe\x80" + bytes(14)
_ACCEPT, _DROP = verdict("accept"), COUNTER + verdict("drop")


def set_name(name: str, version: int) -> str:
    """Returns the kernel's name for the part of a set or map that has one IP version."""
    return f"{name}-v{version}"


def base_chains() -> list[NftChain]:
    """Returns the chains that the kernel calls."""
    from_pod = equals(IN_NAME, POD_DEVICES.encode())
    established = differs(CT_STATE.masked(word(CT_ESTABLISHED | CT_RELATED)), word(0)) + _ACCEPT
    ingress, egress = (
        [has_version(it) + jump_by(_OWN[direction][it], set_name(direction, it)) for it in VERSIONS]
        for direction in DIRECTIONS
    )
    neighbour_discovery = _has_protocol(socket.IPPROTO_ICMPV6) + is_between(_ICMP_TYPE, *_NEIGHBOUR_DISCOVERY)
    # These sources pass the check of the reverse path, but do not show which pod has sent the packet.
    anonymous = [has_version(it) + equals(SOURCE[it], bytes(SOURCE[it].size)) for it in VERSIONS]
    anonymous.append(has_version(6) + equals(*_LINK_LOCAL))
    to_node = [
        differs(IN_NAME, POD_DEVICES.encode()) + _ACCEPT,
        established,
        has_version(6) + neighbour_discovery + _ACCEPT,
        *(source + _DROP for source in anonymous),
        *egress,
    ]
    from_node = [
        differs(OUT_NAME, POD_DEVICES.encode()) + _ACCEPT,
        established,
        equals(SOURCE_TYPE, word(RTN_LOCAL)) + _ACCEPT,
        *ingress,
    ]
    # A forged packet is dropped before conntrack, where it could disturb the connection of another pod.
    forged = from_pod + equals(REVERSE_DEVICE, word(0)) + _DROP
    return [
        NftChain(SOURCES_CHAIN, [forged], "prerouting", _BEFORE_CONNTRACK),
        NftChain("forward-egress", [established, *egress], "forward"),
        NftChain("forward-ingress", [established, *ingress], "forward", 1),
        NftChain("input-egress", to_node, "input", _AFTER_IPVS),
        NftChain("output-egress", [established, *egress], "output"),
        NftChain("output-ingress", from_node, "output", 1),
    ]


def rules_of(chain: PolicyChain, dropped: int = 0) -> Iterator[Expressions]:
    """Yields the rules of a policy's or a pod's chain. A pod's counter starts at `dropped`."""
    peer = _PEER[chain["direction"]]
    for rule in chain["rules"]:
        yield from (match + _ACCEPT for match in _matches_of(rule, peer))
    if chain["addresses"]:
        # A pod that reaches itself through a Service or a host port is its own peer.
        for address in map(ip_address, chain["addresses"]):
            yield has_version(address.version) + equals(peer[address.version], address.packed) + _ACCEPT
        yield from (verdict("jump", chain=name) for name in chain["policies"])
        yield counter(dropped) + verdict("drop")


def _matches_of(rule: PolicyRule, peer: Mapping[int, Field]) -> Iterator[Expressions]:
    all_ports: Sequence[PolicyPorts | None] = [*rule["ports"]] or [None]
    for name, ports in itertools.product(rule["peers"] or [""], all_ports):
        if not (name or (ports and ports["named"])):
            yield _match_ports(ports)
            continue
        for version in VERSIONS:
            match = has_version(version) + _match_ports(ports)
            if name:
                match += is_in(peer[version], set_name(name, version))
            if ports and ports["named"]:
                match += is_pair_in(DESTINATION[version], DESTINATION_PORT, set_name(ports["named"], version))
            yield match


def _match_ports(ports: PolicyPorts | None) -> Expressions:
    if ports is None:
        return []
    protocol, first, last = _has_protocol(_PROTOCOLS[ports["protocol"]]), ports["first"], ports["last"]
    if ports["named"] or (first, last) == _ALL_PORTS:
        return protocol
    return protocol + is_between(DESTINATION_PORT, first.to_bytes(2), last.to_bytes(2))


def _has_protocol(number: int) -> Expressions:
    return equals(IP_PROTOCOL, bytes([number]))
