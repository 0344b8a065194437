"""
Derives time series from the samples of a run, and collects them as JSON for the report's tooltips.

A `Sample` is the state of the cluster at one moment. The charts need series with one value per sample, such
as a rate or the median over all machines. The same series are embedded in the page, so that its script can
show the values under the mouse pointer.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from statistics import median
from typing import Any, NamedTuple

from simulations.report.formatting import count
from simulations.report.plot import downsample_indices
from simulations.simulator.outcome import Chart, Sample


class Line(NamedTuple):
    """A labelled time series with one value per sample. Each value holds until the next sample."""

    label: str
    values: Sequence[float]
    unit: str = ""
    """Either `bytes/s`, which the page's script scales, or a suffix to show after each value."""


class Spread(NamedTuple):
    """The minimum, median and maximum of a group of values, as three series with one entry per sample."""

    least: list[float]
    middle: list[float]
    most: list[float]

    @classmethod
    def of(cls, rows: Sequence[Sequence[float]]) -> Spread:
        """Summarizes one row of values per sample. An empty row counts as 0."""
        full = [row or (0,) for row in rows]
        return cls([min(row) for row in full], [median(row) for row in full], [max(row) for row in full])

    def lines(self, unit: str = "") -> list[Line]:
        """Returns the maximum, median and minimum as labelled series, in that order."""
        return [
            Line("most", self.most, unit),
            Line("median", self.middle, unit),
            Line("least", self.least, unit),
        ]


@dataclass(slots=True)
class Readings:
    """
    The tooltip data of one run.

    Several charts share the same sample times, so each list of times, called a *clock*, is stored only once.
    `clocks` has these lists by name. `plots` maps each chart's name to its series and to the name of their
    clock.
    """

    clocks: dict[str, list[float]] = field(default_factory=dict)
    plots: dict[str, dict[str, Any]] = field(default_factory=dict)

    def clock(self, name: str, samples: Sequence[Sample]) -> None:
        """Registers the times of these samples as the clock `name`."""
        self.clocks[name] = [_rounded(sample.at) for sample in samples]

    def add(self, plot: str, clock: str, lines: Sequence[Line]) -> None:
        """Registers the series of one chart, whose values belong to the times of `clock`."""
        series = [[line.label, line.unit, [_rounded(value) for value in line.values]] for line in lines]
        self.plots[plot] = {"clock": clock, "lines": series}

    def document(self) -> dict[str, Any]:
        """Returns the data in a form that can be serialized as JSON."""
        return {"clocks": self.clocks, "plots": self.plots}


def downsample(chart: Chart, most: int) -> list[Sample]:
    """Returns at most `most` of the run's samples, evenly spaced in time."""
    return [
        chart.samples[index]
        for index in downsample_indices([sample.at for sample in chart.samples], most - 1)
    ]


def peaks(chart: Chart, samples: Sequence[Sample], of: str) -> list[float]:
    """
    Returns the maximum of the attribute `of` between each of these samples and the next one.

    `samples` is a subset of the chart's samples. Taking the maximum keeps short spikes visible after
    downsampling.
    """
    maxima: list[float] = []
    index = -1
    for sample in chart.samples:
        if index + 1 < len(samples) and sample is samples[index + 1]:
            index += 1
            maxima.append(0.0)
        if maxima:
            maxima[-1] = max(maxima[-1], float(getattr(sample, of)))
    return maxima


def rates(totals: Sequence[float], samples: Sequence[Sample]) -> list[float]:
    """
    Converts a cumulative counter to a rate per second between consecutive samples.

    The last sample has no successor, so it repeats the previous rate.
    """
    per_second = [
        max(later - earlier, 0) / (after.at - before.at) if after.at > before.at else 0.0
        for earlier, later, before, after in zip(totals, totals[1:], samples, samples[1:], strict=False)
    ]
    return [*per_second, *(per_second[-1:] or [0.0])][: len(totals)]


def send_rates(chart: Chart, samples: Sequence[Sample]) -> Spread:
    """
    Returns the minimum, median and maximum bytes per second that nodes sent between consecutive samples.

    Only nodes that were running at both samples count. The last sample repeats the previous values.
    """
    rows = []
    for before, after in pairwise(samples):
        elapsed_s = after.at - before.at
        rows.append(
            [
                max(at(after.sent_bytes, index) - at(before.sent_bytes, index), 0) / elapsed_s
                for index in range(len(chart.machines))
                if elapsed_s > 0 and at(before.running, index) and at(after.running, index)
            ]
        )
    rows += rows[-1:] or [[]]
    return Spread.of(rows[: len(samples)])


def of_running(sample: Sample, values: Sequence[int]) -> list[int]:
    """Returns the values that belong to the machines that were running at this sample."""
    return [value for value, runs in zip(values, sample.running, strict=False) if runs]


def at(values: Sequence[int], index: int) -> int:
    """Returns the value of the machine with the index `index`, or 0 if the machine did not exist yet."""
    return values[index] if index < len(values) else 0


def describe_series(label: str, values: Sequence[float]) -> str:
    """Returns a sentence that gives the first value, the last value and the range of a series."""
    if not values:
        return f"No {label}."
    first, last = count(values[0]), count(values[-1])
    return f"{label}: {first} at first, {last} at the end, from {count(min(values))} to {count(max(values))}."


def _rounded(value: float) -> float:
    """Rounds to two decimals, and returns an integer if possible to keep the JSON short."""
    rounded = round(value, 2)
    return int(rounded) if rounded == int(rounded) else rounded
