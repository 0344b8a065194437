"""
The time axis and the background that all charts of one run share.

The background shows network partitions (*cuts*) as shaded bands, and invariant violations as red lines.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from itertools import groupby

from simulations.report.markup import Markup, el, many
from simulations.report.plot import TimeAxis
from simulations.simulator.outcome import Mark, Outcome


@dataclass(frozen=True, slots=True)
class Context:
    """The background of a chart, divided into the two layers of `plot.Area`."""

    stretched: Markup
    upright: Markup


@dataclass(frozen=True, slots=True)
class Scene:
    """The time axis and events of one run, and the prefix of its element IDs."""

    ident: str
    """The prefix of every element ID of this run, which is unique within the page."""
    axis: TimeAxis
    marks: tuple[Mark, ...]
    """The run's events, in which `with_end_times` has given every network fault an end time."""
    cuts: tuple[tuple[float, float], ...]
    """The periods with a network partition in seconds, sorted and without overlaps."""
    violations: tuple[tuple[float, tuple[int, ...]], ...]
    """The time and the numbers (from 1) of the violations, with one entry per position on the axis."""

    @classmethod
    def of(cls, outcome: Outcome, ident: str) -> Scene:
        """Returns the scene of a run, with a time axis that covers all its events."""
        chart = outcome.chart
        moments = [outcome.virtual_seconds, *(violation.at for violation in outcome.violations)]
        if chart:
            moments += [sample.at for sample in chart.samples[-1:]]
            moments += [mark.at for mark in chart.marks]
        axis = TimeAxis(max(moments) if max(moments) > 0 else 1.0)
        marks = with_end_times(chart.marks if chart else (), axis.end)
        return cls(ident, axis, marks, _partition_periods(marks), _group_violations(outcome, axis))

    def context(self, height_px: int, *, shaded: bool = True) -> Context:
        """Returns the background for a chart of this height. Partitions are shaded or only outlined."""
        cuts = [(self.axis.x(begin), self.axis.x(end)) for begin, end in self.cuts]
        shape = "M{0} 0H{1}V{2}H{0}z" if shaded else "M{0} 0V{2}M{1} 0V{2}"
        path = "".join(shape.format(left, max(right, left + 1), height_px) for left, right in cuts)
        stretched = Markup()
        if path:
            kind = "cut-band" if shaded else "cut-edge"
            stretched = el("path", d=path, class_=kind, vector_effect="non-scaling-stroke")
        lines = many(
            el("line", x1=self.axis.percent(at), x2=self.axis.percent(at), y2=height_px, class_="violated")
            for at, _ in self.violations
        )
        return Context(stretched, lines)


def with_end_times(marks: Sequence[Mark], end: float) -> tuple[Mark, ...]:
    """
    Returns the marks with an end time for every network fault, which is at most the time of the next repair.

    A `cut` mark without machines and without an end time stands for a repair of the network, and is omitted
    from the result. A fault that has no end time and is never repaired lasts until `end`.
    """
    healings = sorted(mark.at for mark in marks if _is_repair(mark))
    result = []
    for mark in marks:
        if mark.kind in ("cut", "slow") and not _is_repair(mark):
            healed = next((at for at in healings if at > mark.at), end)
            until = healed if mark.until is None else min(mark.until, healed)
            result.append(replace(mark, until=until))
        elif not _is_repair(mark):
            result.append(mark)
    return tuple(result)


def _is_repair(mark: Mark) -> bool:
    return mark.kind == "cut" and not mark.machines and mark.until is None


def _partition_periods(marks: Sequence[Mark]) -> tuple[tuple[float, float], ...]:
    """Returns the periods of all network partitions, with overlapping and adjacent periods merged."""
    times = sorted((mark.at, mark.until) for mark in marks if mark.kind == "cut" and mark.until is not None)
    merged: list[tuple[float, float]] = []
    for begin, end in times:
        if merged and begin <= merged[-1][1]:
            merged[-1] = (merged[-1][0], max(merged[-1][1], end))
        else:
            merged.append((begin, end))
    return tuple(merged)


def _group_violations(outcome: Outcome, axis: TimeAxis) -> tuple[tuple[float, tuple[int, ...]], ...]:
    """Numbers the violations, and groups those that fall on the same position of the axis."""
    numbered = sorted((violation.at, number) for number, violation in enumerate(outcome.violations, 1))
    places = []
    for _, same in groupby(numbered, key=lambda pair: axis.x(pair[0])):
        group = list(same)
        places.append((group[0][0], tuple(number for _, number in group)))
    return tuple(places)
