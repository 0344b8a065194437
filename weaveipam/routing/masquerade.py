"""The rules of iptables that replace the source address of packets. Without I/O."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

from weaveipam.routing.chains import FROM_NODE, MASQUERADE, POD_DEVICES, Chain
from weaveipam.routing.model import TUNNEL_DEVICE, Address, Prefix

_MULTICAST: Mapping[int, str] = {4: "224.0.0.0/4", 6: "ff00::/8"}
_KUBE_PROXY_MARK = "0x4000/0x4000"
"""Mark of packets whose source address kube-proxy replaces."""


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
