"""The times of `weaveipam history`. `tests/e2e/test_history.py` runs the command."""

from __future__ import annotations

from datetime import UTC, datetime

import pytest

from weaveipam.cli.timestamps import parse_period


@pytest.mark.parametrize(
    ("text", "first", "last"),
    [
        ("2026-12-22 utc", "22T00:00:00", "22T23:59:59"),
        ("2026-12-22 9:03Z", "22T09:03:00", "22T09:03:59"),
        ("2026-12-22T14:03:10.123456789Z", "22T14:03:10", "22T14:03:10"),
        (" 2026-12-22 23:03:10 -0500 ", "23T04:03:10", "23T04:03:10"),
        ("2026-12-22T09:03-05:00", "22T14:03:00", "22T14:03:59"),
        ("2026-12-22 09:00-0500", "22T14:00:00", "22T14:00:59"),
        ("2026-12-22 09:00-1000", "22T19:00:00", "22T19:00:59"),
        ("2026-12-22 09:03:10-03:30", "22T12:33:10", "22T12:33:10"),
        ("2026/12/22 14:03:10 UTC", "22T14:03:10", "22T14:03:10"),
        ("[22/Dec/2026:14:03:10 +0100]", "22T13:03:10", "22T13:03:10"),
        ("Date: Tue, 22 Dec 2026 14:03:10 +0100 (CET)", "22T13:03:10", "22T13:03:10"),
        ("Wed Dec  2 14:03:10 UTC 2026", "02T14:03:10", "02T14:03:10"),
        ("1797944590", "22T13:03:10", "22T13:03:10"),
        ("1797944590123", "22T13:03:10", "22T13:03:10"),
        ("@1797944590.5", "22T13:03:10", "22T13:03:10"),
    ],
)
def test_a_time_is_as_long_as_its_last_unit(text: str, first: str, last: str) -> None:
    """A timestamp in any common log format denotes an interval as long as its smallest unit."""
    assert (f"2026-12-{first}Z", f"2026-12-{last}Z") == parse_period(text)


def test_a_time_without_a_year_or_zone_is_the_latest_local_one() -> None:
    """A time without a year or zone is the latest such local time, so December in January means last year."""
    now = datetime(2027, 1, 5, tzinfo=UTC)

    assert parse_period("2026-12-22 14:03:10") == parse_period("Dec 22 14:03:10", now)
    assert parse_period("2027-01-04 14:03:10") == parse_period("Jan  4 14:03:10", now)
    assert parse_period("2025-12-22 14:03:10") == parse_period("[Mon Dec 22 14:03:10.123456 2025]", now)


@pytest.mark.parametrize(
    ("text", "why"),
    [
        *((text, "expected a time") for text in ("yesterday", "14:03", "01/02/2026", "20261222")),
        ("2026-12-22 14:03 CST", "CST is ambiguous"),
        ("2026-13-01", "month"),
        ("2026-12-28 14:00-15:00", "--since"),
        ("2026-12-28 09:00-10:00", "range or a UTC offset"),
        ("2026-12-28 09:00-10", "range or a UTC offset"),
        ("2026-12-28 14:00-1500", "not the UTC offset"),
        ("2026-12-28 14:00:00-15:00", "not the UTC offset"),
    ],
)
def test_an_ambiguous_time_is_rejected(text: str, why: str) -> None:
    """An ambiguous time is rejected with an error that explains why."""
    with pytest.raises(ValueError, match=why):
        parse_period(text)
