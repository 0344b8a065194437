"""Numbers in a readable form."""

from __future__ import annotations

from math import inf

import pytest

from simulations.report.formatting import count, duration, moment, noun, number, reading, size, times


@pytest.mark.parametrize(
    ("seconds", "text"),
    [
        (0, "0 ms"),
        (0.0123, "12.3 ms"),
        (0.1, "0.1 s"),
        (1.42, "1.42 s"),
        (90, "90 s"),
        (600, "10 min"),
        (7200, "2 h"),
        (604800, "7 d"),
    ],
)
def test_a_duration_has_the_unit_that_suits_it(seconds: float, text: str) -> None:
    """Durations are in milliseconds to days, with at most three digits."""
    assert duration(seconds) == text


@pytest.mark.parametrize(
    ("seconds", "text"),
    [
        (21.6, "21.60 s"),
        (119.999, "120.00 s"),
        (125.25, "2:05.2"),
        (179.96, "3:00.0"),
        (3661, "1:01:01.0"),
        (90061.04, "1 d 1:01:01.0"),
    ],
)
def test_a_moment_is_a_clock_in_longer_runs(seconds: float, text: str) -> None:
    """Times are in seconds for two minutes, and then in hours, minutes and seconds. Seconds never show 60."""
    assert moment(seconds) == text


def test_counts_have_their_thousands_apart() -> None:
    """Counts have thousands separators, both alone and with a noun."""
    assert count(48211) == "48,211"
    assert [noun(1, "run"), noun(2000, "run"), noun(2, "spell", "spells apart")] == [
        "1 run",
        "2,000 runs",
        "2 spells apart",
    ]
    assert [times(0), times(1), times(31)] == ["never", "once", "31 times"]


def test_sizes_go_by_thousands() -> None:
    """Sizes are in bytes to terabytes, with at most three digits."""
    assert [size(0), size(612.5), size(999.9), size(374_000), size(2e13)] == [
        "0 B",
        "612 B",
        "1 kB",
        "374 kB",
        "20 TB",
    ]
    assert [number(0), number(0.126), number(12.34), number(1234.5)] == ["0", "0.13", "12.3", "1,234"]


@pytest.mark.parametrize(
    ("value", "unit", "text"),
    [
        (None, "s", ""),
        (inf, "s", "never"),
        (0.1234, "s", "123 ms"),
        (0.0000123, "s", "12.3 µs"),
        (11.61, "x", "11.6x"),
        (12.34, "s", "12.3 s"),
        (3600.0, "s", "3,600 s"),
        (0.0, "", "0"),
        (512.0, "B", "512 B"),
        (2_345_678.0, "B", "2.35 MB"),
        (224.6, "B/s", "225 B/s"),
        (2.004, "/s", "2/s"),
    ],
)
def test_values_have_three_digits_and_a_unit(value: float | None, unit: str, text: str) -> None:
    """The unit depends on the size of the value."""
    assert reading(value, unit) == text
