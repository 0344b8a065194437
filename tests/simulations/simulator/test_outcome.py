"""Percentiles in an outcome."""

from __future__ import annotations

import pytest

from simulations.simulator.outcome import percentiles


@pytest.mark.parametrize(
    ("count", "p50", "p99"), [(1, 1.0, 1.0), (2, 1.0, 2.0), (100, 50.0, 99.0), (101, 51.0, 100.0)]
)
def test_percentiles_are_nearest_ranks(count: int, p50: float, p99: float) -> None:
    """A percentile is the smallest value that is not below the given share of all values."""
    descending = [float(number) for number in range(count, 0, -1)]

    assert percentiles(descending) == {"p50": p50, "p99": p99, "max": count}


def test_percentiles_are_whole_milliseconds() -> None:
    """Percentiles are rounded to milliseconds, the precision of the measurement."""
    assert percentiles([0.12345]) == {"p50": 0.123, "p99": 0.123, "max": 0.123}


def test_of_nothing_there_are_no_percentiles() -> None:
    """Without values, the result is empty."""
    assert percentiles([]) == {}
