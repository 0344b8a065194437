"""
The part of a node profile that says whether the node can serve Service addresses.

The faults that cover a link and an IP version are the *verdict* on them, and without any, the node is *fit*
there. A fault carries its own reason and effect, so a daemon also respects the causes of later releases.
"""

from __future__ import annotations

from typing import Literal, NamedTuple, TypeAlias

Effect: TypeAlias = Literal["selective", "degraded", "local-only", "broken"]
"""
Which addresses a node cannot serve.

- `selective`: the listed ones.
- `degraded`: the listed ones, and possibly any that it does not hold yet.
- `local-only`: those without an endpoint on the node.
- `broken`: all.
"""

# The kinds of faults, which are also the kinds of their findings.
ADDRESS_FILTERED = "service-address-filtered"
ADDRESS_REFUSED = "address-not-announced"
BRIDGE_DROPS = "bridge-drops-services"
LINK_DEAD = "service-link-dead"
NETWORK_UNAVAILABLE = "network-unavailable"
NOT_ADVERTISING = "bgp-not-advertising"
NOT_WATCHING = "services-not-watched"
PROXY_DOWN = "kube-proxy-down"
ROUTE_LOST = "default-route-lost"
RULES_LOST = "kube-proxy-rules-flushed"

# The prerequisites, some by IP version. Not every cluster has them, so a node compares itself with others.
API, KUBE_PROXY, CILIUM = "api", "kube-proxy", "cilium"
DEFAULT_ROUTE = {4: "route4", 6: "route6"}
PROXY_RULES = {4: "rules4", 6: "rules6"}
IPVS = "ipvs"

EBPF_DEVICES = frozenset({"cilium_host", "bpfin.cali"})
"""The devices of Cilium and of Calico's eBPF mode, which can bypass both kube-proxy and IP forwarding."""


class Fault(NamedTuple):
    """One reason why a node is unfit. An empty `device`, `version` or `mode` covers all of them."""

    kind: str
    why: str
    """A predicate whose subject is the node, such as "has lost its default route"."""
    effect: Effect = "degraded"
    device: str = ""
    version: int = 0
    mode: str = ""
    addresses: frozenset[str] = frozenset()
    """The Service addresses that are known to be broken on the node."""
    needs: str = ""
    """The prerequisite without which another node is no better, if any."""

    def covers(self, device: str, version: int, mode: str) -> bool:
        """Returns whether the fault is part of the verdict for such addresses on an interface."""
        return self.device in {"", device} and self.version in {0, version} and self.mode in {"", mode}

    def breaks(self, address: str, *, has_endpoint: bool) -> bool:
        """Returns whether clients cannot use a covered address, given whether the node has an endpoint."""
        if self.effect == "local-only":
            return not has_endpoint
        return self.effect == "broken" or address in self.addresses
