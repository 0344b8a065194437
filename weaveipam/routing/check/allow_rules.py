"""The commands that let packets pass a firewall, for the program that makes its rules. Without I/O."""

from __future__ import annotations

from collections.abc import Collection
from ipaddress import ip_network
from typing import NamedTuple

from weaveipam.routing.check.verdicts import Packet
from weaveipam.routing.model import Address, Prefix

NODES = "NETWORK_OF_THE_NODES"
"""In a command, the operator must replace this word."""
_FAMILIES = {4: "ip", 6: "ip6"}
_SEGMENT_LENGTHS = {4: 24, 6: 64}
_PRIVATE_LENGTH_MIN = 8


class Drop(NamedTuple):
    """The place at which a firewall drops a packet."""

    table: str
    """A table of nftables with its family, or the name of a program of iptables."""
    chain: str
    manager: str = ""
    """`firewalld` or `ufw`, if one of them makes the rules."""
    by_policy: bool = False
    """Whether the packet reaches the end of a chain of iptables."""

    @property
    def is_iptables(self) -> bool:
        """Whether `table` is a program."""
        return " " not in self.table

    @property
    def place(self) -> str:
        """The firewall, as the subject of a sentence."""
        table = self.table if self.is_iptables else f"nftables table {self.table}"
        return f"{self.manager or 'a firewall'} ({table}, chain {self.chain})"


def for_pods(drop: Drop, prefix: Prefix, senders: str) -> str:
    """Lets packets from and to a range pass. firewalld only knows their `senders`."""
    if drop.manager == "firewalld":
        return _firewalld(f"--zone=trusted --add-source={senders}")
    if drop.manager == "ufw":
        return f"ufw route allow from {prefix}; ufw route allow to {prefix}"
    if drop.is_iptables:  # our own chain exists only in one variant
        return _iptables(drop, "forward", f"-s {prefix}", f"-d {prefix}")
    return _nft(drop, *(f"{_FAMILIES[prefix.version]} {side} {prefix}" for side in ("saddr", "daddr")))


def for_tunnel(drop: Drop, packet: Packet) -> str:
    """Opens the UDP port of a packet."""
    if drop.manager == "firewalld" and packet.hook == "input":
        return _firewalld(f"--add-port={packet.port}/udp")
    if drop.manager == "ufw":
        return f"ufw allow {'in' if packet.hook == 'input' else 'out'} {packet.port}/udp"
    if drop.is_iptables:
        return _iptables(drop, packet.hook, f"-p udp --dport {packet.port}")
    return _nft(drop, f"udp dport {packet.port}")


def for_gossip(drop: Drop, packet: Packet, nodes: Collection[Address]) -> str:
    """
    Opens the port of a packet for UDP and TCP.

    It does so only for the network of `nodes`: without a key, any host that reaches it can change owners.
    """
    port, version, is_input = packet.port, packet.source.version, packet.hook == "input"
    network = _private_network([node for node in nodes if node.version == version])
    if drop.manager == "firewalld" and is_input:
        rule = f"rule family=ipv{version} source address={network} port port={port}"
        return _firewalld(*(f"--add-rich-rule='{rule} protocol={name} accept'" for name in ("udp", "tcp")))
    if drop.manager == "ufw":
        way = f"in from {network} to any" if is_input else f"out to {network}"
        return f"ufw prepend allow {way} port {port}"
    # The rule for TCP also matches answers, for which the firewall may have no rule.
    if drop.is_iptables:
        ports = f"-p udp --dport {port}", f"-p tcp -m conntrack --ctorigdstport {port}"
        far = f"{'-s' if is_input else '-d'} {network}"
        return _iptables(drop, packet.hook, *(f"{far} {match}" for match in ports))
    far = f"{_FAMILIES[version]} {'saddr' if is_input else 'daddr'} {network}"
    return _nft(drop, f"{far} udp dport {port}", f"{far} meta l4proto tcp ct original proto-dst {port}")


def _private_network(nodes: Collection[Address]) -> str:
    """The smallest network with the segments of these nodes; `NODES` if it has public addresses."""
    first, last = min(nodes, key=int), max(nodes, key=int)
    length = min(first.max_prefixlen - (int(first) ^ int(last)).bit_length(), _SEGMENT_LENGTHS[first.version])
    network = ip_network((first, length), strict=False)
    return str(network) if network.is_private and length >= _PRIVATE_LENGTH_MIN else NODES


def _iptables(drop: Drop, hook: str, *matches: str) -> str:
    """Appends the rules if that is enough, so that network policies still come first."""
    where = f"{'-A' if drop.by_policy else '-I'} {hook.upper()}"
    return "; ".join(f"{drop.table} {where} {match} -j ACCEPT" for match in matches)


def _nft(drop: Drop, *matches: str) -> str:
    return "; ".join(f"nft insert rule {drop.table} {drop.chain} {match} accept" for match in matches)


def _firewalld(*changes: str) -> str:
    return f"firewall-cmd --permanent {' '.join(changes)} && firewall-cmd --reload"
