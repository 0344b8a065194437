"""The rule that `check --all` reports every lasting outage."""

from __future__ import annotations

import pytest

from simulations.testbeds.kubernetes.silent_outages import SilenceDetector


@pytest.mark.parametrize(
    ("unserved_s", "is_quiet", "is_violation"), [(70, True, False), (200, False, False), (90, True, True)]
)
def test_only_a_long_and_unreported_wait_is_a_violation(
    unserved_s: int, is_quiet: bool, is_violation: bool
) -> None:
    """A pod that starts soon after the minute, or whose outage is reported, breaks no rule."""
    detector, violations = SilenceDetector(), []
    for now in range(0, 300, 5):
        overdue = detector.note_unserved(["Pod a/b"] if now < unserved_s else [], now)
        violations += detector.note_check(overdue, now, is_quiet=is_quiet)

    assert bool(violations) == is_violation
