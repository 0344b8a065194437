"""The report of `weaveipam netbox sync` in the daemon."""

from __future__ import annotations

from weaveipam.core.protocol.findings import Problem
from weaveipam.daemon.http.netbox_report import NetBoxReport


def test_a_report_expires() -> None:
    """The problems of a process that has stopped disappear, and each report replaces the previous one."""
    now = 100.0
    report = NetBoxReport(lambda: now)
    report.replace({"failed": "NetBox is down."}, 60)
    report.replace({"taken": "10.0.0.1 is taken."}, 60)

    now = 159.0
    assert report.problems() == (Problem("netbox-taken", "10.0.0.1 is taken."),)
    now = 160.0
    assert report.problems() == ()
