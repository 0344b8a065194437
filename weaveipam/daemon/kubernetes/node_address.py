"""
Detects that the kubelet has mistaken an address of the pod network for the address of its node.

weaveipam adds some addresses from pod pools to the host itself. A kubelet that chooses its node's address
automatically can pick one of them, and the API server then cannot reach the kubelet.

This can only be reported, because weaveipam cannot hide those addresses. Talos would skip them if they had
link scope, but then the kernel would also skip them when it masquerades traffic for kube-proxy.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from ipaddress import ip_address, ip_network
from pathlib import Path

from weaveipam.core.protocol.findings import Problem
from weaveipam.routing.state import read_state

KIND = "node-address-in-pool"


def addresses_in_pools(reported: Iterable[str], own: str, socket: Path) -> list[Problem]:
    """
    Returns one finding for each of the Node's addresses that is in a routed pool.

    Args:
        reported: The addresses that the kubelet reports for the Node.
        own: The address that the daemon advertises. It is skipped, because `pool-overlaps` covers it.
        socket: The path of the daemon's socket.
    """
    others = [text for text in dict.fromkeys(reported) if text != own]
    prefixes = [ip_network(text) for text in read_state(str(socket)).prefixes] if others else []
    problems = []
    for text in others:
        with suppress(ValueError):  # a host name instead of an address
            if any(ip_address(text) in prefix for prefix in prefixes):
                problems.append(_describe(text, own))
    return problems


def _describe(address: str, own: str) -> Problem:
    summary = f"the kubelet reports {address} for this node, which is an address of a pool for pods."
    steps = (
        "The API server cannot reach the kubelet there.",
        (
            f"Give the kubelet --node-ip {own}, or on Talos set machine.kubelet.nodeIP.validSubnets to the "
            "network of the nodes"
        ),
    )
    return Problem(KIND, summary, address, steps=steps, addresses=(address,))
