"""The log of the routes process."""

from __future__ import annotations

import io
import json
from dataclasses import replace

import pytest

from weaveipam.core.protocol.reports import Level, Report
from weaveipam.system.log import PlainLog

REPORT = Report(Level.WARNING, "daemon-away", (("why", "no daemon"), ("routes", 3)))


def test_lines_have_the_form_of_the_daemons() -> None:
    """A line has the time, the level and the event, and then the report's own fields."""
    out = io.StringIO()
    PlainLog("json", Level.INFO, out, clock=lambda: 1.5)(REPORT)

    line = json.loads(out.getvalue())
    assert list(line) == ["ts", "level", "event", "why", "routes"]
    assert line["ts"] == "1970-01-01T00:00:01.500000Z"


@pytest.mark.parametrize("style", ["json", "console"])
def test_what_stays_so_is_told_once(style: str) -> None:
    """A state is logged when it begins, and again only after another state."""
    out = io.StringIO()
    log = PlainLog(style, Level.INFO, out)

    for report in (None, REPORT, REPORT, None, REPORT, replace(REPORT, fields=())):
        log.update("daemon", report)

    assert out.getvalue().count("daemon-away") == 3


def test_quiet_reports_are_left_out() -> None:
    """Reports below the level are not written."""
    out = io.StringIO()
    PlainLog("json", Level.ERROR, out)(REPORT)

    assert out.getvalue() == ""
