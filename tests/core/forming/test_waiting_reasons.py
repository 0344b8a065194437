"""The log says why a daemon waits, without filling up."""

from __future__ import annotations

from weaveipam.core.forming.waiting_reasons import REPEAT_S, WaitingReasons
from weaveipam.core.protocol.effects import Level, Report
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.wording import same_reason
from weaveipam.core.state.readiness import Readiness


def test_a_reason_is_logged_when_it_changes() -> None:
    """The reason for waiting is logged when it changes, and repeated once a minute."""
    readiness, why = Readiness(), ["seed b is silent"]
    reasons = WaitingReasons(readiness, lambda _now: Refusal(Reason.NOT_READY, why[-1]))

    assert [Report(Level.INFO, "waiting", (("detail", "seed b is silent"),))] == reasons.report_if_due(0)
    assert [] == reasons.report_if_due(REPEAT_S - 1)
    why.append("seed c is silent")
    assert 1 == len(reasons.report_if_due(REPEAT_S - 1))
    assert "seed c is silent" == readiness.reason
    assert [] == reasons.report_if_due(REPEAT_S + 1)
    assert 1 == len(reasons.report_if_due(2 * REPEAT_S))


def test_a_daemon_that_allocates_logs_no_reason() -> None:
    """A daemon that can allocate neither logs nor computes a reason for waiting."""
    reasons = WaitingReasons(Readiness(serving=True, admitted=True), lambda _now: 1 / 0)  # type: ignore[arg-type, return-value]

    assert [] == reasons.report_if_due(0)


def test_remaining_seconds_do_not_change_a_reason() -> None:
    """A different number of remaining seconds does not make a reason new, but other numbers do."""
    assert same_reason("serves alone in 4.8 s if", "serves alone in 0.3 s if")
    assert not same_reason("waits for node-1", "waits for node-2")
