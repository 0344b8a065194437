"""
The frame that every chart shares: a gutter with names or values, and an area that stretches with the page.

Times are percentages of the area's width, so that shapes stretch while text and signs keep their size;
heights are pixels.  Inside `stretched` geometry, x runs from 0 to WIDTH.
"""

from __future__ import annotations

import math
from bisect import bisect_left
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from simulations.report.formatting import number
from simulations.report.markup import NOTHING, Child, Markup, el, many

WIDTH = 2000
"""Units from the left edge of an area to its right edge."""

AXIS_PX = 18
"""Height below an area for the labels of its x axis."""

_STEPS_S = (
    0.1, 0.2, 0.5, 1, 2, 5, 10, 20, 30, 60, 120, 300, 600, 1200, 1800,
    3600, 7200, 10800, 21600, 43200, 86400, 172800, 432000,
)  # fmt: skip
_TICKS_MAX = 12

LEAST = 1e-9
"""Values up to this count as 0 in a scale."""

EDGE = 0.96
"""Share of the width after which the label of a tick would overflow."""


@dataclass(frozen=True, slots=True)
class Tick:
    """A position on an axis."""

    share: float
    """Position as a share of the axis' length."""
    text: str


@dataclass(frozen=True, slots=True)
class TimeAxis:
    """Virtual seconds from left to right."""

    end: float
    """The time at the right edge, over 0; the left edge is 0."""

    def x(self, seconds: float) -> int:
        """The position in units; times outside of the area are drawn at its edge."""
        return round(WIDTH * self._share(seconds))

    def percent(self, seconds: float) -> str:
        """The same as a percentage of the area's width."""
        return percent(self._share(seconds))

    def _share(self, seconds: float) -> float:
        return min(max(seconds / self.end, 0.0), 1.0)

    @property
    def ticks(self) -> tuple[Tick, ...]:
        """At most a dozen round times."""
        step = next((step for step in _STEPS_S if 1 <= self.end / step <= _TICKS_MAX), self.end / _TICKS_MAX)
        places = (place * step for place in range(int(self.end / step) + 1))
        return tuple(Tick(seconds / self.end, _clock(seconds, step)) for seconds in places)


@dataclass(frozen=True, slots=True)
class Scale:
    """Values from the bottom of an area to its top."""

    top: float
    """The value at the top, over 0; the bottom is 0."""
    height_px: float

    def y(self, value: float) -> float:
        """Pixels from the top of the area, to a tenth."""
        return round(self.height_px * (1 - min(max(value / self.top, 0.0), 1.0)), 1)


def scale_for(values: Iterable[float], height_px: float) -> Scale:
    """A scale that begins at 0 and includes all these values."""
    top = max(values, default=0.0)
    return Scale(_nice(top * 1.02) if top > LEAST else 1.0, height_px)


def round_values(scale: Scale, ticks: int = 3) -> list[float]:
    """Round values from 0 up to the scale's top, about `ticks` of them."""
    step = _nice(scale.top / ticks)
    return [place * step for place in range(math.floor(scale.top / step + 1e-9) + 1)]


def percent(share: float) -> str:
    """A share as CSS and SVG write it."""
    shown = f"{100 * share:.2f}".rstrip("0").rstrip(".")
    return f"{shown}%"


@dataclass(frozen=True, slots=True, kw_only=True)
class Area:
    """The contents of a chart."""

    ident: str
    """Unique in the page."""
    title: str
    text: str
    """A description for readers who do not see the chart."""
    height_px: int
    ticks: tuple[Tick, ...]
    """Along the x axis."""
    stretched: Markup
    """Geometry in units by pixels; only shapes."""
    upright: Markup = NOTHING
    """Elements that keep their size: x in percentages, y in pixels."""
    values: Sequence[tuple[float, str]] = ()
    """Horizontal lines: pixels from the top, and the label in the gutter."""
    names: Markup = NOTHING
    """Further elements for the gutter."""
    data: tuple[tuple[str, str], ...] = ()
    """Attributes by which the page's script finds the values to show under the pointer."""
    kind: str = ""
    """Further CSS classes."""


def draw(area: Area) -> Markup:
    """The chart: the gutter, and the area with the labels of its x axis below."""
    height = area.height_px
    whole = height + (AXIS_PX if area.ticks else 0)
    gutter = el(
        "svg",
        many(
            el("text", text, x="100%", dx=-6, y=_px(max(y + 3.5, 9)), class_="end") for y, text in area.values
        ),
        area.names,
        class_="gutter",
        height=whole,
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
        height=whole,
        role="img",
        aria_labelledby=f"{area.ident}-t {area.ident}-d",
    )
    attributes = {f"data-{key}": value for key, value in area.data}
    return el("div", gutter, body, class_=f"plot {area.kind}".strip(), **attributes)


def _ticks(ticks: Sequence[Tick], height: int) -> Markup:
    drawn: list[Child] = []
    for place, tick in enumerate(ticks):
        x = percent(tick.share)
        side = "start" if tick.share == 0 else "end" if tick.share > EDGE else "middle"
        odd = " odd" if place % 2 else ""
        drawn += [
            el("line", x1=x, x2=x, y2=height, class_="rule" + odd),
            el("text", tick.text, x=x, y=height + 13, class_=side + odd),
        ]
    return many(drawn)


def value_marks(scale: Scale, ticks: int = 3, *, unit: str = "") -> list[tuple[float, str]]:
    """`Area.values` for a scale."""
    return [(scale.y(value), short(value) + unit) for value in round_values(scale, ticks)]


def short(value: float) -> str:
    """A value in a few characters: 12k for 12,000."""
    for factor, letter in ((1e12, "T"), (1e9, "G"), (1e6, "M"), (1e3, "k")):
        if value >= factor:
            return number(value / factor) + letter
    return number(value)


def stairs(points: Sequence[tuple[int, float]], end: int) -> str:
    """A path along values that hold until the next one, the last one until `end`: x in units, y in pixels."""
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


def stairs_between(upper: Sequence[tuple[int, float]], lower: Sequence[tuple[int, float]], end: int) -> str:
    """A closed path between two stairs over the same x."""
    if not upper:
        return ""
    back = [f"V{_px(lower[-1][1])}"]
    for (x, y), (_, before) in zip(reversed(lower), [*reversed(lower[:-1]), lower[0]], strict=True):
        back.append(f"H{x}" + (f"V{_px(before)}" if before != y else ""))
    return stairs(upper, end) + "".join(back) + "Z"


def shape(path: str, classes: str, **attributes: str | int | None) -> Markup:
    """A path whose strokes keep their width."""
    return el("path", d=path, class_=classes, vector_effect="non-scaling-stroke", **attributes)


def thinned(times: Sequence[float], most: int) -> list[int]:
    """Indices of at most `most` + 1 of these ascending times, evenly spread, to represent all."""
    if len(times) <= most:
        return list(range(len(times)))
    first, span = times[0], times[-1] - times[0]
    # Rounding may put the last of them after the last time.
    last = len(times) - 1
    return sorted({min(bisect_left(times, first + span * place / most), last) for place in range(most + 1)})


def _px(value: float) -> str:
    shown = f"{value:.1f}"
    return shown.removesuffix(".0")


def _nice(value: float) -> float:
    """The next round value that is not less: 1, 1.5, 2, 2.5, 3, 4, 5, 6, 8 or 10 times a power of ten."""
    power = 10.0 ** math.floor(math.log10(value))
    return next(
        (f * power for f in (1, 1.5, 2, 2.5, 3, 4, 5, 6, 8, 10) if f * power >= value * (1 - 1e-9)), value
    )


def _clock(seconds: float, step: float) -> str:
    """A round time, in the unit of the distance between ticks."""
    if step < 60 and seconds < 180:  # noqa: PLR2004 - short runs count seconds
        return f"{number(seconds)} s" if seconds == 0 or step < 1 else f"{seconds:.0f} s"
    if step < 3600:  # noqa: PLR2004 - below an hour, as a clock
        hours, rest = divmod(round(seconds), 3600)
        clock = f"{rest // 60:02}:{rest % 60:02}" if hours else f"{rest // 60}:{rest % 60:02}"
        return f"{hours}:{clock}" if hours else clock
    if step < 86400:  # noqa: PLR2004 - below a day, hours
        days, hours = divmod(round(seconds) // 3600, 24)
        return f"{days} d {hours} h" if days else f"{hours} h"
    return f"{seconds / 86400:.0f} d"
