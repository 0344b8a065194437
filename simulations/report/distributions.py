"""
Draws the distribution charts of a report: convergence times, and bytes sent per machine.

Horizontal positions are in plot units, which run from 0 to `plot.WIDTH`.
"""

from __future__ import annotations

import math
from bisect import bisect_right
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from itertools import pairwise

from simulations.report.formatting import count, duration, noun, size
from simulations.report.markup import Markup, el, many
from simulations.report.palette import Palette
from simulations.report.plot import WIDTH, Area, Scale, Tick, draw, grid_lines, percent, scale_for, shape
from simulations.report.readings import at
from simulations.simulator.outcome import Chart

HEIGHT_PX = 150
BINS_PER_DECADE = 8
SHORTEST_S = 0.001
"""The shortest time on the axis. Shorter times are rounded up to it."""
NAMED_COLUMNS_MAX = 16
"""The most machines for which the columns are labelled with names."""
_FACTORS = ((2, (1, 2, 5)), (4, (1, 3)))
"""
The multiples of a power of ten that get a tick, each for an axis of at most the given number of decades.
"""
GAP = 3
"""The padding on each side of a column, in plot units."""


@dataclass(frozen=True, slots=True)
class LogAxis:
    """
    A logarithmic time axis that is divided into histogram bins of equal width.

    `first` and `last` are the numbers of the outer bin edges, where edge 0 is at one second.
    """

    first: int
    last: int

    @classmethod
    def of(cls, times_s: Sequence[float]) -> LogAxis:
        """Returns an axis that covers these times and spans at least half a decade."""
        # The small offset keeps rounding errors from moving a time on a bin edge into the previous bin.
        first = math.floor(_bins(min(times_s)) + 1e-9)
        last = math.floor(_bins(max(times_s)) + 1e-9) + 1
        return cls(first, max(last, first + BINS_PER_DECADE // 2))

    @property
    def edges(self) -> list[float]:
        """The start of each bin, and the end of the last one, in seconds."""
        return [10 ** (edge / BINS_PER_DECADE) for edge in range(self.first, self.last + 1)]

    def share(self, seconds: float) -> float:
        """Returns the position of a time as a fraction of the axis length."""
        return min(max((_bins(seconds) - self.first) / (self.last - self.first), 0.0), 1.0)

    def x(self, seconds: float) -> int:
        """Returns the position of a time in plot units."""
        return round(WIDTH * self.share(seconds))

    @property
    def ticks(self) -> tuple[Tick, ...]:
        """A tick at each power of ten, and at some of their multiples if the axis spans few decades."""
        edges = self.edges
        decades = (self.last - self.first) / BINS_PER_DECADE
        factors = next((candidates for decades_max, candidates in _FACTORS if decades <= decades_max), (1,))
        powers = range(math.floor(math.log10(edges[0])), math.ceil(math.log10(edges[-1])) + 1)
        times = [factor * 10.0**power for power in powers for factor in factors]
        inside = [seconds for seconds in times if edges[0] * 0.999 <= seconds <= edges[-1] * 1.001]
        return tuple(Tick(self.share(seconds), duration(seconds)) for seconds in inside)


def _bins(seconds: float) -> float:
    """Returns the position of a time on the logarithmic axis, in bins from one second."""
    return math.log10(max(seconds, SHORTEST_S)) * BINS_PER_DECADE


def draw_convergences(times_s: Sequence[float], percentiles: Mapping[str, float], ident: str) -> Markup:
    """
    Draws a histogram and the cumulative distribution of the times that the daemons needed to converge.

    Args:
        times_s: The convergence times in seconds, in any order.
        percentiles: Their `p50`, `p99` and `max` in seconds, as in `Outcome.convergence_seconds`.
        ident: An element ID that is unique within the page.
    """
    periods = noun(len(times_s), "period of disagreement", "periods of disagreement") + " in all phases"
    title = "Convergence time"
    if not times_s:
        note = el("p", "Connected daemons always had the same rings.", class_="note")
        return el("figure", el("figcaption", el("b", title)), note)
    axis = LogAxis.of(times_s)
    ordered = sorted(max(seconds, SHORTEST_S) for seconds in times_s)
    bars, scale = _draw_histogram(ordered, axis)
    named = [(name, percentiles[name]) for name in ("p50", "p99", "max") if name in percentiles]
    area = Area(
        ident=ident,
        title=title,
        text=f"{periods}; {', '.join(f'{name} {duration(seconds)}' for name, seconds in named)}.",
        height_px=HEIGHT_PX,
        ticks=axis.ticks,
        stretched=many([bars, shape(_distribution_path(ordered, axis), "line-ecdf")]),
        upright=many(_draw_quantile(name, seconds, axis, row) for row, (name, seconds) in enumerate(named)),
        values=grid_lines(scale),
        kind="spread",
    )
    legend = el(
        "span",
        el("span", el("i", class_="swatch column"), "periods"),
        el("span", el("i", class_="swatch line-ecdf"), "cumulative share, 0 to 100%"),
        class_="key",
        aria_hidden="true",
    )
    return el("figure", el("figcaption", el("b", title), " ", el("span", periods), legend), draw(area))


def _draw_histogram(ordered: Sequence[float], axis: LogAxis) -> tuple[Markup, Scale]:
    """Draws the histogram of sorted times, and returns it with the scale of its y axis."""
    edges = axis.edges
    below = [0, *(bisect_right(ordered, edge * (1 + 1e-9)) for edge in edges[1:])]
    counts = [high - low for low, high in pairwise(below)]
    # Leave room above the columns for the quantile labels.
    scale = scale_for([max(counts) * 1.3], HEIGHT_PX)
    bars = many(
        _draw_column(
            axis.x(low),
            axis.x(high),
            scale.y(number),
            "column",
            f"{duration(low)} to {duration(high)}\n{count(number)} of {count(len(ordered))}",
        )
        for low, high, number in zip(edges, edges[1:], counts, strict=False)
        if number
    )
    return bars, scale


def _distribution_path(ordered: Sequence[float], axis: LogAxis) -> str:
    """Returns the SVG path of the cumulative distribution, which rises from the bottom to the top."""
    path = [f"M0 {HEIGHT_PX}"]
    x = 0
    for index, seconds in enumerate(ordered, 1):
        here = axis.x(seconds)
        if index == len(ordered) or axis.x(ordered[index]) > here:
            path.append(f"H{here}V{HEIGHT_PX * (1 - index / len(ordered)):.1f}")
            x = here
    return "".join(path) + (f"H{WIDTH}" if x < WIDTH else "")


def _draw_quantile(name: str, seconds: float, axis: LogAxis, row: int) -> Markup:
    """Draws a labelled vertical line for a quantile. Each `row` puts the label one line further down."""
    share = axis.share(seconds)
    x = percent(share)
    right = share > 0.7  # noqa: PLR2004 - further right, the label would overflow
    text = el(
        "text",
        f"{name} {duration(seconds)}",
        x=x,
        dx=-5 if right else 5,
        y=12 + 14 * row,
        class_="quantile end" if right else "quantile",
    )
    return many([el("line", x1=x, x2=x, y2=HEIGHT_PX, class_="quantile"), text])


def _draw_column(left: int, right: int, y: float, kind: str, tooltip: str) -> Markup:
    gap = GAP if right - left > 4 * GAP else 0
    path = f"M{left + gap} {HEIGHT_PX}V{y:g}H{right - gap}V{HEIGHT_PX}z"
    return el("path", d=path, class_=kind, data_t=tooltip)


def draw_totals(chart: Chart, palette: Palette, ident: str) -> Markup:
    """Draws a column for each machine, showing the bytes that it has sent up to the last sample."""
    last = chart.samples[-1].sent_bytes if chart.samples else ()
    totals = [at(last, index) for index in range(len(chart.machines))]
    scale = scale_for(totals, HEIGHT_PX)
    edges = [round(WIDTH * index / max(len(totals), 1)) for index in range(len(totals) + 1)]
    columns = many(
        _draw_column(left, right, scale.y(total), palette.of_machine(name), f"{name}\n{size(total)}")
        for name, total, left, right in zip(chart.machines, totals, edges, edges[1:], strict=False)
    )
    named = len(totals) <= NAMED_COLUMNS_MAX
    names = tuple(
        Tick((index + 0.5) / len(totals), name) for index, name in enumerate(chart.machines) if named
    )
    most = max(zip(totals, chart.machines, strict=True), default=(0, ""))
    area = Area(
        ident=ident,
        title="Bytes sent by machine",
        text=f"{size(sum(totals))} in total; {most[1]} sent the most, {size(most[0])}.",
        height_px=HEIGHT_PX,
        ticks=names,
        stretched=columns,
        values=grid_lines(scale),
        kind="spread totals",
    )
    unit = f"{size(sum(totals))} in total"
    return el("figure", el("figcaption", el("b", "Bytes sent by machine"), " ", el("span", unit)), draw(area))
