"""Series of values from samples."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

import pytest

from simulations.report.readings import (
    Line,
    Readings,
    Spread,
    describe_series,
    downsample,
    of_running,
    peaks,
    rates,
    send_rates,
)
from simulations.simulator.outcome import Chart, Outcome


@pytest.fixture
def chart(make_outcome: Callable[..., Outcome]) -> Chart:
    """The chart of a run of one minute."""
    made = make_outcome().chart
    assert made is not None
    return made


def test_rates_are_growth_each_second(chart: Chart) -> None:
    """Rates are never negative. The last sample repeats the rate before it."""
    samples = [replace(chart.samples[0], at=at) for at in (0.0, 2.0, 3.0)]
    assert rates([0, 10, 4], samples) == [5.0, 0.0, 0.0]
    assert rates([3], samples[:1]) == [0.0]
    assert rates([], []) == []


def test_peaks_survive_thinning(chart: Chart) -> None:
    """The highest value is among the peaks, however few samples are picked."""
    few = downsample(chart, 5)
    values = peaks(chart, few, "opinions")
    assert len(few) == len(values) == 5
    assert max(values) == max(sample.opinions for sample in chart.samples)


def test_only_running_nodes_count_as_senders(chart: Chart) -> None:
    """A node that is down at either end of an interval is left out."""
    before, after = (
        replace(chart.samples[0], at=at, running=running, sent_bytes=sent)
        for at, running, sent in ((0.0, (True, True, False), (0, 0, 0)), (2.0, (True, True, True), (8, 4)))
    )
    two = replace(chart, machines=("a", "b", "c"))
    assert send_rates(two, [before, after]) == Spread([2.0, 2.0], [3.0, 3.0], [4.0, 4.0])
    assert of_running(before, (5, 6, 7)) == [5, 6]


def test_what_is_told_is_short(chart: Chart) -> None:
    """Numbers in the page have at most two decimals, and whole numbers have none."""
    readings = Readings()
    readings.clock("full", chart.samples[:2])
    readings.add("x", "full", [Line("used", [1.0, 1 / 3], "/s")])
    assert readings.document() == {
        "clocks": {"full": [0, 1]},
        "plots": {"x": {"clock": "full", "lines": [["used", "/s", [1, 0.33]]]}},
    }


def test_a_course_says_where_a_line_goes() -> None:
    """The description of a line has its first, last, lowest and highest value."""
    assert describe_series("Used", [1, 9000, 4]) == "Used: 1 at first, 4 at the end, from 1 to 9,000."
    assert describe_series("Used", []) == "No Used."
