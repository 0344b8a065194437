"""
Builds the shell commands that `weaveipam check` suggests when a firewall drops our packets.

Each command is written for the tool that manages the firewall: firewalld, ufw, iptables or nft. Every rule is
limited to the peers that need it. Their network is never guessed, because a guess could admit strangers. This
module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from weaveipam.routing.check.verdicts import Packet
from weaveipam.routing.model import POD_DEVICES, Address, Prefix

NODES, PODS, CLIENTS = "NETWORK_OF_THE_NODES", "NETWORK_OF_THE_PODS", "NETWORK_OF_THE_CLIENTS"
"""Placeholders in a command, each of which the operator must replace with a CIDR."""
_FAMILIES = {4: "ip", 6: "ip6"}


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
    def is_tailscale(self) -> bool:
        """Whether the chain is the one in which Tailscale drops its range on all other devices."""
        return self.chain == "ts-input"

    @property
    def place(self) -> str:
        """A description of the firewall, for use as the subject of a sentence."""
        table = self.table if self.is_iptables else f"nftables table {self.table}"
        return f"{self.manager or 'a firewall'} ({table}, chain {self.chain})"


def for_pods(drop: Drop, version: int, pairs: Sequence[tuple[str, str]]) -> str:
    """Returns the command that allows forwarding from the first to the second network of each pair."""
    if drop.manager == "firewalld":
        return _firewalld_policy(version, pairs)
    if drop.manager == "ufw":
        return "; ".join(f"ufw route allow from {one} to {two}" for one, two in pairs)
    if drop.is_iptables:  # our own FORWARD chain exists in only one iptables variant
        return _iptables(drop, "forward", *(f"-s {one} -d {two}" for one, two in pairs))
    family = _FAMILIES[version]
    return _nft(drop, *(f"{family} saddr {one} {family} daddr {two}" for one, two in pairs))


def for_pod_replies(drop: Drop, pods: Prefix) -> str:
    """
    Returns the command that lets the replies of local pods reach the host, and opens no port for them.

    Tailscale's chain drops their requests too, so they skip it, and the host's other rules still apply.
    """
    if drop.is_iptables:
        match = f"-i {POD_DEVICES}+ -s {pods}"
        if drop.is_tailscale:
            return f"{drop.table} -I {drop.chain} {match} -j RETURN"
        return _iptables(drop, "input", f"{match} -m conntrack --ctstate ESTABLISHED,RELATED")
    match = f"iifname '\"{POD_DEVICES}*\"' {_FAMILIES[pods.version]} saddr {pods}"
    if drop.is_tailscale:
        return f"nft insert rule {drop.table} {drop.chain} {match} return"
    return _nft(drop, f"{match} ct state established,related")


def for_services(drop: Drop, address: Address) -> str:
    """Returns the command that allows forwarding the connections to a Service address, and their replies."""
    if drop.is_iptables:
        return _iptables(drop, "forward", f"-m conntrack --ctorigsrc {CLIENTS} --ctorigdst {address}")
    original = f"ct original {_FAMILIES[address.version]}"
    return _nft(drop, f"{original} saddr {CLIENTS} {original} daddr {address}")


def for_service_port(drop: Drop, packet: Packet) -> str:
    """Returns the command that opens the port of a dropped packet, at its destination address only."""
    address, protocol, port = packet.destination, packet.protocol, packet.port
    if drop.manager == "firewalld":
        match = f"source address={CLIENTS} destination address={address} port port={port} protocol={protocol}"
        return _firewalld(_rich_rule(address.version, match))
    if drop.manager == "ufw":
        return f"ufw allow in from {CLIENTS} to {address} port {port} proto {protocol}"
    if drop.is_iptables:
        return _iptables(drop, packet.hook, f"-s {CLIENTS} -d {address} -p {protocol} --dport {port}")
    family = _FAMILIES[address.version]
    return _nft(drop, f"{family} saddr {CLIENTS} {family} daddr {address} {protocol} dport {port}")


def for_nodes(drop: Drop, packet: Packet, *protocols: str) -> str:
    """Returns the command that opens the port of a dropped tunnel or gossip packet to the other nodes."""
    port, version, is_input = packet.port, packet.source.version, packet.hook == "input"
    if drop.manager == "firewalld" and is_input:
        match = f"source address={NODES} port port={port}"
        return _firewalld(*(_rich_rule(version, f"{match} protocol={name}") for name in protocols))
    if drop.manager == "ufw":
        direction = f"in from {NODES} to any" if is_input else f"out to {NODES}"
        return "; ".join(f"ufw prepend allow {direction} port {port} proto {name}" for name in protocols)
    # The TCP rule also matches replies, for which the firewall may have no rule of its own.
    if drop.is_iptables:
        ports = {"udp": "-p udp --dport", "tcp": "-p tcp -m conntrack --ctorigdstport"}
        peers = f"{'-s' if is_input else '-d'} {NODES}"
        return _iptables(drop, packet.hook, *(f"{peers} {ports[name]} {port}" for name in protocols))
    ports = {"udp": "udp dport", "tcp": "meta l4proto tcp ct original proto-dst"}
    peers = f"{_FAMILIES[version]} {'saddr' if is_input else 'daddr'} {NODES}"
    return _nft(drop, *(f"{peers} {ports[name]} {port}" for name in protocols))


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


def _firewalld_policy(version: int, pairs: Sequence[tuple[str, str]]) -> str:
    """
    Returns the commands that put the pods into their own zone, and allow the `pairs` in a policy.

    firewalld 2 applies no policy between interfaces that are bound to no zone, such as those of pods. The
    zone `trusted` would open all ports of the host, and the default zone would forward strangers to pods.
    """
    pods = sorted({network for pair in pairs for network in pair} - {NODES})
    # firewall-cmd accepts only one kind of change per call. A step may fail because it has been done before.
    steps = (
        "--new-zone=weaveipam-pods",
        *(f"--zone=weaveipam-pods --add-source={network}" for network in pods),
        "--new-policy=weaveipam",
        "--policy=weaveipam --add-ingress-zone=ANY",
        "--policy=weaveipam --add-egress-zone=ANY",
    )
    preparation = "".join(f"firewall-cmd --permanent {step}; " for step in steps)
    rules = (_rich_rule(version, f"source address={one} destination address={two}") for one, two in pairs)
    return preparation + _firewalld("--policy=weaveipam", *rules)


def _rich_rule(version: int, match: str) -> str:
    return f"--add-rich-rule='rule family=ipv{version} {match} accept'"


def _firewalld(*changes: str) -> str:
    return f"firewall-cmd --permanent {' '.join(changes)} && firewall-cmd --reload"
