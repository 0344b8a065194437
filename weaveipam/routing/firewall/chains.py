"""
Builds the rules of weaveipam's iptables chains, which `reconciler` installs. This module performs no I/O.

Rules that close ports are in the `mangle` table, so that another program's rules in `filter` cannot accept
the packets first.
"""

from __future__ import annotations

from bisect import bisect
from collections.abc import Collection, Iterable, Iterator, Mapping
from functools import lru_cache
from ipaddress import summarize_address_range
from types import MappingProxyType
from typing import NamedTuple

from weaveipam.routing.firewall.rule_tree import Leaf, Tree, build_tree, root_of
from weaveipam.routing.model import POD_DEVICES, Address, Port, Prefix, ServicePorts

MASQUERADE, FORWARD = "WEAVEIPAM-MASQ", "WEAVEIPAM-FORWARD"
"""The chains that masquerade pod traffic to other hosts, and that accept forwarded pod traffic."""
FROM_NODE = "WEAVEIPAM-FROM-NODE"
"""The chain that masquerades this host's own packets to remote pods."""
THIS_NODE, OTHER_NODES, SERVICES = "WEAVEIPAM-THIS-NODE", "WEAVEIPAM-OTHER-NODES", "WEAVEIPAM-SERVICES"
"""The chains that close ports: to pods on this node and on other nodes, and on Service addresses."""
MOVED = "WEAVEIPAM-MOVED"
"""The chain that forwards open connections to the previous node after a Service address has moved here."""
UNSERVED = "WEAVEIPAM-UNSERVED"
"""The chain that drops the untranslated packets for `bgp` addresses, and for `layer2` without nftables."""
HOST_PORTS = "WEAVEIPAM-HOST-PORTS"
"""
The name for the rules that exempt Service addresses from the host ports of the CNI plugin `portmap`.

This is not a real chain. The rules must return from `portmap`'s own chain, so they are inserted at its top.
Each rule has this name as its comment, by which it is found again.
"""
SERVICE_TREES = SERVICES, MOVED, UNSERVED
"""The chains that have a tree of Service addresses."""
PARENTS: Mapping[str, tuple[str, str]] = {
    MASQUERADE: ("nat", "POSTROUTING"),
    FROM_NODE: ("nat", "POSTROUTING"),
    FORWARD: ("filter", "FORWARD"),
    THIS_NODE: ("mangle", "INPUT"),
    OTHER_NODES: ("mangle", "FORWARD"),
    SERVICES: ("mangle", "PREROUTING"),
    MOVED: ("mangle", "PREROUTING"),
    UNSERVED: ("mangle", "FORWARD"),
    HOST_PORTS: ("nat", "CNI-HOSTPORT-DNAT"),
}
"""The table and the parent chain of each of our chains. The parent jumps to our chain."""
ESTABLISHED = "-m conntrack --ctstate ESTABLISHED,RELATED -j RETURN"
"""A rule that lets the packets of established connections pass."""

_ICMP: Mapping[int, str] = {4: "icmp", 6: "ipv6-icmp"}
_HAS_HOPS: Mapping[int, str] = {4: "-m ttl --ttl-gt 1", 6: "-m hl --hl-gt 1"}
"""The match for a packet whose TTL or hop limit allows another hop, by IP version."""
_TOO_BIG: Mapping[int, str] = {4: "--icmp-type fragmentation-needed", 6: "--icmpv6-type packet-too-big"}
"""The match for the ICMP error of path MTU discovery, by IP version."""
_REPLIES = "-m conntrack --ctdir REPLY -j RETURN"
"""A rule that lets replies pass, because a client can have any source port, including one that we block."""
_GAP_MAX = 256
"""The greatest distance between two Service addresses that are exempted from host ports as one range."""
_PORTS_MAX = 15
"""The most ports that one `multiport` match accepts."""


class Chain(NamedTuple):
    """One of our iptables chains, for one IP version."""

    version: int
    name: str
    rules: tuple[str, ...]
    """The rules in the syntax of `iptables-restore`, without the leading `-A CHAIN`."""
    tree: Tree = MappingProxyType({})
    """The chains with the rules for single addresses, to which the last rule jumps."""


class Pods(NamedTuple):
    """The criteria by which rules recognize packets from pods."""

    prefixes: tuple[Prefix, ...] = ()
    """The routed prefixes that contain no node address."""
    by_device: bool = False
    """
    Whether rules also match the name of the incoming interface.

    The prefixes alone miss a pod that spoofs its source address or uses a link-local address.
    """


def node_chains(version: int, pods: Pods, ports: Collection[Port]) -> tuple[Chain, Chain]:
    """
    Returns the two chains that stop pods from reaching `ports`: on this node, and on other hosts.

    The other nodes cannot block these packets themselves, because masquerading hides that a packet comes from
    a pod. This node does not know all addresses of the other nodes, so the second chain covers every
    destination that is not a pod. Both chains see a packet after kube-proxy has rewritten its destination,
    and before its source is rewritten.
    """
    prefixes = [prefix for prefix in pods.prefixes if prefix.version == version]
    origins = [f"-s {prefix}" for prefix in prefixes] + [f"-i {POD_DEVICES}+"] * pods.by_device
    targets = [f"-d {prefix}" for prefix in prefixes]

    def drop_rules(matches: Iterable[str]) -> list[str]:
        return [f"{match} {port_match} -j DROP" for match in matches for port_match in _port_matches(ports)]

    # A node's tunnel addresses come from the pools too, so other nodes would treat them as pod addresses and
    # forward packets to them. The input chain therefore also matches on the destination.
    incoming = ("-i lo -j RETURN", _REPLIES, *drop_rules([*origins, *targets]))
    forwarded = (*(f"{target} -j RETURN" for target in targets), _REPLIES, *drop_rules(origins))
    return Chain(version, THIS_NODE, incoming), Chain(version, OTHER_NODES, forwarded)


def services_chain(version: int, services: ServicePorts) -> Chain | None:
    """
    Returns the chain that drops packets to a Service address, unless they are for one of its ports.

    The result is None if no Service address has this IP version.

    The chain sees a packet before kube-proxy does, in every proxy mode. So it also closes node ports and host
    ports, which kube-proxy and `portmap` open on every address of a node. ARP is unaffected, because it does
    not pass through iptables.
    """
    leaves = [
        _port_filter(key, frozenset(ports)) for key, ports in services.items() if key.version == version
    ]
    if not leaves:
        return None
    rules = [
        ESTABLISHED,
        "-m addrtype ! --dst-type LOCAL -j RETURN",
        "-i lo -j RETURN",
        f"-p {_ICMP[version]} -j RETURN",
    ]
    return Chain(version, SERVICES, (*rules, f"-j {root_of(SERVICES)}"), build_tree(SERVICES, leaves))


@lru_cache(maxsize=1 << 13)
def _port_filter(address: Address, ports: frozenset[Port]) -> Leaf:
    return _leaf(address, *(f"{match} -j RETURN" for match in _port_matches(ports)), "-j DROP")


def _leaf(address: Address, *rules: str) -> Leaf:
    return address, [f"-d {address}/{address.max_prefixlen} {rule}" for rule in rules]


def host_ports_chain(version: int, services: Iterable[Address], own: Iterable[Address]) -> Chain | None:
    """
    Returns the rules that exempt Service addresses from the host ports of `portmap`.

    The result is None if no Service address has this IP version.

    `portmap` matches every local address, and its rules can run before those of kube-proxy, which has its own
    table in nftables mode. Returning from `portmap`'s chain is correct in either order.

    A tree of chains could not return from that chain, so the rules cover whole ranges instead. That does no
    harm as long as a range contains none of the host's `own` addresses.
    """
    addresses = sorted((address for address in services if address.version == version), key=int)
    if not addresses:
        return None
    barriers = sorted(int(address) for address in own if address.version == version)
    ranges = [[addresses[0], addresses[0]]]
    for address in addresses:
        low, high = int(ranges[-1][1]), int(address)
        if high - low <= _GAP_MAX and bisect(barriers, low) == bisect(barriers, high):
            ranges[-1][1] = address
        else:
            ranges.append([address, address])
    prefixes = (prefix for first, last in ranges for prefix in summarize_address_range(first, last))
    rules = (f"-d {prefix} -m comment --comment {HOST_PORTS} -j RETURN" for prefix in prefixes)
    return Chain(version, HOST_PORTS, tuple(rules))


def moved_chain(version: int, moved: Mapping[Address, Address]) -> Chain | None:
    """
    Returns the chain that forwards open TCP connections to the node that previously had their address.

    `moved` maps each Service address to the address of that node. The result is None if no Service address
    has this IP version.

    The rules match packets of connections that conntrack on this node does not know. Because the kernel
    discards a new conntrack entry when its packet is dropped, every packet of such a connection has the state
    NEW, except for FIN and RST packets, which are INVALID. The ICMP errors of path MTU discovery are INVALID
    too, and are also forwarded, because the server would otherwise keep sending packets that are too big.

    The nodes form a ring while an address moves, so a packet can circle. `TEE` decrements the TTL but never
    drops the packet, so it is dropped when the TTL runs out. Accepting it would reset a connection that the
    nodes may find as soon as they agree.
    """
    addresses = sorted((address for address in moved if address.version == version), key=int)
    if not addresses:
        return None
    rules = [
        "-m conntrack ! --ctstate NEW,INVALID -j RETURN",
        f"-p {_ICMP[version]} {_TOO_BIG[version]} -j {root_of(MOVED)}",
        "! -p tcp -j RETURN",
        "-p tcp --syn -j RETURN",
        "-p tcp --tcp-flags FIN,RST NONE -m conntrack --ctstate INVALID -j RETURN",
    ]
    # A route cannot divert a packet that is addressed to this host, so send a copy and drop the original.
    leaves = [_leaf(it, f"{_HAS_HOPS[version]} -j TEE --gateway {moved[it]}", "-j DROP") for it in addresses]
    return Chain(version, MOVED, (*rules, f"-j {root_of(MOVED)}"), build_tree(MOVED, leaves))


def unserved_chain(version: int, addresses: Iterable[Address]) -> Chain | None:
    """Returns the chain that keeps packets for these addresses from being forwarded, or None without any."""
    leaves = [_leaf(address, "-j DROP") for address in addresses if address.version == version]
    return (
        Chain(version, UNSERVED, (f"-j {root_of(UNSERVED)}",), build_tree(UNSERVED, leaves))
        if leaves
        else None
    )


def _port_matches(ports: Collection[Port]) -> Iterator[str]:
    """Yields the `multiport` matches that together cover `ports`."""
    for protocol in sorted({port.protocol for port in ports}):
        numbers = [str(port.number) for port in sorted(set(ports)) if port.protocol == protocol]
        for start in range(0, len(numbers), _PORTS_MAX):
            yield f"-p {protocol} -m multiport --dports {','.join(numbers[start : start + _PORTS_MAX])}"
