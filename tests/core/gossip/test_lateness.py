"""A daemon counts as late while its timers repeatedly fire late."""

from __future__ import annotations

import math

import pytest

from weaveipam.core.gossip.lateness import LATE_MAX_S, ON_TIME_S, Lateness


def after(*delays_s: float) -> Lateness:
    """Returns the lateness after timers that fired with these delays, one per second."""
    lateness, now = Lateness(1.0), 0.0
    for delay_s in delays_s:
        due = now + 1.0
        now = due + delay_s
        lateness.measure(due, now)
    return lateness


def test_a_daemon_on_time_needs_no_timer() -> None:
    """Small timer delays do not count as lateness, and cause no further wake-ups."""
    lateness = after(*[ON_TIME_S / 2] * 10)

    assert (lateness.seconds, lateness.wake_at) == (0.0, math.inf)


def test_one_stall_changes_nothing() -> None:
    """A single pause or clock jump does not count as overload."""
    assert after(0.0, 3600.0).seconds == 0.0
    assert after(0.0, 3600.0, 0.0, 5.0, 0.0).seconds == 0.0


def test_lateness_follows_the_delay_up_to_a_limit() -> None:
    """Lateness follows the timer delay up to a limit, and timeouts and pauses grow with it."""
    lateness = after(*[0.3] * 10)

    assert lateness.seconds == pytest.approx(0.3 - ON_TIME_S, rel=0.01)
    assert lateness.round_trip_s > lateness.pause_s > lateness.seconds
    assert after(*[60.0] * 10).seconds == pytest.approx(LATE_MAX_S, rel=0.01)


def test_lateness_ends_by_its_own_timer() -> None:
    """Lateness ends by its own timer, independently of the probe rounds, which are long by then."""
    lateness = after(*[60.0] * 10)
    began = now = lateness.wake_at
    while lateness.wake_at < math.inf:
        now = lateness.wake_at
        lateness.measure(math.inf, now)

    assert lateness.seconds == 0.0
    assert 5 < now - began < 40
