"""
The frame, axes and path helpers that all charts share.

A chart consists of a *gutter*, which is the left margin for labels, and a plot *area* whose width follows the
page. The area has two layers. Shapes in the `stretched` layer scale with the width, and their x coordinates
are *plot units* from 0 to `WIDTH`. Text and icons in the `upright` layer keep their size, and their x
coordinates are percentages. In both layers, y is in pixels from the top.
"""

from __future__ import annotations

import math
from bisect import bisect_left
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from simulations.report.formatting import number
from simulations.report.markup import NOTHING, Child, Markup, el, many

WIDTH = 2000
"""The width of a plot area in plot units."""

AXIS_PX = 18
"""The height in pixels of the x axis labels below a plot area."""

_STEPS_S = (
    0.1, 0.2, 0.5, 1, 2, 5, 10, 20, 30, 60, 120, 300, 600, 1200, 1800,
    3600, 7200, 10800, 21600, 43200, 86400, 172800, 432000,
)  # fmt: skip
"""The possible distances between the ticks of a time axis, in seconds."""
_TICKS_MAX = 12

EPSILON = 1e-9
"""The largest value that counts as 0 when a scale is chosen."""

EDGE = 0.96
"""The fraction of the width beyond which a centred tick label would overflow the chart."""


@dataclass(frozen=True, slots=True)
class Tick:
    """A labelled position on an axis."""

    share: float
    """The position as a fraction of the axis length."""
    text: str


@dataclass(frozen=True, slots=True)
class TimeAxis:
    """A linear x axis in virtual seconds."""

    end: float
    """The time at the right edge, which must be positive. The left edge is at 0."""

    def x(self, seconds: float) -> int:
        """Returns the position of a time in plot units, clamped to the area."""
        return round(WIDTH * self._share(seconds))

    def percent(self, seconds: float) -> str:
        """Returns the position of a time as a percentage of the area's width, clamped to the area."""
        return percent(self._share(seconds))

    def _share(self, seconds: float) -> float:
        return min(max(seconds / self.end, 0.0), 1.0)

    @property
    def ticks(self) -> tuple[Tick, ...]:
        """The ticks of the axis, at round times that divide it into at most twelve steps."""
        step = next((step for step in _STEPS_S if 1 <= self.end / step <= _TICKS_MAX), self.end / _TICKS_MAX)
        places = (index * step for index in range(int(self.end / step) + 1))
        return tuple(Tick(seconds / self.end, _tick_label(seconds, step)) for seconds in places)


@dataclass(frozen=True, slots=True)
class Scale:
    """A linear y axis."""

    top: float
    """The value at the top edge, which must be positive. The bottom edge is at 0."""
    height_px: float

    def y(self, value: float) -> float:
        """Returns the position of a value in pixels from the top, rounded to one decimal."""
        return round(self.height_px * (1 - min(max(value / self.top, 0.0), 1.0)), 1)


def scale_for(values: Iterable[float], height_px: float) -> Scale:
    """Returns a scale that starts at 0 and includes all these values."""
    top = max(values, default=0.0)
    return Scale(_round_up(top * 1.02) if top > EPSILON else 1.0, height_px)


def round_values(scale: Scale, ticks: int = 3) -> list[float]:
    """Returns about `ticks` round values between 0 and the top of the scale."""
    step = _round_up(scale.top / ticks)
    return [index * step for index in range(math.floor(scale.top / step + 1e-9) + 1)]


def percent(share: float) -> str:
    """Formats a fraction as a CSS or SVG percentage."""
    shown = f"{100 * share:.2f}".rstrip("0").rstrip(".")
    return f"{shown}%"


@dataclass(frozen=True, slots=True, kw_only=True)
class Area:
    """The contents of a chart."""

    ident: str
    """An element ID that is unique within the page."""
    title: str
    text: str
    """A description of the chart for screen readers."""
    height_px: int
    ticks: tuple[Tick, ...]
    """The ticks of the x axis."""
    stretched: Markup
    """
    The shapes that stretch with the page, with x in plot units and y in pixels. Text does not belong here.
    """
    upright: Markup = NOTHING
    """The elements that keep their size, with x in percent and y in pixels."""
    values: Sequence[tuple[float, str]] = ()
    """The horizontal grid lines, each as its distance in pixels from the top and its label in the gutter."""
    names: Markup = NOTHING
    """Additional elements for the gutter."""
    data: tuple[tuple[str, str], ...] = ()
    """The `data-` attributes that the page's script uses to find the values for tooltips."""
    kind: str = ""
    """Additional CSS classes."""


def draw(area: Area) -> Markup:
    """Draws a chart: the gutter, the plot area, and the labels of the x axis."""
    height = area.height_px
    total_height = height + (AXIS_PX if area.ticks else 0)
    gutter = el(
        "svg",
        many(
            el("text", text, x="100%", dx=-6, y=_px(max(y + 3.5, 9)), class_="end") for y, text in area.values
        ),
        area.names,
        class_="gutter",
        height=total_height,
        aria_hidden="true",
    )
    lines = many(el("line", x2="100%", y1=_px(y), y2=_px(y), class_="rule") for y, _ in area.values)
    inner = el(
        "svg",
        area.stretched,
        viewBox=f"0 0 {WIDTH} {height}",
        preserveAspectRatio="none",
        width="100%",
        height=height,
        class_="shapes",
    )
    body = el(
        "svg",
        el("title", area.title, id=f"{area.ident}-t"),
        el("desc", area.text, id=f"{area.ident}-d"),
        _ticks(area.ticks, height),
        lines,
        inner,
        area.upright,
        el("line", y2=height, class_="cross"),
        class_="area",
        height=total_height,
        role="img",
        aria_labelledby=f"{area.ident}-t {area.ident}-d",
    )
    attributes = {f"data-{key}": value for key, value in area.data}
    return el("div", gutter, body, class_=f"plot {area.kind}".strip(), **attributes)


def _ticks(ticks: Sequence[Tick], height: int) -> Markup:
    drawn: list[Child] = []
    for index, tick in enumerate(ticks):
        x = percent(tick.share)
        if tick.share == 0:
            side = "start"
        elif tick.share > EDGE:
            side = "end"
        else:
            side = "middle"
        odd = " odd" if index % 2 else ""
        drawn += [
            el("line", x1=x, x2=x, y2=height, class_="rule" + odd),
            el("text", tick.text, x=x, y=height + 13, class_=side + odd),
        ]
    return many(drawn)


def grid_lines(scale: Scale, ticks: int = 3, *, unit: str = "") -> list[tuple[float, str]]:
    """Returns the grid lines for a scale, in the form that `Area.values` expects."""
    return [(scale.y(value), format_compact(value) + unit) for value in round_values(scale, ticks)]


def format_compact(value: float) -> str:
    """Formats a value compactly, such as 12k for 12,000."""
    for factor, letter in ((1e12, "T"), (1e9, "G"), (1e6, "M"), (1e3, "k")):
        if value >= factor:
            return number(value / factor) + letter
    return number(value)


def step_path(points: Sequence[tuple[int, float]], end: int) -> str:
    """
    Returns the SVG path of a step line, in which each value holds until the next point.

    The last value extends to `end`. The points have x in plot units and y in pixels.
    """
    if not points:
        return ""
    x, y = points[0]
    path = [f"M{x} {_px(y)}"]
    for next_x, next_y in points[1:]:
        if next_y != y and next_x > x:
            path.append(f"H{next_x}V{_px(next_y)}")
            y = next_y
        elif next_y != y:
            path.append(f"V{_px(next_y)}")
            y = next_y
        x = next_x
    return "".join(path) + f"H{end}"


def step_area_path(upper: Sequence[tuple[int, float]], lower: Sequence[tuple[int, float]], end: int) -> str:
    """Returns a closed SVG path between two step lines that have the same x coordinates."""
    if not upper:
        return ""
    # Trace the lower line from right to left, to close the shape.
    back = [f"V{_px(lower[-1][1])}"]
    for (x, y), (_, before) in zip(reversed(lower), [*reversed(lower[:-1]), lower[0]], strict=True):
        back.append(f"H{x}" + (f"V{_px(before)}" if before != y else ""))
    return step_path(upper, end) + "".join(back) + "Z"


def shape(path: str, classes: str, **attributes: str | int | None) -> Markup:
    """Returns a path element whose stroke width is not affected by stretching."""
    return el("path", d=path, class_=classes, vector_effect="non-scaling-stroke", **attributes)


def downsample_indices(times: Sequence[float], most: int) -> list[int]:
    """Downsamples ascending times, and returns the indices of at most `most` + 1 evenly spaced ones."""
    if len(times) <= most:
        return list(range(len(times)))
    first, span = times[0], times[-1] - times[0]
    # Rounding can put the last target time after the end of the list.
    last = len(times) - 1
    return sorted({min(bisect_left(times, first + span * index / most), last) for index in range(most + 1)})


def _px(value: float) -> str:
    shown = f"{value:.1f}"
    return shown.removesuffix(".0")


def _round_up(value: float) -> float:
    """Rounds up to 1, 1.5, 2, 2.5, 3, 4, 5, 6, 8 or 10 times a power of ten."""
    power = 10.0 ** math.floor(math.log10(value))
    return next(
        (f * power for f in (1, 1.5, 2, 2.5, 3, 4, 5, 6, 8, 10) if f * power >= value * (1 - 1e-9)), value
    )


def _tick_label(seconds: float, step: float) -> str:
    """Formats a tick label, in a unit that suits the `step` between ticks."""
    if step < 60 and seconds < 180:  # noqa: PLR2004 - use seconds in short runs
        return f"{number(seconds)} s" if seconds == 0 or step < 1 else f"{seconds:.0f} s"
    if step < 3600:  # noqa: PLR2004 - use clock notation for steps below an hour
        hours, rest = divmod(round(seconds), 3600)
        clock = f"{rest // 60:02}:{rest % 60:02}" if hours else f"{rest // 60}:{rest % 60:02}"
        return f"{hours}:{clock}" if hours else clock
    if step < 86400:  # noqa: PLR2004 - use hours for steps below a day
        days, hours = divmod(round(seconds) // 3600, 24)
        return f"{days} d {hours} h" if days else f"{hours} h"
    return f"{seconds / 86400:.0f} d"
