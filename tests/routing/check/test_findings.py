"""Which reports are findings."""

from __future__ import annotations

import io

from weaveipam.core.protocol.findings import FINDINGS_MAX, Problem
from weaveipam.core.protocol.reports import Level, Report
from weaveipam.routing.check.findings import findings_of
from weaveipam.system.log import PlainLog


def test_a_finding_lasts_as_long_as_its_report() -> None:
    """A finding lasts as long as its report, whatever the log level."""
    log = PlainLog("json", Level.ERROR, io.StringIO())
    log.update("forwarding", Report.warning("forwarding-off", why="set it"))
    log.update_all("pool", {name: Report.error("pool-overlaps", pool=name, why="move it") for name in "ab"})
    assert len(findings_of(log.standing())) == 3

    log.update("forwarding", None)
    log.update_all("pool", {"b": Report.error("pool-overlaps", pool="b", why="move it")})
    assert [Problem("pool-overlaps", "pool b: move it", "b")] == findings_of(log.standing())


def test_reports_without_an_outage_are_no_findings() -> None:
    """An edited configuration works and is not a finding, but one that cannot be written is."""
    harmless = [Report.info("cni-installed"), Report.warning("cni-not-installed", why="kept")]

    assert [] == findings_of(harmless)
    assert [Problem("cni-not-installed", "full")] == findings_of(
        [Report.error("cni-not-installed", why="full")]
    )


def test_findings_are_few_and_short() -> None:
    """Findings stay few and short and keep their advice, even with thousands of nodes or addresses."""
    nodes = Report.error("nodes-unreachable", nodes="10.0.0.1 " * 5000, why="set the mode")
    addresses = [Report.warning("address-not-announced", address=n, why="no link") for n in range(100)]

    *some, last = findings_of([nodes, *addresses])

    assert (len(some), "95 more" in some[-1].detail) == (FINDINGS_MAX, True)
    assert last.detail.endswith("10.0.0.1 ...: set the mode")
    assert len(last.detail) < 200
