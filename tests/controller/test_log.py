"""The log of the controller."""

from __future__ import annotations

from weaveipam.controller.log import REPEAT_S, Log
from weaveipam.core.protocol.effects import Level, Report
from weaveipam.kube.events import Event


def test_a_failure_that_lasts_is_not_repeated_at_once() -> None:
    """The same message is repeated only after a while. Another one is logged at once."""
    said: list[Report] = []
    now = [0.0]
    log = Log(said.append, lambda: now[0])

    for at in (0.0, 5.0, REPEAT_S - 1, REPEAT_S):
        now[0] = at
        log.api_failed(OSError("no answer"))
    log.daemon_failed(OSError("no daemon"))

    assert ["api-server-failed", "api-server-failed", "daemon-failed"] == [report.event for report in said]


def test_a_finding_is_as_loud_as_it_matters() -> None:
    """Findings that need an operator are warnings."""
    said: list[Report] = []
    log = Log(said.append)
    log.event(Event("RemovalWaits", "for b"))
    log.event(Event("NodeRemoved", "b", is_warning=False))

    assert [Level.WARNING, Level.INFO] == [report.level for report in said]
