"""
Draws the time series charts of a run: address usage, responses, ring divergence, ring size and traffic.

Each chart also adds its values to a `Readings` object, from which the page's script builds the tooltips. The
strings passed as `plot` and `class_`, and those that start with `area-` or `line-`, are identifiers for that
script and for the style sheet.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from simulations.report.formatting import count, noun, number, size
from simulations.report.markup import Markup, el, many
from simulations.report.palette import Palette
from simulations.report.plot import (
    WIDTH,
    Area,
    Scale,
    draw,
    grid_lines,
    scale_for,
    shape,
    step_area_path,
    step_path,
)
from simulations.report.readings import (
    Line,
    Readings,
    Spread,
    at,
    describe_series,
    downsample,
    of_running,
    peaks,
    rates,
    send_rates,
)
from simulations.report.scene import Scene
from simulations.simulator.outcome import Chart

POINTS_MAX = 600
"""The maximum number of samples in a full-width chart."""
SMALL_POINTS_MAX = 120
"""The maximum number of samples in the small chart of one machine."""
SMALL_MACHINES_MAX = 60
"""The maximum number of machines that get a chart each. Larger clusters get one summary chart."""
HEIGHT_PX = 110
"""The height in pixels of a regular chart."""
LOW_PX = 64
"""The height in pixels of the charts of ring divergence and ring size."""
SMALL_PX = 40
"""The height in pixels of the small chart of one machine."""
HALF_PX_MIN = 24
"""The minimum height in pixels of the part of the response chart that shows refusals, if there are any."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Sketch:
    """The content of a time series chart, before its axes, background and caption are added."""

    plot: str
    """The chart's name, which is unique within the run."""
    title: str
    unit: str
    text: str
    """A description of the chart for screen readers."""
    lines: Sequence[Line]
    """The series whose values appear in the tooltips."""
    height_px: int
    grid: Sequence[tuple[float, str]]
    """The horizontal grid lines. See `Area.values`."""
    shapes: Markup
    legend: tuple[tuple[str, str], ...] = ()
    """The legend, as pairs of a CSS class and its label."""


class Measures:
    """Draws the time series charts of one run."""

    def __init__(self, chart: Chart, scene: Scene, palette: Palette) -> None:
        self._chart = chart
        self._scene = scene
        self._palette = palette
        self._samples = downsample(chart, POINTS_MAX)
        self.readings = Readings()
        """The values of the charts that have been drawn so far."""
        self.readings.clock("full", self._samples)

    def draw_address_usage(self) -> Markup:
        """Draws the used and free addresses of the whole cluster as stacked areas."""
        used = [sum(sample.used) for sample in self._samples]
        free = [sum(sample.free) for sample in self._samples]
        totals = [a + b for a, b in zip(used, free, strict=True)]
        scale = scale_for(totals, HEIGHT_PX)
        below, above = self._points(used, scale), self._points(totals, scale)
        return self._render(
            Sketch(
                plot="space",
                title="Addresses in the cluster",
                unit="addresses",
                text=f"{describe_series('Used', used)} {describe_series('Free', free)}",
                lines=[Line("used", used), Line("free", free)],
                height_px=HEIGHT_PX,
                grid=grid_lines(scale),
                shapes=many(
                    [_area_between(above, below, "area-free"), _area_between(below, HEIGHT_PX, "area-used")]
                ),
                legend=(("area-used", "used"), ("area-free", "free")),
            )
        )

    def draw_machine_usage(self) -> Markup:
        """Draws a small chart of each machine's used and free addresses, or one summary for many machines."""
        if len(self._chart.machines) > SMALL_MACHINES_MAX:
            return self._draw_free_summary()
        samples = downsample(self._chart, SMALL_POINTS_MAX)
        self.readings.clock("small", samples)
        top = max(
            (sum(pair) for sample in samples for pair in zip(sample.used, sample.free, strict=False)),
            default=0,
        )
        scale = scale_for([top], SMALL_PX)
        edges = [self._scene.axis.x(sample.at) for sample in samples]
        charts = []
        for index in range(len(self._chart.machines)):
            used = Line("used", [at(sample.used, index) for sample in samples])
            free = Line("free", [at(sample.free, index) for sample in samples])
            charts.append(self._draw_machine(index, edges, used, free, scale))
        unit = f"addresses; each chart ranges from 0 to {count(scale.top)}"
        return el("figure", _caption("Addresses by machine", unit), el("div", many(charts), class_="smalls"))

    def _draw_machine(self, index: int, edges: Sequence[int], used: Line, free: Line, scale: Scale) -> Markup:
        name, plot = self._chart.machines[index], f"m{index}"
        colour = self._palette.of_machine(name)
        self.readings.add(plot, "small", [used, free])
        below = [(x, scale.y(value)) for x, value in zip(edges, used.values, strict=True)]
        totals = (a + b for a, b in zip(used.values, free.values, strict=True))
        above = [(x, scale.y(value)) for x, value in zip(edges, totals, strict=True)]
        area = Area(
            ident=f"{self._scene.ident}-{plot}",
            title=f"Addresses of {name} over time",
            text=f"{describe_series('Used', used.values)} {describe_series('Free', free.values)}",
            height_px=SMALL_PX,
            ticks=(),
            stretched=many(
                [
                    _area_between(above, below, f"small-free {colour}"),
                    _area_between(below, SMALL_PX, f"small-used {colour}"),
                ]
            ),
            data=(("plot", plot), ("end", f"{self._scene.axis.end:g}"), ("head", name)),
            kind="small",
        )
        last = count(free.values[-1]) + " free" if free.values else ""
        return el("div", el("b", name), " ", el("span", last), draw(area))

    def _draw_free_summary(self) -> Markup:
        spread = Spread.of([of_running(sample, sample.free) for sample in self._samples])
        return self._render(
            self._spread_sketch(
                spread,
                plot="free",
                title="Free addresses by machine",
                unit="addresses, on running machines",
                text=describe_series("Median of free addresses", spread.middle),
            )
        )

    def draw_responses(self) -> Markup:
        """Draws allocations per second above the axis, and refusals (failed requests) per second below it."""
        # `given` and `refused` are running totals of the successful and the failed allocation requests.
        allocated = rates([sample.given for sample in self._samples], self._samples)
        refused = rates([sample.refused for sample in self._samples], self._samples)
        upper_scale, lower_scale = scale_for(allocated, HEIGHT_PX), scale_for(refused, 0)
        if any(refused):
            share = lower_scale.top / (upper_scale.top + lower_scale.top) if any(allocated) else 0.8
            upper_scale, lower_scale = (
                Scale(upper_scale.top, HEIGHT_PX),
                Scale(lower_scale.top, max(round(HEIGHT_PX * share), HALF_PX_MIN)),
            )
        # The axis is `axis_y` pixels from the top. Refusals are mirrored into the `lower_px` pixels below it.
        axis_y, lower_px = upper_scale.height_px, lower_scale.height_px
        above = self._points(allocated, upper_scale)
        below = [(x, round(axis_y + lower_px - y, 1)) for x, y in self._points(refused, lower_scale)]
        base = [(x, axis_y) for x, _ in above]
        lower_grid = (
            [(axis_y + lower_px - y, text) for y, text in grid_lines(lower_scale, 1)[1:]] if lower_px else []
        )
        shapes = many(
            [
                _area_between(above, base, "area-given"),
                _area_between(below, base, "area-refused") if lower_px else None,
                shape(f"M0 {axis_y:g}H{WIDTH}", "zero"),
            ]
        )
        max_allocated, max_refused = max(allocated, default=0), max(refused, default=0)
        return self._render(
            Sketch(
                plot="answers",
                title="Responses",
                unit="per second",
                text=f"The samples peak at {number(max_allocated)} allocations and "
                f"{number(max_refused)} refusals per second.",
                lines=[Line("allocations", allocated, "/s"), Line("refusals", refused, "/s")],
                height_px=round(axis_y + lower_px),
                grid=[*grid_lines(upper_scale), *lower_grid],
                shapes=shapes,
                legend=(("area-given", "allocations"), ("area-refused", "refusals, downwards")),
            )
        )

    def draw_divergence(self) -> Markup:
        """Draws the number of different rings that the running daemons hold, which is 1 when they agree."""
        # `Sample.opinions` is the number of distinct rings at the time of a sample.
        ring_counts = peaks(self._chart, self._samples, "opinions")
        scale = scale_for([*ring_counts, 2.0], LOW_PX)
        points = self._points(ring_counts, scale)
        agreed = sum(sample.opinions == 1 for sample in self._chart.samples)
        base = [(x, max(scale.y(1), y)) for x, y in points]
        return self._render(
            Sketch(
                plot="opinions",
                title="Ring divergence",
                unit="distinct rings; 1 means that all daemons agree",
                text=f"All daemons agreed in {count(agreed)} of {noun(len(self._chart.samples), 'sample')}; "
                f"there were at most {count(max(ring_counts, default=0))} different rings.",
                lines=[Line("different rings", ring_counts)],
                height_px=LOW_PX,
                grid=_integer_grid_lines(scale),
                shapes=many(
                    [
                        _area_between(points, base, "area-opinions"),
                        shape(step_path(points, WIDTH), "line-opinions"),
                    ]
                ),
            )
        )

    def draw_ring_size(self) -> Markup:
        """Draws the number of contiguous ranges (runs) in the largest ring."""
        run_counts = peaks(self._chart, self._samples, "runs")
        scale = scale_for(run_counts, LOW_PX)
        return self._render(
            Sketch(
                plot="runs",
                title="Runs of the largest ring",
                unit="",
                text=describe_series("Runs", run_counts),
                lines=[Line("runs", run_counts)],
                height_px=LOW_PX,
                grid=_integer_grid_lines(scale),
                shapes=shape(step_path(self._points(run_counts, scale), WIDTH), "line-plain"),
            )
        )

    def draw_traffic(self) -> Markup:
        """Draws the minimum, median and maximum bytes per second that the running nodes send."""
        spread = send_rates(self._chart, self._samples)
        return self._render(
            self._spread_sketch(
                spread,
                plot="traffic",
                title="Bytes sent by a node",
                unit="per second, on running nodes",
                text=f"Between samples, a node sent at most {size(max(spread.most, default=0))} per second.",
                line_unit="bytes/s",
            )
        )

    def _spread_sketch(self, spread: Spread, *, line_unit: str = "", **labels: str) -> Sketch:
        """Returns a chart with a line for the median, over a band from the minimum to the maximum."""
        scale = scale_for(spread.most, HEIGHT_PX)
        maximum, minimum = self._points(spread.most, scale), self._points(spread.least, scale)
        median = shape(step_path(self._points(spread.middle, scale), WIDTH), "line-plain")
        return Sketch(
            **labels,
            lines=spread.lines(line_unit),
            height_px=HEIGHT_PX,
            grid=grid_lines(scale),
            shapes=many([_area_between(maximum, minimum, "area-range"), median]),
            legend=(("line-plain", "median"), ("area-range", "minimum to maximum")),
        )

    def _points(self, values: Sequence[float], scale: Scale) -> list[tuple[int, float]]:
        positions = (self._scene.axis.x(sample.at) for sample in self._samples)
        return [(x, scale.y(value)) for x, value in zip(positions, values, strict=True)]

    def _render(self, sketch: Sketch) -> Markup:
        """Renders a sketch as a complete figure, and records its values for the tooltips."""
        self.readings.add(sketch.plot, "full", sketch.lines)
        background = self._scene.context(sketch.height_px)
        area = Area(
            ident=f"{self._scene.ident}-{sketch.plot}",
            title=f"{sketch.title} over time",
            text=sketch.text,
            height_px=sketch.height_px,
            ticks=self._scene.axis.ticks,
            stretched=many([background.stretched, sketch.shapes]),
            upright=background.upright,
            values=sketch.grid,
            data=(("plot", sketch.plot), ("end", f"{self._scene.axis.end:g}")),
        )
        return el("figure", _caption(sketch.title, sketch.unit, sketch.legend), draw(area))


def _caption(title: str, unit: str, legend: Sequence[tuple[str, str]] = ()) -> Markup:
    entries = many(el("span", el("i", class_=f"swatch {kind}"), text) for kind, text in legend)
    return el(
        "figcaption",
        el("b", title),
        " ",
        el("span", unit) if unit else None,
        el("span", entries, class_="key", aria_hidden="true") if legend else None,
    )


def _area_between(
    upper: Sequence[tuple[int, float]], lower: Sequence[tuple[int, float]] | int, kind: str
) -> Markup:
    """Draws the area between two step lines, or between a line and a baseline at `lower` pixels."""
    floor = [(x, float(lower)) for x, _ in upper] if isinstance(lower, int) else lower
    path = step_area_path(upper, floor, WIDTH)
    return el("path", d=path, class_=kind) if path else Markup()


def _integer_grid_lines(scale: Scale) -> list[tuple[float, str]]:
    """Returns the grid lines of a scale that are at whole numbers."""
    return [(y, text) for y, text in grid_lines(scale, 2) if "." not in text]
