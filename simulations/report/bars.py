"""
Draws cluster-wide faults and events as bars above the machines' lanes in the timeline.

A `Mark` is an event that the run recorded. The marks are divided into groups (phase, load, network and
hosts), and each group is packed into rows so that its bars do not overlap. An event without a duration is
drawn as a flag with a label.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace

from simulations.report.formatting import count, duration, moment
from simulations.report.markup import Child, Markup, el, many
from simulations.report.plot import WIDTH, percent
from simulations.report.scene import Scene
from simulations.simulator.outcome import Mark

BAR_PX = 18
ROWS_MAX = 6
"""The most rows per group. Bars that do not fit are drawn over other bars."""
BARS_MAX = 240
"""The most bars per group. If there are more, adjacent bars are merged."""
FLAG_SHARE = 0.16
"""The fraction of the chart's width that is reserved for the label of a flag."""

_GROUPS = {"phase": "phase", "load": "load", "cut": "network", "slow": "network"}
"""The group of each kind of mark that is always drawn as a bar. All other bars are in the group `hosts`."""
_ONE_ROW = ("phase", "load")
"""The groups in which a flag's label may extend up to the next bar."""


@dataclass(frozen=True, slots=True)
class Bar:
    """A mark, or several merged marks, as drawn above the lanes."""

    kind: str
    """The kind of the mark, which determines the bar's CSS class."""
    at: float
    """The start time in seconds."""
    until: float
    """The end time in seconds. For a flag, this is the end of the space for its label."""
    text: str
    lasts: bool
    """Whether the event has a duration. If not, it is drawn as a flag."""
    row: int = 0


def is_bar(mark: Mark) -> bool:
    """
    Returns whether a mark is drawn above the lanes rather than in a machine's lane.

    That is the case for phases, client load, network faults, and lasting events that affect all machines.
    """
    return mark.kind in _GROUPS or (mark.until is not None and not mark.machines)


def bar_rows(marks: Sequence[Mark], end: float) -> dict[str, list[Bar]]:
    """Lays out the marks as bars, and returns the bars by group name, from top to bottom."""
    by_group: dict[str, list[Bar]] = {}
    for mark in sorted(filter(is_bar, marks), key=lambda mark: mark.at):
        until = min(mark.at + FLAG_SHARE * end, end) if mark.until is None else min(mark.until, end)
        bar = Bar(mark.kind, mark.at, until, mark.text, mark.until is not None)
        by_group.setdefault(_GROUPS.get(mark.kind, "hosts"), []).append(bar)
    for name in _ONE_ROW:
        if name in by_group:
            by_group[name] = _extend_flags(by_group[name], end)
    ordered = [name for name in ("phase", "load", "network", "hosts") if name in by_group]
    return {name: _assign_rows(_merge_adjacent(by_group[name], end)) for name in ordered}


def _extend_flags(bars: Sequence[Bar], end: float) -> list[Bar]:
    """Extends each flag up to the next bar. A flag is dropped if the next bar starts at the same time."""
    next_starts = [*(bar.at for bar in bars[1:]), end]
    placed = [
        bar if bar.lasts else replace(bar, until=until) for bar, until in zip(bars, next_starts, strict=True)
    ]
    return [bar for bar in placed if bar.until > bar.at] or placed[-1:]


def _merge_adjacent(bars: Sequence[Bar], end: float) -> list[Bar]:
    """Returns the bars, with adjacent ones merged if there are more than `BARS_MAX`."""
    if len(bars) <= BARS_MAX:
        return list(bars)
    joined: list[list[Bar]] = []
    for bar in bars:
        if joined and bar.at - max(bar.until for bar in joined[-1]) < end / BARS_MAX:
            joined[-1].append(bar)
        else:
            joined.append([bar])
    return [_merge(group) for group in joined]


def _merge(group: Sequence[Bar]) -> Bar:
    first, more = group[0], len(group) - 1
    if not more:
        return first
    until = max(bar.until for bar in group)
    return replace(first, until=until, text=f"{first.text}, and {count(more)} more", lasts=True)


def _assign_rows(bars: Sequence[Bar]) -> list[Bar]:
    """Assigns each bar to the first free row or, if all rows are taken, to the row that is free soonest."""
    # The time from which each row is free.
    free: list[float] = []
    placed = []
    for bar in bars:
        row = next((row for row, at in enumerate(free) if at <= bar.at), len(free))
        if row == ROWS_MAX:
            row = free.index(min(free))
        if row == len(free):
            free.append(0.0)
        free[row] = bar.until
        placed.append(replace(bar, row=row))
    return placed


def height_of(rows: dict[str, list[Bar]]) -> int:
    """Returns the total height of all groups, in pixels."""
    return sum(map(_height, rows.values()))


def _height(bars: Sequence[Bar]) -> int:
    return BAR_PX * (1 + max(bar.row for bar in bars))


def draw_bars(rows: dict[str, list[Bar]], scene: Scene, top: float) -> tuple[Markup, Markup]:
    """Draws the bars from `top` downwards. Returns the bars, and the group names for the left margin."""
    drawn: list[Child] = []
    names: list[Child] = []
    for name, bars in rows.items():
        names.append(el("text", name, y=f"{top + 12:g}"))
        drawn += [_draw_bar(bar, scene, top + bar.row * BAR_PX) for bar in bars]
        top += _height(bars)
    return many(drawn), many(names)


def _draw_bar(bar: Bar, scene: Scene, top: float) -> Markup:
    left, right = scene.axis.x(bar.at), scene.axis.x(bar.until)
    when = moment(bar.at)
    if bar.lasts:
        when += f" to {moment(bar.until)} ({duration(bar.until - bar.at)})"
    return el(
        "svg",
        el("rect", width="100%" if bar.lasts else 2, height=BAR_PX - 3, rx=2 if bar.lasts else None),
        el("rect", width="100%", height=BAR_PX - 3, class_="hit", data_t=f"{bar.text}\n{when}"),
        el("text", bar.text, x=5, y=11),
        x=percent(left / WIDTH),
        y=f"{top:g}",
        width=percent(max(right - left, 4) / WIDTH),
        height=BAR_PX - 3,
        class_=f"bar {css_class(bar.kind)}{'' if bar.lasts else ' flag'}",
    )


def css_class(kind: str) -> str:
    """Converts a mark's kind to a valid CSS class name."""
    return "".join(letter if letter.isascii() and letter.isalnum() else "-" for letter in kind)
