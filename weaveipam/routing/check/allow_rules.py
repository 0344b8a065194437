"""
Builds the shell commands that `weaveipam check` suggests when a firewall drops our packets.

Each command is written for the tool that manages the firewall: firewalld, ufw, iptables or nft. This module
performs no I/O.
"""

from __future__ import annotations

from collections.abc import Collection
from ipaddress import ip_network
from typing import NamedTuple

from weaveipam.routing.check.verdicts import Packet
from weaveipam.routing.model import Address, Prefix

NODES = "NETWORK_OF_THE_NODES"
"""A placeholder in a command, which the operator must replace with the CIDR of the nodes."""
_FAMILIES = {4: "ip", 6: "ip6"}
_SEGMENT_LENGTHS = {4: 24, 6: 64}
"""The assumed prefix length of a node's subnet, by IP version."""
_PRIVATE_LENGTH_MIN = 8


class Drop(NamedTuple):
    """The place where a firewall drops a packet."""

    table: str
    """An nftables table with its family, such as `inet firewalld`, or the name of an iptables binary."""
    chain: str
    manager: str = ""
    """`firewalld` or `ufw` if one of them manages the rules, and otherwise empty."""
    by_policy: bool = False
    """Whether the packet is dropped by the policy of an iptables chain, rather than by a rule."""

    @property
    def is_iptables(self) -> bool:
        """Whether the firewall uses iptables, so that `table` is the name of a binary."""
        return " " not in self.table

    @property
    def place(self) -> str:
        """A description of the firewall, for use as the subject of a sentence."""
        table = self.table if self.is_iptables else f"nftables table {self.table}"
        return f"{self.manager or 'a firewall'} ({table}, chain {self.chain})"


def for_pods(drop: Drop, prefix: Prefix, senders: str) -> str:
    """
    Returns the command that allows forwarding from and to `prefix`.

    firewalld matches only on the source, so its command trusts the network `senders` instead.
    """
    if drop.manager == "firewalld":
        return _firewalld(f"--zone=trusted --add-source={senders}")
    if drop.manager == "ufw":
        return f"ufw route allow from {prefix}; ufw route allow to {prefix}"
    if drop.is_iptables:  # our own FORWARD chain exists in only one iptables variant
        return _iptables(drop, "forward", f"-s {prefix}", f"-d {prefix}")
    return _nft(drop, *(f"{_FAMILIES[prefix.version]} {side} {prefix}" for side in ("saddr", "daddr")))


def for_services(drop: Drop) -> str:
    """Returns the command that allows forwarding the connections that kube-proxy has directed to a pod."""
    if drop.is_iptables:
        return _iptables(drop, "forward", "-m conntrack --ctstate DNAT")
    return _nft(drop, "ct status dnat")


def for_service_port(drop: Drop, packet: Packet) -> str:
    """Returns the command that opens the port of a dropped packet, at its destination address only."""
    address, protocol, port = packet.destination, packet.protocol, packet.port
    if drop.manager == "firewalld":
        rule = f"rule family=ipv{address.version} destination address={address} port port={port}"
        return _firewalld(f"--add-rich-rule='{rule} protocol={protocol} accept'")
    if drop.manager == "ufw":
        return f"ufw allow in to {address} port {port} proto {protocol}"
    if drop.is_iptables:
        return _iptables(drop, packet.hook, f"-d {address} -p {protocol} --dport {port}")
    return _nft(drop, f"{_FAMILIES[address.version]} daddr {address} {protocol} dport {port}")


def for_tunnel(drop: Drop, packet: Packet) -> str:
    """Returns the command that opens the UDP port of a dropped tunnel packet."""
    if drop.manager == "firewalld" and packet.hook == "input":
        return _firewalld(f"--add-port={packet.port}/udp")
    if drop.manager == "ufw":
        return f"ufw allow {'in' if packet.hook == 'input' else 'out'} {packet.port}/udp"
    if drop.is_iptables:
        return _iptables(drop, packet.hook, f"-p udp --dport {packet.port}")
    return _nft(drop, f"udp dport {packet.port}")


def for_gossip(drop: Drop, packet: Packet, nodes: Collection[Address]) -> str:
    """
    Returns the command that opens the port of a dropped gossip packet, for UDP and TCP.

    The port is opened only to the network of `nodes`, because without an encryption key, any host that
    reaches the port can change address ownership.
    """
    port, version, is_input = packet.port, packet.source.version, packet.hook == "input"
    network = _private_network([node for node in nodes if node.version == version])
    if drop.manager == "firewalld" and is_input:
        rule = f"rule family=ipv{version} source address={network} port port={port}"
        return _firewalld(*(f"--add-rich-rule='{rule} protocol={name} accept'" for name in ("udp", "tcp")))
    if drop.manager == "ufw":
        direction = f"in from {network} to any" if is_input else f"out to {network}"
        return f"ufw prepend allow {direction} port {port}"
    # The TCP rule also matches replies, for which the firewall may have no rule of its own.
    if drop.is_iptables:
        ports = f"-p udp --dport {port}", f"-p tcp -m conntrack --ctorigdstport {port}"
        peer_match = f"{'-s' if is_input else '-d'} {network}"
        return _iptables(drop, packet.hook, *(f"{peer_match} {match}" for match in ports))
    peer_match = f"{_FAMILIES[version]} {'saddr' if is_input else 'daddr'} {network}"
    return _nft(
        drop, f"{peer_match} udp dport {port}", f"{peer_match} meta l4proto tcp ct original proto-dst {port}"
    )


def _private_network(nodes: Collection[Address]) -> str:
    """Returns the smallest CIDR that covers the subnets of `nodes`, or `NODES` if it is not private."""
    first, last = min(nodes, key=int), max(nodes, key=int)
    # The common prefix of the lowest and the highest address ends at the first bit in which they differ.
    length = min(first.max_prefixlen - (int(first) ^ int(last)).bit_length(), _SEGMENT_LENGTHS[first.version])
    network = ip_network((first, length), strict=False)
    return str(network) if network.is_private and length >= _PRIVATE_LENGTH_MIN else NODES


def _iptables(drop: Drop, hook: str, *matches: str) -> str:
    """
    Returns iptables commands that accept packets with any of the `matches`.

    If only the chain's policy drops the packets, the rules are appended, so that network policies still come
    first.
    """
    where = f"{'-A' if drop.by_policy else '-I'} {hook.upper()}"
    return "; ".join(f"{drop.table} {where} {match} -j ACCEPT" for match in matches)


def _nft(drop: Drop, *matches: str) -> str:
    return "; ".join(f"nft insert rule {drop.table} {drop.chain} {match} accept" for match in matches)


def _firewalld(*changes: str) -> str:
    return f"firewall-cmd --permanent {' '.join(changes)} && firewall-cmd --reload"
