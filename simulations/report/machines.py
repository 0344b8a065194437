"""
Draws the timeline of a simulation: cluster-wide events at the top, and a lane for each machine below.

A lane shows when its machine was running, and the events that affected it, such as crashes and pauses. The
simulator records each event as a `Mark`. With more than `LANES_MAX` machines, each lane stands for a group of
machines and shows how many of them were running.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from itertools import groupby

from simulations.report.bars import bar_rows, css_class, draw_bars, height_of, is_bar
from simulations.report.formatting import noun
from simulations.report.markers import draw_icons, icon_legend, render_event_table
from simulations.report.markup import NOTHING, Markup, el, many
from simulations.report.palette import Palette
from simulations.report.plot import WIDTH, Area, downsample_indices, draw, shape, step_area_path
from simulations.report.scene import Scene
from simulations.simulator.outcome import Chart

LANES_MAX = 60
"""The maximum number of machines that get a lane each."""
GROUPS_MAX = 40
"""The maximum number of lanes when machines are grouped."""
LANES_TALL_MAX = 20
"""The maximum number of machines whose lanes have the full height."""
LANE_PX, LOW_LANE_PX = 18.0, 13.0
"""The height of a lane in pixels, and the reduced height for more than `LANES_TALL_MAX` machines."""
LABEL_SLOTS = 25
"""The number of slots across the chart's width. Violations in the same slot share one label."""

_STOP_KINDS = ("crash", "stop", "power-cut", "pause")
"""The kinds of event at which a machine stops running."""
_START_KINDS = ("start", "join")
"""The kinds of event at which a machine starts running."""


@dataclass(frozen=True, slots=True)
class Lane:
    """One row of the timeline, which shows a machine or a group of consecutive machines."""

    name: str
    members: tuple[int, ...]
    """The indices of the lane's machines in `Chart.machines`."""
    top: float
    height: float

    @property
    def middle(self) -> float:
        """The vertical centre of the lane, in pixels from the top of the chart."""
        return self.top + self.height / 2

    def box(self, left: int, right: int) -> str:
        """Returns the SVG path of a bar in this lane."""
        top, bottom = self.middle - self.height * 0.3, self.middle + self.height * 0.3
        return f"M{left} {top:g}H{right}V{bottom:g}H{left}z"


def draw_timeline(chart: Chart, scene: Scene, palette: Palette) -> Markup:
    """Draws the legend, the timeline, and a table of all events."""
    top = 18 if scene.violations else 4
    rows = bar_rows(scene.marks, scene.axis.end)
    lanes = lanes_of(chart.machines, top + height_of(rows) + 6)
    height = round(lanes[-1].top + lanes[-1].height + 4) if lanes else top + height_of(rows) + 6
    background = scene.context(height)
    bars, bar_names = draw_bars(rows, scene, top)
    lane_centres = {
        chart.machines[machine_index]: lane.middle for lane in lanes for machine_index in lane.members
    }
    icons, icon_kinds = draw_icons(scene.marks, lane_centres, scene)
    area = Area(
        ident=f"{scene.ident}-machines",
        title="Machine timeline",
        text=_describe(chart),
        height_px=height,
        ticks=scene.axis.ticks,
        # Shapes stretch with the width of the page, while text and icons keep their size.
        stretched=many([background.stretched, *(_draw_lane(chart, lane, scene, palette) for lane in lanes)]),
        upright=many([bars, background.upright, icons, _draw_violation_numbers(scene)]),
        names=many([bar_names, *(_draw_name(lane) for lane in lanes)]),
        data=(("plot", "machines"), ("end", f"{scene.axis.end:g}")),
        kind="lanes",
    )
    paused = any(mark.kind == "pause" and mark.until is not None for mark in scene.marks)
    legend = _draw_legend(icon_kinds, grouped=len(chart.machines) > LANES_MAX, paused=paused)
    return many([legend, draw(area), render_event_table(chart.marks)])


def lanes_of(machines: Sequence[str], top: float) -> list[Lane]:
    """Lays out the lanes from `top` downwards: one per machine, or one per group if there are many."""
    per_lane = 1 if len(machines) <= LANES_MAX else -(-len(machines) // GROUPS_MAX)
    height = LANE_PX if len(machines) <= LANES_TALL_MAX or per_lane > 1 else LOW_LANE_PX
    lanes = []
    for row, first in enumerate(range(0, len(machines), per_lane)):
        members = tuple(range(first, min(first + per_lane, len(machines))))
        first_and_last = dict.fromkeys((machines[members[0]], machines[members[-1]]))
        lanes.append(Lane(" to ".join(first_and_last), members, top + row * height, height))
    return lanes


def running_spans(chart: Chart, machine_index: int, end: float) -> list[tuple[float, float]]:
    """
    Returns the periods during which a machine was running, as pairs of start and end time in seconds.

    The samples show only that a machine started or stopped between two of them. If an event explains the
    change, its exact time is used, and otherwise the time of the later sample. If the machine is still
    running at the last sample, its final period lasts until `end`.
    """
    name = chart.machines[machine_index]
    marks = [mark for mark in chart.marks if name in mark.machines or not mark.machines]
    stop_times = [mark.at for mark in marks if mark.kind in _STOP_KINDS]
    start_times = [mark.at for mark in marks if mark.kind in _START_KINDS]
    # A pause event without a duration can stand for either the start or the end of the pause.
    start_times += [mark.at if mark.until is None else mark.until for mark in marks if mark.kind == "pause"]
    spans: list[tuple[float, float]] = []
    running_since: float | None = None
    previous_at = 0.0
    for sample in chart.samples:
        is_running = machine_index < len(sample.running) and sample.running[machine_index]
        if is_running and running_since is None:
            running_since = _time_of_change(start_times, previous_at, sample.at)
        elif not is_running and running_since is not None:
            spans.append((running_since, _time_of_change(stop_times, previous_at, sample.at)))
            running_since = None
        previous_at = sample.at
    return spans if running_since is None else [*spans, (running_since, end)]


def _time_of_change(moments: Iterable[float], before: float, at: float) -> float:
    """Returns the earliest of the moments between `before` and `at`, or `at` if there is none."""
    return next((moment for moment in sorted(moments) if before <= moment <= at), at)


def _draw_lane(chart: Chart, lane: Lane, scene: Scene, palette: Palette) -> Markup:
    hover_area = el(
        "rect", width=WIDTH, height=f"{lane.height:g}", y=f"{lane.top:g}", class_="hit", data_t=lane.name
    )
    if len(lane.members) > 1:
        return many([hover_area, _draw_group(chart, lane, scene)])
    machine_index = lane.members[0]
    name = chart.machines[machine_index]
    spans = running_spans(chart, machine_index, scene.axis.end)
    joined = any(mark.kind == "join" and name in mark.machines for mark in chart.marks)
    joined_at = spans[0][0] if joined and spans else 0.0
    running_path = "".join(lane.box(scene.axis.x(begin), scene.axis.x(end)) for begin, end in spans)
    return many(
        [
            hover_area,
            shape(f"M{scene.axis.x(joined_at)} {lane.middle:g}H{WIDTH}", "dead"),
            el("path", d=running_path, class_=f"alive {palette.of_machine(name)}") if running_path else None,
            *_draw_event_durations(name, lane, scene),
        ]
    )


def _draw_event_durations(name: str, lane: Lane, scene: Scene) -> list[Markup]:
    """Draws a machine's events that have a duration: pauses as hollow bars, and others as underlines."""
    drawn = []
    for mark in scene.marks:
        if mark.until is None or name not in mark.machines or (is_bar(mark) and mark.kind != "slow"):
            continue
        left, right = scene.axis.x(mark.at), scene.axis.x(mark.until)
        if mark.kind == "pause":
            drawn.append(shape(lane.box(left, right), "paused"))
        else:
            y = lane.top + lane.height - 1.5
            drawn.append(shape(f"M{left} {y:g}H{right}", f"lasting {css_class(mark.kind)}"))
    return drawn


def _draw_group(chart: Chart, lane: Lane, scene: Scene) -> Markup:
    """Draws the number of running machines in a group as an area, which fills the lane if all are running."""
    points: list[tuple[int, float]] = []
    bottom = lane.top + lane.height - 1
    for index in downsample_indices([sample.at for sample in chart.samples], WIDTH // 4):
        sample = chart.samples[index]
        running = sum(
            sample.running[machine_index]
            for machine_index in lane.members
            if machine_index < len(sample.running)
        )
        height = (lane.height - 3) * running / len(lane.members)
        points.append((scene.axis.x(sample.at), round(bottom - height, 1)))
    path = step_area_path(points, [(x, bottom) for x, _ in points], WIDTH)
    return el("path", d=path, class_="crowd") if path else NOTHING


def _draw_name(lane: Lane) -> Markup:
    return el("text", lane.name, x="100%", dx=-6, y=f"{lane.middle + 3.5:g}", class_="end name")


def _draw_violation_numbers(scene: Scene) -> Markup:
    """Draws the violations' numbers above their lines, merging labels that would overlap."""
    drawn = []
    for _, in_slot in groupby(
        scene.violations, key=lambda violation: int(LABEL_SLOTS * violation[0] / scene.axis.end)
    ):
        group = list(in_slot)
        numbers = [number for _, numbers_at in group for number in numbers_at]
        text = str(numbers[0]) if len(numbers) == 1 else f"{min(numbers)} to {max(numbers)}"
        x = scene.axis.percent(group[0][0])
        drawn.append(el("text", f"▼ {text}", x=x, y=11, dx=-4, class_="violated-number"))
    return many(drawn)


def _draw_legend(kinds: Sequence[str], *, grouped: bool, paused: bool) -> Markup:
    # Each state is a pair of a CSS class, which styles the swatch, and its label.
    states = (
        [("crowd", "share of the group that is running")]
        if grouped
        else [("up", "running"), ("none", "down")]
    )
    if paused and not grouped:
        states.append(("held", "paused"))
    entries = [el("span", el("i", class_=f"state {swatch_class}"), text) for swatch_class, text in states]
    return el("div", many(entries), icon_legend(kinds), class_="key", aria_hidden="true")


def _describe(chart: Chart) -> str:
    """Returns a text description of the timeline for screen readers."""
    kinds = dict.fromkeys(mark.kind for mark in chart.marks)
    event_counts = (noun(sum(mark.kind == kind for mark in chart.marks), f"{kind} mark") for kind in kinds)
    return f"{noun(len(chart.machines), 'machine')}; {', '.join(event_counts) or 'nothing happened to them'}."
