"""
The finding that the kubelet reports an address of the pod network as that of its node.

weaveipam cannot hide these addresses. Talos would skip them if they had the scope of a link, but then the
kernel would skip them too when it masquerades for kube-proxy.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from ipaddress import ip_address, ip_network
from pathlib import Path

from weaveipam.core.protocol.requests.conflicts import Problem
from weaveipam.routing.state import read_state

KIND = "node-address-in-pool"
_DETAIL = (
    "the kubelet reports {address} for this node, which is an address of a pool for pods. The API server "
    "cannot reach the kubelet there. Give the kubelet --node-ip {own}, or on Talos set "
    "machine.kubelet.nodeIP.validSubnets to the network of the nodes"
)


def addresses_in_pools(reported: Iterable[str], own: str, socket: Path) -> list[Problem]:
    """
    One finding for each address of the Node that is in a routed pool.

    The address `own`, which the daemon advertises, is left out: that finding is `pool-overlaps`. `socket` is
    the daemon's own.
    """
    others = [text for text in dict.fromkeys(reported) if text != own]
    prefixes = [ip_network(text) for text in read_state(str(socket)).prefixes] if others else []
    found = []
    for text in others:
        with suppress(ValueError):  # a host name
            if any(ip_address(text) in prefix for prefix in prefixes):
                found.append(Problem(KIND, _DETAIL.format(address=text, own=own)))
    return found
