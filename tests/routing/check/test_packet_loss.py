"""The meaning of lost probes."""

from __future__ import annotations

import pytest

from weaveipam.routing.check.packet_loss import ProbeResult, diagnose_losses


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
        (ProbeResult("b", 4, 1450, 9), "large-packets-lost", "Set a lower mtu"),
    ],
)
def test_the_cause_depends_on_the_way_and_the_size(result: ProbeResult, kind: str, words: str) -> None:
    """The cause of a loss depends on the path and size. One finding names the node with both families."""
    (report,) = diagnose_losses([result, result._replace(family=6)], 6785)

    assert report.event == kind
    assert all(text in str(report.fields) for text in (words, "b (IPv4 and IPv6)"))
