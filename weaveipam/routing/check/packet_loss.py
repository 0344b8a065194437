"""Interprets probe results: why packets were lost, and how to fix that. This module performs no I/O."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from weaveipam.core.protocol.reports import Report
from weaveipam.routing.tunnel import DEVICE

COMMON_MTUS = (1280, 1360, 1380, 1400, 1420, 1440, 1450, 1460, 1480, 1492, 1500, 8896, 9000)
"""Typical MTUs of VPNs, clouds and DSL, which are tried if full-sized packets are lost."""
_OTHER_CAUSES = (
    "If weaveipam check --all has another finding for either end, such as a full conntrack table, begin with "
    "that. If not, watch the packets of weaveipam check --network at both ends:"
)
_PING = "If none leave, or all arrive, let the hosts send and accept ping with addresses of the pools"


class ProbeResult(NamedTuple):
    """
    The result of probing one node in one IP version.

    All but the last three fields are sent to the daemon, which stores them as a `Probe`.
    """

    node: str
    family: int
    size_bytes: int = 0
    small_us: int | None = None
    """The round-trip time of a small packet in microseconds, or None if there was no reply."""
    full_us: int | None = None
    """The round-trip time of a packet of `size_bytes` in microseconds, or None if there was no reply."""
    skipped: str = ""
    """Why no packets were sent, or an empty string if they were."""
    device: str = ""
    """The outgoing device, or an empty string if there is no route."""
    passing_bytes: int = 0
    """If full-sized packets are lost, the largest tested size that gets through, or 0 if none does."""
    is_cut_off: bool = False
    """Whether the node is alive according to gossip, but responds neither to requests nor to path probes."""


def diagnose_losses(results: Sequence[ProbeResult], port: int) -> Iterator[Report]:
    """Yields a finding for each kind of packet loss in `results`. `port` is the tunnel's UDP port."""
    lost = [result for result in results if not result.skipped and result.full_us is None]
    silent = [result for result in lost if result.small_us is None]
    if unrouted := [result for result in silent if not result.device]:
        why = (
            f"this host has no route to the pods of {_nodes(unrouted)}. Mode direct only reaches neighbours, "
            'and IPv6 pods only if the nodes know each other by IPv6. Set mode = "auto" in [routes] on '
            "all nodes"
        )
        yield Report.warning("packets-lost", why=why)
    if vxlan := [result for result in silent if result.device == DEVICE]:
        why = (
            f"probes through the tunnel get no response from {_nodes(vxlan)}. {_OTHER_CAUSES} tcpdump -ni "
            f"any udp port {port}. If they do not arrive, allow UDP port {port} between the nodes in all "
            f"firewalls and security groups, and forward it if a node is behind NAT. {_PING}"
        )
        yield Report.warning("packets-lost", why=why)
    if direct := [result for result in silent if result.device not in {"", DEVICE}]:
        why = (
            f"probes between pod addresses get no response from {_nodes(direct)}. {_OTHER_CAUSES} tcpdump "
            "-ni any icmp or icmp6. If they do not arrive, the network may drop unknown source addresses, as "
            f'most clouds do. Turn that check off, or set mode = "vxlan" in [routes] on all nodes. {_PING}'
        )
        yield Report.warning("packets-lost", why=why)
    if cut_off := [result for result in results if result.is_cut_off]:
        why = (
            f"other nodes reach {_nodes(cut_off)}, but neither pod traffic nor the daemon's requests pass "
            "between there and this node. Check the firewalls, security groups and routes between the two "
            "nodes in both directions, because packets may be lost in only one"
        )
        yield Report.warning("packets-lost", why=why)
    if large := [result for result in lost if result.small_us is not None]:
        passing = min(result.passing_bytes for result in large)
        remedy = f"Packets of {passing} bytes pass, so set mtu = {passing}" if passing else "Set a lower mtu"
        why = (
            f"small packets reach {_nodes(large)}, but those of {large[0].size_bytes} bytes are lost, so "
            f"connections hang. {remedy} in [routes] on all nodes, and create the pods again"
        )
        yield Report.warning("large-packets-lost", why=why)


def _nodes(results: Sequence[ProbeResult]) -> str:
    families: dict[str, list[str]] = {}
    for result in results:
        families.setdefault(result.node, []).append(f"IPv{result.family}")
    return ", ".join(f"{node} ({' and '.join(versions)})" for node, versions in families.items())
