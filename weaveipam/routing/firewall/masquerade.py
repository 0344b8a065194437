"""Builds the iptables chains that forward and masquerade pod traffic. This module performs no I/O."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

from weaveipam.routing.firewall.chains import FORWARD, FROM_NODE, MASQUERADE, Chain
from weaveipam.routing.model import POD_DEVICES, TUNNEL_DEVICE, Address, Prefix

_MULTICAST: Mapping[int, str] = {4: "224.0.0.0/4", 6: "ff00::/8"}
_KUBE_PROXY_MARK = "0x4000/0x4000"
"""The mark on packets that kube-proxy masquerades itself."""
_LATE_CLOSE = "-p tcp ! --tcp-flags FIN,RST NONE -m conntrack --ctstate INVALID"
"""The match for a FIN or RST of a connection that conntrack has already forgotten."""


def masquerade_chain(
    pods: Mapping[Prefix, bool], exceptions: Iterable[Prefix], *, random_fully: bool = True
) -> Chain | None:
    """
    Returns the chain that masquerades traffic from pods to other hosts, or None if no prefix needs it.

    Args:
        pods: Whether to masquerade each routed prefix. All prefixes must have the same IP version.
        exceptions: Destinations that see the pods' own addresses. Pods and multicast groups always do.
        random_fully: Whether to randomize source ports, instead of keeping them where possible.
    """
    if not any(pods.values()):
        return None
    version = next(iter(pods)).version
    exempt = (*pods, *(prefix for prefix in exceptions if prefix.version == version), _MULTICAST[version])
    rules = [f"-m mark --mark {_KUBE_PROXY_MARK} -j RETURN", *(f"-d {prefix} -j RETURN" for prefix in exempt)]
    targets = {True: "MASQUERADE --random-fully" if random_fully else "MASQUERADE", False: "RETURN"}
    rules += [f"-s {prefix} -j {targets[pods[prefix]]}" for prefix in _inner_first(pods)]
    return Chain(version, MASQUERADE, tuple(rules))


def forward_chain(pods: Mapping[Prefix, bool], exceptions: Iterable[Prefix]) -> Chain:
    """
    Returns the chain that accepts forwarded pod traffic. The arguments are those of `masquerade_chain`.

    NAT skips a late FIN or RST, so the chain drops those that would leave the node with a masqueraded pod's
    address. Packets to pods are accepted first, and do not pay for that test.
    """
    version = next(iter(pods)).version
    rules = [f"-d {prefix} -j ACCEPT" for prefix in pods]
    exempt = [prefix for prefix in exceptions if prefix.version == version]
    for prefix in _inner_first(pods):
        if pods[prefix]:
            rules += [f"-s {prefix} -d {destination} -j ACCEPT" for destination in exempt]
            rules.append(f"-s {prefix} {_LATE_CLOSE} -j DROP")
        rules.append(f"-s {prefix} -j ACCEPT")
    return Chain(version, FORWARD, tuple(rules))


def is_masqueraded(
    source: Address, destination: Address, pods: Mapping[Prefix, bool], exceptions: Iterable[Prefix]
) -> bool:
    """Returns whether `masquerade_chain` translates a packet with these addresses."""
    if destination.is_multicast or any(destination in prefix for prefix in (*pods, *exceptions)):
        return False
    return next((pods[prefix] for prefix in _inner_first(pods) if source in prefix), False)


def _inner_first(prefixes: Iterable[Prefix]) -> list[Prefix]:
    """Sorts prefixes so that a nested pool precedes the pool around it."""
    return sorted(prefixes, key=lambda prefix: -prefix.prefixlen)


def from_node_chain(prefixes: Sequence[Prefix], node: Address | None) -> Chain:
    """
    Returns the chain that masquerades this host's own packets to remote pods as the outgoing device.

    The host chooses its source address before kube-proxy rewrites a Service address to a pod address. A reply
    to that source would take a different path, where reverse path filters and cloud networks drop it.

    Outside the tunnel, packets from the node's own address, `node`, are left unchanged. All nodes have a
    route to that address, whereas with BGP to each host they may have none to the device's address.
    """
    version = prefixes[0].version
    not_own = f"! -s {node} " if node is not None and node.version == version else ""
    from_other_device = "-m addrtype --src-type LOCAL -m addrtype ! --src-type LOCAL --limit-iface-out"
    matches = [f"-o {TUNNEL_DEVICE}"]
    matches += [
        f"{not_own}-d {prefix} ! -o {POD_DEVICES}+ -m conntrack --ctstate DNAT" for prefix in prefixes
    ]
    rules = [f"{match} {from_other_device} -j MASQUERADE --random-fully" for match in matches]
    return Chain(version, FROM_NODE, (f"-m mark --mark {_KUBE_PROXY_MARK} -j RETURN", *rules))
