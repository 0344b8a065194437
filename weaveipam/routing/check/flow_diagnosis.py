"""
Tests the paths of a diagnosis with TCP and UDP, because a reply to ping proves little about pod traffic.

Each path gets `transit` probes, which pass a default-deny firewall on the other node, and SYNs to that node's
own pool address, which need no ICMP. Either is enough to show that TCP passes.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import cycle
from typing import NamedTuple

from ring.address import Family
from weaveipam.routing.check.echo import SMALL_BYTES, Echo
from weaveipam.routing.check.flows import SYN, Flow, Sample, send_flows
from weaveipam.routing.check.packet_loss import SAMPLES, ProbeResult, judge_loss, judge_protocols
from weaveipam.routing.check.transit import Sources, largest_ranges, random_addresses
from weaveipam.routing.kernel.netlink import Netlink
from weaveipam.routing.kernel.routes import look_up
from weaveipam.routing.model import Address, Prefix, View

_ATTEMPTS = 10
"""How many probes test whether a protocol passes at all."""
_TIMEOUT_S = 1.0
_FORBIDDEN = (
    "the firewall of {node} does not let the host send probes. Allow its output from and to pod addresses, "
    "for TCP port 9 and UDP port 33434"
)


class Path(NamedTuple):
    """The path to one node in one IP version."""

    echo: Echo
    pinged: ProbeResult
    """The result according to the echoes alone."""
    is_failing: bool
    """Whether the monitor keeps failing. Only then is the loss rate measured, so brief loss is ignored."""
    forwards: bool
    """False if the node reports that forwarding is off, so that responses of the host prove nothing."""


def judge_paths(
    paths: Sequence[Path], view: View, prefixes: Sequence[Prefix], sources: Sources
) -> Iterator[ProbeResult]:
    """
    Yields the result for each path.

    Raises:
        OSError: the process may not open the sockets.
    """
    count = _ATTEMPTS + SAMPLES * any(path.is_failing for path in paths)
    flows: dict[Path, list[Flow]] = {}
    spare: dict[Path, Sequence[Address]] = {}
    for family in {Family(path.pinged.family) for path in paths}:
        ranges = largest_ranges(view, prefixes, family)
        own = sources.take(family, ranges[view.name], count, wait=True) if view.name in ranges else []
        for path in paths:
            if path.pinged.family == family and path.pinged.node in ranges and _expects_errors(own):
                targets = {*random_addresses(family, ranges[path.pinged.node], _ATTEMPTS)} - {
                    path.echo.target
                }
                flows[path], spare[path] = [*_first_flows(path, own, [*targets])], own[_ATTEMPTS:]
    first = _send(flows)
    second = _send({it: [*_rate_flows(it, spare[it], first[it])] for it in flows if it.is_failing})
    for path in paths:
        if not flows.get(path):
            yield path.pinged
        elif any(sample.flow.is_transit for sample in first[path]):
            yield judge_loss(judge_protocols(path.pinged, first[path]), second.get(path, ()))
        elif path.pinged.small_us is None:
            yield path.pinged._replace(skipped=_FORBIDDEN.format(node=view.name))
        else:
            yield path.pinged


def _expects_errors(unused: Sequence[Address]) -> bool:
    """Returns False if a BGP daemon blackholes this node's unused addresses, as it then does on all nodes."""
    with Netlink() as netlink:
        return bool(unused) and not look_up(netlink, unused[0]).is_blocked


def _first_flows(path: Path, sources: Sequence[Address], targets: Sequence[Address]) -> Iterator[Flow]:
    node, sizes = path.pinged.node, cycle((path.echo.size_bytes, SMALL_BYTES))
    for source, target, size_bytes in zip(sources[:_ATTEMPTS], cycle(targets), sizes, strict=False):
        yield Flow(node, source, target, SYN)
        yield Flow(node, source, target, size_bytes)
        if path.forwards:
            yield Flow(node, path.echo.source, path.echo.target, SYN, is_transit=False)


def _rate_flows(path: Path, sources: Sequence[Address], first: Sequence[Sample]) -> Iterator[Flow]:
    """Yields the flows that measure the loss rate. They go only to addresses that are known to respond."""
    for flow in {it.flow.is_transit: it.flow for it in first if it.time_us is not None}.values():
        if flow.is_transit:
            for size_bytes in (SYN, SMALL_BYTES):
                yield from (Flow(path.pinged.node, source, flow.target, size_bytes) for source in sources)
        else:
            yield from [flow] * SAMPLES


def _send(flows: dict[Path, list[Flow]]) -> dict[Path, list[Sample]]:
    """Sends the flows of all paths together, ordered by source because each change of source takes time."""
    paths = {flow: path for path, some in flows.items() for flow in some}
    ordered = sorted((flow for some in flows.values() for flow in some), key=lambda flow: int(flow.source))
    samples: dict[Path, list[Sample]] = {path: [] for path in flows}
    for sample in send_flows(ordered, _TIMEOUT_S):
        samples[paths[sample.flow]].append(sample)
    return samples
