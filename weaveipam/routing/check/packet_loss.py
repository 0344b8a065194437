"""Interprets probe results: why packets were lost, and how to fix that. This module performs no I/O."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence
from typing import NamedTuple

from ring.address import Family
from weaveipam.core.protocol.findings import Problem
from weaveipam.routing.check.flows import SYN, Sample
from weaveipam.routing.pods.ipv6 import MTU_MIN_BYTES, how_to_set_mtu
from weaveipam.routing.pods.tunnel import DEVICE

COMMON_MTUS = (1280, 1360, 1380, 1400, 1420, 1440, 1450, 1460, 1480, 1492, 1500, 8896, 9000)
"""Typical MTUs of VPNs, clouds and DSL, which are tried if full-sized packets are lost."""
_OTHER_CAUSES = (
    "If weaveipam check --all has another finding for either end, such as a full conntrack table, begin with "
    "that."
)
_WATCH = "If not, watch the packets of weaveipam check --network at both ends"
SAMPLES, LOSS_MIN = 32, 0.15
"""
How many probes measure a loss rate, and the rate that counts as an outage.

A path that loses 30 % reaches that rate in 98 % of the measurements, and a path that loses 5 % in 2 %.
"""


class ProbeResult(NamedTuple):
    """
    The result of probing one node in one IP version.

    The fields before `device` are sent to the daemon, which stores them as a `Probe`.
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
    lost_protocols: str = ""
    """The protocols that are lost although other packets pass, such as `TCP and UDP`."""
    is_lossy: bool = False
    """Whether some packets pass, but at least `LOSS_MIN` of them are lost."""


def worst_loss(samples: Iterable[Sample]) -> float:
    """Returns the highest loss rate of any kind of packet. There must be a sample."""
    kinds: dict[tuple[int, int], list[bool]] = {}
    for flow, time_us in samples:
        kinds.setdefault((flow.source.version, flow.size_bytes), []).append(time_us is None)
    return max(sum(lost) / len(lost) for lost in kinds.values())


def judge_protocols(pinged: ProbeResult, samples: Sequence[Sample]) -> ProbeResult:
    """Corrects the result of a path's echoes by its TCP and UDP samples."""
    times: dict[int, list[int]] = {flow.size_bytes: [] for flow, _ in samples}
    for flow, time_us in samples:
        if time_us is not None:
            times[flow.size_bytes].append(time_us)
    tcp, full = times.pop(SYN), times.get(pinged.size_bytes, [])
    has_udp, has_small_udp = any(times.values()), bool(times.keys() - {pinged.size_bytes})
    # Only ICMP errors respond to UDP, so silence means nothing unless they arrive for TCP.
    has_errors = any(flow.is_transit and time_us is not None for flow, time_us in samples)
    lost = pinged._replace(small_us=None, full_us=None)
    if not tcp and not has_udp:
        return lost._replace(lost_protocols="" if pinged.small_us is None else "TCP and UDP")
    if not tcp or (has_errors and has_small_udp and not has_udp):
        return lost._replace(lost_protocols="UDP" if tcp else "TCP")
    return pinged._replace(small_us=min(tcp), full_us=min(full, default=pinged.full_us))


def judge_loss(result: ProbeResult, samples: Sequence[Sample]) -> ProbeResult:
    """Marks a path as lossy if transit and host probes agree, because either may be rate-limited."""
    methods = ([it for it in samples if it.flow.is_transit == wanted] for wanted in (True, False))
    loss = min((worst_loss(method) for method in methods if len(method) >= SAMPLES), default=0)
    if result.small_us is None or loss < LOSS_MIN:
        return result
    return result._replace(small_us=None, full_us=None, is_lossy=True)


def diagnose_losses(
    results: Sequence[ProbeResult], port: int, passing: Collection[str] = ()
) -> Iterator[Problem]:
    """
    Yields a finding for each kind of packet loss in `results`.

    `port` is the tunnel's UDP port, and `passing` are nodes to which the path monitor sees no loss.
    """
    lost = [result for result in results if not result.skipped and result.full_us is None]
    yield from _diagnose_partial(lost)
    silent = [it for it in lost if it.small_us is None and not it.lost_protocols and not it.is_lossy]
    if unrouted := [result for result in silent if not result.device]:
        summary = f"this host has no route to the pods of {_nodes(unrouted)}."
        steps: tuple[str, ...] = (
            "Mode direct only reaches neighbours, and IPv6 pods only if the nodes know each other by IPv6.",
            'Set mode = "auto" in [routes] on all nodes (Helm: podNetwork.mode)',
        )
        yield Problem("packets-lost", summary, steps=steps)
    if vxlan := [result for result in silent if result.device == DEVICE]:
        summary = f"probes through the tunnel get no response from {_nodes(vxlan)}."
        steps = (
            _OTHER_CAUSES,
            f"{_WATCH}: tcpdump -ni any udp port {port}.",
            (
                f"If they do not arrive, allow UDP port {port} between the nodes in all firewalls and "
                "security groups, and forward it if a node is behind NAT"
            ),
        )
        yield Problem("packets-lost", summary, steps=steps)
    if direct := [result for result in silent if result.device not in {"", DEVICE}]:
        summary = f"probes between pod addresses get no response from {_nodes(direct)}."
        steps = (
            _OTHER_CAUSES,
            f"{_WATCH}: tcpdump -ni any udp port 33434.",
            "If they do not arrive, the network may drop unknown source addresses, as most clouds do.",
            'Allow the pools there, or set mode = "vxlan" in [routes] on all nodes (Helm: podNetwork.mode)',
        )
        yield Problem("packets-lost", summary, steps=steps)
    if cut_off := [result for result in results if result.is_cut_off]:
        summary = (
            f"other nodes reach {_nodes(cut_off)}, but neither pod traffic nor the daemon's requests pass "
            "between there and this node."
        )
        step = (
            "Check the firewalls, security groups and routes between the two nodes in both directions, "
            "because packets may be lost in only one"
        )
        yield Problem("packets-lost", summary, steps=(step,))
    if large := [result for result in lost if result.small_us is not None]:
        fine = {*passing, *(result.node for result in results if result.full_us is not None)}
        summary = (
            f"small packets reach {_nodes(large)}, but those of {large[0].size_bytes} bytes are lost, so "
            "connections hang."
        )
        steps = (_suspect_link(large, fine), *_mtu_remedy(large, results))
        yield Problem("large-packets-lost", summary, steps=steps)


def _suspect_link(large: Sequence[ProbeResult], passing: set[str]) -> str:
    """Says where to look for a small MTU. That comes first, because the nodes' own packets are lost too."""
    lost = {result.node for result in large}
    fine = passing - lost
    parts = "interface, switch port and VPN"
    if fine and len(lost) == 1:
        return f"Only {min(lost)} is affected, so first check the MTU of its {parts}."
    if not fine and len(lost) > 1:
        return f"This node is in every lost pair, so first check the MTU of its {parts}."
    return "First check the MTU of the interfaces, switch ports and VPNs between these nodes."


def _mtu_remedy(large: Sequence[ProbeResult], results: Sequence[ProbeResult]) -> tuple[str, ...]:
    passing = min(result.passing_bytes for result in large)
    if passing < MTU_MIN_BYTES and any(result.family == Family.V6 for result in results):
        return (f"Do not lower the MTU of pods below {MTU_MIN_BYTES} instead, because IPv6 needs that",)
    change = how_to_set_mtu(passing) if passing else "set a lower mtu in [routes] (Helm: podNetwork.mtu)"
    return (
        f"Only if the network cannot carry larger packets, {change}, and create the pods again.",
        "If the nodes suggest different values, use the smallest",
    )


def _diagnose_partial(lost: Sequence[ProbeResult]) -> Iterator[Problem]:
    """Yields the findings for the paths on which some small packets pass."""
    groups: dict[tuple[str, bool], list[ProbeResult]] = {}
    for result in lost:
        if result.lost_protocols:
            groups.setdefault((result.lost_protocols, result.device == DEVICE), []).append(result)
    for (protocols, is_tunnelled), results in groups.items():
        cause = "a firewall or security group between the nodes"
        remedy = "Allow all protocols between pod addresses"
        if is_tunnelled:
            cause = "faulty checksum offload in a virtual NIC, such as vmxnet3"
            remedy = (
                f"Turn it off at both ends, and after each boot: ethtool -K {DEVICE} "
                "tx-checksum-ip-generic off"
            )
        summary = (
            f"{protocols} packets to the pods of {_nodes(results)} are lost, although other packets pass."
        )
        steps = (
            f"Unless another finding, such as conntrack-full, explains that, the usual cause is {cause}.",
            remedy,
        )
        yield Problem("packets-lost", summary, steps=steps)
    if lossy := [result for result in lost if result.is_lossy]:
        summary = (
            f"more than {LOSS_MIN:.0%} of the probes to {_nodes(lossy)} keep getting lost, so connections "
            "stall."
        )
        steps = (
            (
                "Look for a full conntrack table, an overloaded link, or a faulty member of a bond or ECMP "
                "route."
            ),
            "To see the drops and errors at each end: ip -s link",
        )
        yield Problem("packets-lost", summary, steps=steps)


def _nodes(results: Sequence[ProbeResult]) -> str:
    families: dict[str, list[str]] = {}
    for result in results:
        families.setdefault(result.node, []).append(f"IPv{result.family}")
    return ", ".join(f"{node} ({' and '.join(versions)})" for node, versions in families.items())
