"""
Lines over a number, such as that of nodes, as one small, self-contained SVG file.

Both axes are logarithmic.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from math import ceil, floor, log10

from simulations.report.markup import Markup, el, many
from simulations.report.plot import short

WIDTH_PX, HEIGHT_PX = 640, 300
LEFT_PX, RIGHT_PX, TOP_PX, BOTTOM_PX = 64, 200, 28, 36

_STYLE = """
text { font: 12px system-ui, sans-serif; fill: #444 }
.title { font-weight: 600; fill: #222 }
.rule { stroke: #8884; stroke-width: 1 }
path, .mark { fill: none; stroke-width: 2 }
@media (prefers-color-scheme: dark) { text { fill: #bbb } .title { fill: #eee } }
"""
_COLOURS = ("#1f6fd0", "#c2410c", "#15803d", "#9333ea", "#a16207", "#0e7490")


@dataclass(frozen=True, slots=True, kw_only=True)
class Line:
    """One line."""

    name: str
    points: Sequence[tuple[int, float]]
    """The number on the x axis, and a value over 0."""
    dashed: bool = False
    colour: int = 0
    """Index of the colour: related lines have the same."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Plot:
    """One plot."""

    title: str
    unit: str
    lines: Sequence[Line]
    across: str = "nodes"
    """The name of the x axis."""


@dataclass(frozen=True, slots=True)
class _Axis:
    """A logarithmic axis between two powers of ten, or near them."""

    low: float
    high: float
    start_px: float
    stop_px: float

    def px(self, value: float) -> float:
        """The position of a value; values below the axis, as 0, are at its start."""
        value = max(value, self.low)
        share = (log10(value) - log10(self.low)) / (log10(self.high) - log10(self.low))
        return round(self.start_px + share * (self.stop_px - self.start_px), 1)


def draw(plot: Plot) -> Markup:
    """The SVG file's text; also without lines."""
    sizes = [nodes for line in plot.lines for nodes, _ in line.points] or [10, 100]
    values = [value for line in plot.lines for _, value in line.points if value > 0]
    low, high = _powers(values or [1.0])
    least = min((size for size in sizes if size > 0), default=1) * (0.1 if 0 in sizes else 0.8)
    x = _Axis(least, max(sizes) * 1.25, LEFT_PX, WIDTH_PX - RIGHT_PX)
    y = _Axis(low, high, HEIGHT_PX - BOTTOM_PX, TOP_PX)
    return el(
        "svg",
        el("style", Markup(_STYLE)),
        el("title", plot.title),
        el("text", f"{plot.title} ({plot.unit})", x=4, y=16, class_="title"),
        _grid(x, y, sorted(set(sizes)), plot.across),
        many(_drawn(line, x, y) for line in plot.lines),
        many(_legend(line, number) for number, line in enumerate(plot.lines)),
        xmlns="http://www.w3.org/2000/svg",
        viewBox=f"0 0 {WIDTH_PX} {HEIGHT_PX}",
        width=WIDTH_PX,
        height=HEIGHT_PX,
        role="img",
    )


def _powers(values: Iterable[float]) -> tuple[float, float]:
    """The powers of ten that enclose all values."""
    held = list(values)
    low, high = floor(log10(min(held))), ceil(log10(max(held)))
    return 10.0**low, 10.0 ** max(high, low + 1)


def _grid(x: _Axis, y: _Axis, sizes: Sequence[int], across: str) -> Markup:
    powers = range(round(log10(y.low)), round(log10(y.high)) + 1)
    rules = many(
        many(
            (
                el("line", x1=_n(x.start_px), x2=_n(x.stop_px), y1=_n(at), y2=_n(at), class_="rule"),
                el("text", _value(10.0**power), x=LEFT_PX - 6, y=_n(at + 4), text_anchor="end"),
            )
        )
        for power in powers
        for at in (y.px(10.0**power),)
    )
    below = many(
        el("text", f"{size:,}", x=_n(x.px(size)), y=HEIGHT_PX - BOTTOM_PX + 16, text_anchor="middle")
        for size in sizes
    )
    middle = (LEFT_PX + WIDTH_PX - RIGHT_PX) // 2
    return many((rules, below, el("text", across, x=middle, y=HEIGHT_PX - 4, text_anchor="middle")))


def _drawn(line: Line, x: _Axis, y: _Axis) -> Markup:
    points = [(x.px(nodes), y.px(value)) for nodes, value in sorted(line.points) if value > 0]
    if not points:
        return many(())
    path = "M" + "L".join(f"{_n(across)} {_n(down)}" for across, down in points)
    colour = _COLOURS[line.colour % len(_COLOURS)]
    dashes = "5 4" if line.dashed else None
    marks = many(el("circle", cx=_n(across), cy=_n(down), r=3, fill=colour) for across, down in points)
    return many((el("path", d=path, stroke=colour, stroke_dasharray=dashes), marks))


def _legend(line: Line, number: int) -> Markup:
    left, y = WIDTH_PX - RIGHT_PX + 12, TOP_PX + 10 + 18 * number
    colour = _COLOURS[line.colour % len(_COLOURS)]
    dashes = "5 4" if line.dashed else None
    stroke = el("path", d=f"M{left} {y - 4}h22", stroke=colour, stroke_dasharray=dashes)
    return many((stroke, el("text", line.name, x=left + 28, y=y)))


def _value(value: float) -> str:
    return short(value) if value >= 1 else f"{value:g}"


def _n(value: float) -> str:
    return f"{value:.1f}".removesuffix(".0")
