"""The meaning of lost probes."""

from __future__ import annotations

from ipaddress import ip_address

import pytest

from weaveipam.routing.check.flows import SYN, Flow, Sample
from weaveipam.routing.check.packet_loss import (
    SAMPLES,
    ProbeResult,
    diagnose_losses,
    judge_loss,
    judge_protocols,
)

TCP = Flow("b", ip_address("10.32.0.1"), ip_address("10.32.1.1"), SYN)
HOST, SMALL, FULL = TCP._replace(is_transit=False), TCP._replace(size_bytes=84), TCP._replace(size_bytes=1450)


@pytest.mark.parametrize(
    ("ping_us", "passing", "expected"),
    [
        pytest.param(None, [TCP, SMALL, FULL], (5, 5, ""), id="default-deny"),
        pytest.param(9, [HOST], (5, 9, ""), id="icmp-errors-filtered"),
        pytest.param(None, [TCP, SMALL], (5, None, ""), id="small-mtu"),
        (9, [], (None, None, "TCP and UDP")),
        (9, [SMALL, FULL], (None, None, "TCP")),
        (9, [TCP, HOST], (None, None, "UDP")),
        (None, [], (None, None, "")),
    ],
)
def test_tcp_and_udp_overrule_ping(ping_us: int | None, passing: list[Flow], expected: object) -> None:
    """A path works if TCP and UDP pass, whether or not ping does."""
    samples = [Sample(flow, 5 if flow in passing else None) for flow in (TCP, HOST, SMALL, FULL)]

    result = judge_protocols(ProbeResult("b", 4, 1450, ping_us, ping_us), samples)

    assert expected == (result.small_us, result.full_us, result.lost_protocols)


@pytest.mark.parametrize(
    ("lost", "is_lossy"),
    [({TCP: 9, HOST: 9}, True), ({TCP: 9}, True), ({TCP: 2, HOST: 2}, False), ({TCP: 20, HOST: 0}, False)],
)
def test_only_heavy_loss_is_an_outage(lost: dict[Flow, int], *, is_lossy: bool) -> None:
    """Light loss and a rate limit for ICMP are no outage."""
    samples = [Sample(flow, None if n < lost[flow] else 5) for flow in lost for n in range(SAMPLES)]

    assert is_lossy == judge_loss(ProbeResult("b", 4, 1450, 9, 9), samples).is_lossy


def test_probes_that_pass_or_were_not_sent_are_no_finding() -> None:
    """Lost small probes are not a finding if large ones pass, because the loss is then random."""
    results = [
        ProbeResult("b", 4, 1450, 9, 9),
        ProbeResult("c", 4, 1450, None, 9),
        ProbeResult("d", 4, skipped="it is off"),
    ]

    assert [] == list(diagnose_losses(results, 6785))


@pytest.mark.parametrize(
    ("result", "kind", "words"),
    [
        (ProbeResult("b", 4, 1450, device="weaveipam0"), "packets-lost", "UDP port 6785"),
        (ProbeResult("b", 4, 1450, device="eth0"), "packets-lost", "unknown source addresses"),
        (ProbeResult("b", 4, 1450), "packets-lost", "no route"),
        (ProbeResult("b", 4, 1450, 9, passing_bytes=1370), "large-packets-lost", "set mtu = 1370"),
        (ProbeResult("b", 4, 1450, 9), "large-packets-lost", "Do not lower"),
        (ProbeResult("b", 4, 1450, 9, passing_bytes=1230), "large-packets-lost", "Do not lower"),
    ],
)
def test_the_cause_depends_on_the_way_and_the_size(result: ProbeResult, kind: str, words: str) -> None:
    """The cause of a loss depends on the path and size. One finding names the node with both families."""
    (report,) = diagnose_losses([result, result._replace(family=6)], 6785)

    assert report.kind == kind
    assert all(text in report.detail for text in (words, "b (IPv4 and IPv6)"))


@pytest.mark.parametrize(
    ("lost", "fine", "words"),
    [("c", "b", "Only c is affected"), ("bc", "", "This node is in every"), ("b", "", "between these nodes")],
)
def test_the_suspect_link_comes_before_a_lower_mtu(lost: str, fine: str, words: str) -> None:
    """The first step for lost large packets is harmless, and names the node that is in every lost pair."""
    results = [
        ProbeResult(name, 4, 1450, 9, 9 if name in fine else None, passing_bytes=1230) for name in lost + fine
    ]

    (report,) = diagnose_losses(results, 6785)

    assert report.detail.index(words) < report.detail.index("podNetwork.mtu=1230")
