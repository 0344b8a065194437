"""
The nftables table that accepts the tunnel's packets only from admitted addresses.

A member's packet costs one lookup in a hash set, whatever the size of the cluster. The kernel also records
two kinds of packets for `weaveipam.routing.check.tunnel_admission`, which decides whom to admit:

- A *claim* is a packet from an address that is not admitted. Its inner MAC address names a member, but anyone
  can forge that.
- A *proof* is a member's ICMP response to a probe. It quotes the probe's nonce, so it shows from which
  address that member's packets really come.

Probes are accepted from any address, because two members could otherwise never prove their addresses to each
other. A probe has a TTL of 1, so it reaches no pod.

The filter has no lease, so the tunnel stays closed while no process runs. It shares its table with the
exemption of `tunnel_tracking`.
"""

from __future__ import annotations

import math
import socket
from collections.abc import Collection, Sequence
from ipaddress import ip_address
from typing import NamedTuple

from weaveipam.routing.kernel.nft_expressions import (
    COUNTER,
    Expressions,
    equals,
    has_version,
    is_in,
    record,
    set_mark,
    verdict,
)
from weaveipam.routing.kernel.nft_schema import INET
from weaveipam.routing.kernel.own_table import Definition, NftChain, OwnTable
from weaveipam.routing.kernel.rules import DESTINATION_PORT, IP_PROTOCOL, MARK, SOURCE, Field
from weaveipam.routing.model import TRACEROUTE_PORT, Address
from weaveipam.routing.pods.tunnel import TunnelPlan
from weaveipam.routing.pods.tunnel_peers import mac_of

TABLE = "weaveipam-tunnel"
LEASE_S = 300.0
"""Seconds for which the chains of the exemption keep their effect without this process."""
NONCE_BYTES = 16

_ADMITTED, _CLAIMS, _PROOFS = "admitted", "claims", "proofs"
_SOURCES_CHAIN, _STRANGERS_CHAIN = "sources", "strangers"
_LAST_PRIORITY = 1000
"""Later than the host's firewall, which may depend on the packet mark that the filter overwrites."""
_CHECK_S = 10.0
"""
Seconds between two comparisons of the whole table. A deleted table is noticed sooner, by `read_sightings`.
"""

# Offsets from the outer UDP header, which is followed by the VXLAN header and the inner Ethernet frame.
_VNI = Field("transport", 3, 12)
_SENDER_TAG = Field("transport", 4, 24)
"""The last four bytes of the inner source MAC address."""
_ETHER_TYPE, _INNER_IP = 28, 30
_IP_HEADER_BYTES = {4: 20, 6: 40}
_UDP_HEADER_BYTES = _ICMP_HEADER_BYTES = 8


class Sighting(NamedTuple):
    """A recent packet: the `tag_of` the member that it names, and its outer source address."""

    tag: bytes
    source: Address


class FilterPlan(NamedTuple):
    """The desired rules of the table."""

    tunnel: TunnelPlan
    nonce: bytes
    exemption: Sequence[NftChain] = ()


def tag_of(node: Address) -> bytes:
    """Returns the value that identifies the member with this advertised address in a `Sighting`."""
    return mac_of(node)[-_SENDER_TAG.size :]


class TunnelFilter:
    """The table in this host's kernel."""

    def __init__(self, lease_s: float = LEASE_S) -> None:
        self._table = OwnTable(INET, TABLE)
        self._lease_s = lease_s
        self._plan: FilterPlan | None = None
        """The installed rules, or None if the table is missing or may be wrong."""
        self._admitted: frozenset[Address] = frozenset()
        self._check_at = self._renew_at = -math.inf

    def read_admitted(self) -> frozenset[Address]:
        """Returns the addresses that an earlier process has admitted."""
        try:
            return frozenset(ip_address(key) for name, key in self._table.read()[0] if name == _ADMITTED)
        except OSError:
            return frozenset()

    def read_sightings(self) -> tuple[set[Sighting], set[Sighting]]:
        """Returns the claims and the proofs of the last few seconds."""
        try:
            return self._read_records(_CLAIMS), self._read_records(_PROOFS)
        except OSError:
            self._plan = None
            return set(), set()

    def _read_records(self, name: str) -> set[Sighting]:
        size = _SENDER_TAG.size
        return {Sighting(key[:size], ip_address(key[size:])) for key in self._table.read_records(name)}

    def apply(self, plan: FilterPlan, admitted: frozenset[Address], now: float) -> None:
        """Installs, updates or repairs the table. Raises OSError if the kernel rejects that."""
        installed, self._plan = self._plan, None
        if plan == installed and now >= self._check_at:
            self._check_at = now + _CHECK_S
            installed = plan if self._table.has(_definition(plan)) else None
        if plan != installed:
            self._table.install(_definition(plan), self._lease_s, _elements(admitted))
            self._renew_at = now + self._lease_s / 2
        elif admitted is not self._admitted:
            self._table.update(_elements(admitted - self._admitted), _elements(self._admitted - admitted))
        if now >= self._renew_at:
            self._table.update(lease_s=self._lease_s)
            self._renew_at = now + self._lease_s / 2
        self._plan, self._admitted = plan, admitted

    def remove(self) -> None:
        """Deletes the table if it exists. Raises OSError if the kernel rejects that."""
        self._plan = None
        self._table.remove()


def _elements(addresses: Collection[Address]) -> list[tuple[str, bytes]]:
    return [(_ADMITTED, address.packed) for address in addresses]


def is_tunnel_packet(tunnel: TunnelPlan) -> Expressions:
    """Matches the tunnel's outer packets. The VNI matters, because other traffic can use the same port."""
    return (
        equals(IP_PROTOCOL, bytes([socket.IPPROTO_UDP]))
        + equals(DESTINATION_PORT, tunnel.port.to_bytes(2))
        + equals(_VNI, tunnel.vni.to_bytes(_VNI.size))
        + has_version(tunnel.node.version)
    )


def _definition(plan: FilterPlan) -> Definition:
    # `nft` must be able to load a saved ruleset with this table. So each rule that reads an address repeats
    # the IP version, and the tag reaches a set through the mark.
    version = plan.tunnel.node.version
    source = SOURCE[version]

    def sighted(name: str) -> Expressions:
        return has_version(version) + set_mark(_SENDER_TAG) + record(name, source)

    proofs = [equals(_quoted_nonce(inner), plan.nonce) for inner in _IP_HEADER_BYTES]
    rules = [
        *(proof + sighted(_PROOFS) + verdict("drop") for proof in proofs),
        has_version(version) + is_in(source, _ADMITTED) + verdict("accept"),
        sighted(_CLAIMS),
        set_mark(bytes(MARK.size)),
        *(_is_probe(inner) + verdict("accept") for inner in _IP_HEADER_BYTES),
        verdict("goto", chain=_STRANGERS_CHAIN),
    ]
    # COMPAT(0.13.0, running): that release opens the tunnel after a rollback unless it finds this counter.
    strangers = NftChain(_STRANGERS_CHAIN, [COUNTER + verdict("drop")])
    entry = is_tunnel_packet(plan.tunnel) + verdict("goto", chain=_SOURCES_CHAIN)
    chains = [NftChain(_SOURCES_CHAIN, rules), NftChain("input", [entry], "input", _LAST_PRIORITY)]
    records = dict.fromkeys((_CLAIMS, _PROOFS), version)
    return Definition([strangers, *chains, *plan.exemption], {_ADMITTED: version}, records)


def _quoted_nonce(version: int) -> Field:
    """Returns the start of a probe's payload in an inner ICMP error of an IP version."""
    headers = 2 * _IP_HEADER_BYTES[version] + _ICMP_HEADER_BYTES + _UDP_HEADER_BYTES
    return Field("transport", NONCE_BYTES, _INNER_IP + headers)


def _is_probe(version: int) -> Expressions:
    """Matches an inner UDP packet of an IP version to the traceroute port, with a TTL of 1."""
    if version == 4:  # noqa: PLR2004 - the IP version
        # The header has no options, and the packet is no fragment.
        expected = {_ETHER_TYPE: b"\x08\x00\x45", _INNER_IP + 6: bytes([0x40, 0, 1, socket.IPPROTO_UDP])}
    else:
        expected = {_ETHER_TYPE: b"\x86\xdd", _INNER_IP + 6: bytes([socket.IPPROTO_UDP, 1])}
    expected[_INNER_IP + _IP_HEADER_BYTES[version] + DESTINATION_PORT.offset] = TRACEROUTE_PORT.to_bytes(2)
    return [
        expression
        for offset, value in expected.items()
        for expression in equals(Field("transport", len(value), offset), value)
    ]
