"""How the routes process logs its findings, and prepares them for the daemon."""

from __future__ import annotations

import io

from weaveipam.core.protocol.findings import FINDINGS_MAX, Problem
from weaveipam.core.protocol.reports import Level, LoggedProblem, Report
from weaveipam.routing.check.findings import findings_of
from weaveipam.system.log import PlainLog


def overlap(pool: str) -> Problem:
    """A finding with a level and a field of its own."""
    return LoggedProblem("pool-overlaps", "move it", level=Level.ERROR, fields={"pool": pool})


def test_a_finding_lasts_until_it_is_cleared() -> None:
    """A finding lasts until its topic is resolved, whatever the log level."""
    log = PlainLog("json", Level.ERROR, io.StringIO())
    log.update("forwarding", Problem("forwarding-off", "set it"))
    log.update_all("pool", {"a": overlap("a"), "b": overlap("b")})
    assert len(findings_of(log.problems())) == 3

    log.update("forwarding", None)
    log.update_all("pool", {"b": overlap("b")})
    assert [Problem("pool-overlaps", "pool b: move it", "b", pools=("b",))] == findings_of(log.problems())


def test_a_finding_is_logged_once_under_its_kind() -> None:
    """The log line has the kind as its event, then the fields, and the detail as `why`."""
    stream = io.StringIO()
    log = PlainLog("json", Level.INFO, stream)
    for _ in range(2):
        log.update("forwarding", Problem("forwarding-off", "set it"))
        log.update("pool", overlap("a"))

    assert [line.partition(", ")[2] for line in stream.getvalue().splitlines()] == [
        '"level": "warning", "event": "forwarding-off", "why": "set it"}',
        '"level": "error", "event": "pool-overlaps", "pool": "a", "why": "move it"}',
    ]


def test_a_logged_warning_is_not_a_finding() -> None:
    """An edited configuration works, so its warning is only logged."""
    log = PlainLog("json", Level.INFO, io.StringIO())
    log.update("cni", Report.warning("cni-not-installed", why="kept"))

    assert [] == log.problems()


def test_findings_are_few_and_short() -> None:
    """Findings stay few and short and keep their advice, even with thousands of nodes or addresses."""
    nodes = LoggedProblem(
        "nodes-unreachable", "set the mode", level=Level.ERROR, fields={"nodes": "10.0.0.1 " * 5000}
    )
    addresses = [LoggedProblem("address-not-announced", "no link", fields={"address": n}) for n in range(100)]

    *some, last = findings_of([nodes, *addresses])

    assert (len(some), "95 more" in some[-1].detail) == (FINDINGS_MAX, True)
    assert last.detail.endswith("10.0.0.1 ...: set the mode")
    assert len(last.detail) < 200
