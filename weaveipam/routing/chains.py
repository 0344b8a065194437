"""
The rules of our chains of iptables. Without I/O.

Rules that drop are in the table `mangle`. So another program's rules in `filter` cannot accept first.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple, TypeAlias

from weaveipam.routing.model import TUNNEL_DEVICE, Address, Prefix

MASQUERADE, FORWARD = "WEAVEIPAM-MASQ", "WEAVEIPAM-FORWARD"
FROM_NODE = "WEAVEIPAM-FROM-NODE"
THIS_NODE, OTHER_NODES, SERVICES = "WEAVEIPAM-THIS-NODE", "WEAVEIPAM-OTHER-NODES", "WEAVEIPAM-SERVICES"
PARENTS: Mapping[str, tuple[str, str]] = {
    MASQUERADE: ("nat", "POSTROUTING"),
    FROM_NODE: ("nat", "POSTROUTING"),
    FORWARD: ("filter", "FORWARD"),
    THIS_NODE: ("mangle", "INPUT"),
    OTHER_NODES: ("mangle", "FORWARD"),
    SERVICES: ("mangle", "PREROUTING"),
}
"""The table of each of our chains, and the chain that calls it."""
POD_DEVICES = "veth"
"""The plugin `ptp` begins the names of a node's interfaces to its pods with this."""

_MULTICAST: Mapping[int, str] = {4: "224.0.0.0/4", 6: "ff00::/8"}
_ICMP: Mapping[int, str] = {4: "icmp", 6: "ipv6-icmp"}
_KUBE_PROXY_MARK = "0x4000/0x4000"
"""Mark of packets whose source address kube-proxy replaces."""
_REPLIES = "-m conntrack --ctdir REPLY -j RETURN"
"""A client can have any port, also one of ours."""
_PORTS_MAX = 15
"""In one match `multiport`."""


class Port(NamedTuple):
    """A port of a node or Service."""

    protocol: str
    """`tcp`, `udp` or `sctp`."""
    number: int


ServicePorts: TypeAlias = Mapping[Address, Collection[Port]]
"""The ports that answer at each address of a Service."""


class Chain(NamedTuple):
    """One of our chains, for one family."""

    version: int
    name: str
    rules: tuple[str, ...]
    """For `iptables-restore`, without the name of the chain."""


class Pods(NamedTuple):
    """How the packets of pods are recognised."""

    prefixes: tuple[Prefix, ...] = ()
    """The routed ranges in which no node has its own address."""
    by_device: bool = False
    """Whether the names of devices count too. A pod can forge its source address, or use a link-local one."""


def masquerade_chain(pods: Mapping[Prefix, bool], exceptions: Iterable[Prefix]) -> Chain | None:
    """
    Replaces the source address of packets from pods to other hosts. None if no range needs that.

    Args:
        pods: The routed ranges of one family, each with whether it is masqueraded.
        exceptions: Destinations that see the addresses of pods, besides pods and multicast addresses.
    """
    if not any(pods.values()):
        return None
    version = next(iter(pods)).version
    kept = (*pods, *(prefix for prefix in exceptions if prefix.version == version), _MULTICAST[version])
    rules = [f"-m mark --mark {_KUBE_PROXY_MARK} -j RETURN", *(f"-d {prefix} -j RETURN" for prefix in kept)]
    inner_first = sorted(pods, key=lambda prefix: -prefix.prefixlen)  # a pool can be inside another one
    targets = {True: "MASQUERADE --random-fully", False: "RETURN"}
    rules += [f"-s {prefix} -j {targets[pods[prefix]]}" for prefix in inner_first]
    return Chain(version, MASQUERADE, tuple(rules))


def from_node_chain(prefixes: Sequence[Prefix], node: Address | None) -> Chain:
    """
    Gives this host's own packets to pods on other nodes the address of the device through which they leave.

    The host chooses its source address before kube-proxy replaces the address of a Service with a pod's. The
    reply to that source would take another way, on which reverse path filters and clouds drop it.

    Outside the tunnel, packets from the node's own address, `node`, stay as they are. All nodes have a route
    to it. With BGP to each host, they may have none to the address of the device.
    """
    version = prefixes[0].version
    not_own = f"! -s {node} " if node is not None and node.version == version else ""
    of_other_device = "-m addrtype --src-type LOCAL -m addrtype ! --src-type LOCAL --limit-iface-out"
    ways = [f"-o {TUNNEL_DEVICE}"]
    ways += [f"{not_own}-d {prefix} ! -o {POD_DEVICES}+ -m conntrack --ctstate DNAT" for prefix in prefixes]
    rules = [f"{way} {of_other_device} -j MASQUERADE --random-fully" for way in ways]
    return Chain(version, FROM_NODE, (f"-m mark --mark {_KUBE_PROXY_MARK} -j RETURN", *rules))


def forward_chain(prefixes: Sequence[Prefix]) -> Chain:
    """Accepts packets from and to these ranges."""
    rules = [f"{side} {prefix} -j ACCEPT" for prefix in prefixes for side in ("-s", "-d")]
    return Chain(prefixes[0].version, FORWARD, tuple(rules))


def node_chains(version: int, pods: Pods, ports: Collection[Port]) -> tuple[Chain, Chain]:
    """
    Drops packets from pods to these ports, of this node and of all other hosts but pods.

    A node does not know all addresses of the others, and they cannot recognise a masqueraded packet. The
    chains see a packet after kube-proxy has replaced its destination, and before its source is replaced.
    """
    prefixes = [prefix for prefix in pods.prefixes if prefix.version == version]
    origins = [f"-s {prefix}" for prefix in prefixes] + [f"-i {POD_DEVICES}+"] * pods.by_device
    targets = [f"-d {prefix}" for prefix in prefixes]

    def drops(matches: Iterable[str]) -> list[str]:
        return [f"{match} {some} -j DROP" for match in matches for some in _matches(ports)]

    # The node has addresses of the pools too, in the tunnel. Other nodes take them for those of pods.
    incoming = ("-i lo -j RETURN", _REPLIES, *drops([*origins, *targets]))
    forwarded = (*(f"{target} -j RETURN" for target in targets), _REPLIES, *drops(origins))
    return Chain(version, THIS_NODE, incoming), Chain(version, OTHER_NODES, forwarded)


def services_chain(version: int, services: ServicePorts) -> Chain | None:
    """
    Drops packets to other ports at the addresses of Services. None if no address has this family.

    The chain sees a packet before kube-proxy does, in all its modes. So it also closes node ports and host
    ports, which kube-proxy and `portmap` open at every address of a node. ARP does not pass iptables.
    """
    addresses = sorted((address for address in services if address.version == version), key=int)
    if not addresses:
        return None
    rules = [
        "-m conntrack --ctstate ESTABLISHED,RELATED -j RETURN",
        "-m addrtype ! --dst-type LOCAL -j RETURN",
        "-i lo -j RETURN",
        f"-p {_ICMP[version]} -j RETURN",
    ]
    for address in addresses:
        rules += [f"-d {address} {some} -j RETURN" for some in _matches(services[address])]
        rules.append(f"-d {address} -j DROP")
    return Chain(version, SERVICES, tuple(rules))


def _matches(ports: Collection[Port]) -> Iterator[str]:
    """The matches for packets to these ports."""
    for protocol in sorted({port.protocol for port in ports}):
        numbers = [str(port.number) for port in sorted(set(ports)) if port.protocol == protocol]
        for start in range(0, len(numbers), _PORTS_MAX):
            yield f"-p {protocol} -m multiport --dports {','.join(numbers[start : start + _PORTS_MAX])}"
