"""
Draws the events of individual machines as icons on the timeline, and lists all events in a table.

A `Mark` is an event that the run recorded, such as a crash. The timeline has one row, or *lane*, per machine.
Its width is divided into narrow *slots*, and events of the same kind in one lane and slot share an icon, so
that icons do not pile up. In the page's CSS and SVG, the icons have the class `sign`.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from simulations.report.bars import is_bar
from simulations.report.formatting import count, moment, noun
from simulations.report.markup import Markup, el, many
from simulations.report.plot import WIDTH
from simulations.report.scene import Scene
from simulations.simulator.outcome import Mark

SLOTS = 400
"""The number of slots across the chart's width. Icons of the same kind, lane and slot are merged."""
ICON_SPACING_PX = 12
"""The distance in pixels between icons of different kinds in the same slot."""
TOOLTIP_MARKS_MAX = 6
"""The most marks that the tooltip of one icon lists."""
LISTED_MAX = 600
"""The most marks that the table lists."""
NAMED_MAX = 8
"""The most machine names in one row of the table."""

KINDS = {
    "crash": "M-2.8-2.8L2.8 2.8M2.8-2.8L-2.8 2.8",
    "power-cut": "M1-4L-2.2.6H0L-1 4L2.2-.6H0z",
    "stop": "M-2-2h4v4h-4z",
    "start": "M-1.8-2.8L3 0L-1.8 2.8z",
    "join": "M-3.5 0H3.5M0-3.5V3.5",
    "pause": "M-1.6-2.8V2.8M1.6-2.8V2.8",
    "disk": "M0-3.4L3.4 0L0 3.4L-3.4 0z",
    "clock": "M0-3.8V0L2.6 1.5",
    "other": "M-1.5 0A1.5 1.5 0 1 0 1.5 0A1.5 1.5 0 1 0-1.5 0z",
}
"""The SVG path of each icon, centred on (0, 0) and keyed by the kind of mark."""


def icon_definitions() -> Markup:
    """Returns the SVG definitions of the icons. A page must include them once, before any icon."""
    symbols = many(
        el("g", el("circle", r=7, class_="badge"), el("path", d=path), id=f"sign-{kind}")
        for kind, path in KINDS.items()
    )
    return el("svg", el("defs", symbols), width=0, height=0, class_="defs", aria_hidden="true")


def draw_icons(marks: Sequence[Mark], heights: Mapping[str, float], scene: Scene) -> tuple[Markup, list[str]]:
    """
    Draws the icons in the lanes. Returns their markup, and the kinds of icon that were used.

    Args:
        marks: All marks of the run. Those that are drawn as bars are skipped.
        heights: The centre of each machine's lane in pixels from the top, keyed by machine name.
        scene: The run's scene, which provides the time axis.
    """
    # The marks by kind, for each combination of a lane's centre and a slot.
    slots: dict[tuple[float, int], dict[str, list[Mark]]] = {}
    for mark in marks:
        if is_bar(mark):
            continue
        kind = mark.kind if mark.kind in KINDS else "other"
        slot = scene.axis.x(mark.at) * SLOTS // WIDTH
        # A mark without machines applies to every lane, and machines in one group share a lane.
        for middle in dict.fromkeys(heights[name] for name in mark.machines or heights if name in heights):
            slots.setdefault((middle, slot), {}).setdefault(kind, []).append(mark)
    drawn = many(
        el(
            "use",
            href=f"#sign-{kind}",
            x=scene.axis.percent(merged[0].at),
            y=f"{middle:g}",
            transform=f"translate({ICON_SPACING_PX * rank})" if rank else None,
            class_=f"sign {kind}",
            data_t=_tooltip(merged),
        )
        for (middle, _), by_kind in slots.items()
        for rank, (kind, merged) in enumerate(by_kind.items())
    )
    seen = {kind for by_kind in slots.values() for kind in by_kind}
    return drawn, [kind for kind in KINDS if kind in seen]


def _tooltip(marks: Sequence[Mark]) -> str:
    lines = [f"{moment(mark.at)} {mark.kind}: {mark.text}" for mark in marks[:TOOLTIP_MARKS_MAX]]
    if len(marks) > TOOLTIP_MARKS_MAX:
        lines.append(f"and {count(len(marks) - TOOLTIP_MARKS_MAX)} more")
    return "\n".join(lines)


def icon_legend(kinds: Sequence[str]) -> Markup:
    """Returns a legend that shows each of these icons with its name."""
    return many(
        el(
            "span",
            el("svg", el("use", href=f"#sign-{kind}", x=8, y=8, class_=f"sign {kind}"), width=16, height=16),
            kind.replace("-", " "),
        )
        for kind in kinds
    )


def render_event_table(marks: Sequence[Mark]) -> Markup | None:
    """Returns a table of the marks in chronological order, or None if there are none."""
    if not marks:
        return None
    ordered = sorted(marks, key=lambda mark: (mark.at, mark.kind, mark.machines, mark.text))
    rows = many(
        el(
            "tr",
            el("td", moment(mark.at), class_="num"),
            el("td", "" if mark.until is None else moment(mark.until), class_="num"),
            el("td", mark.kind),
            el("td", _names(mark.machines)),
            el("td", mark.text),
        )
        for mark in ordered[:LISTED_MAX]
    )
    hidden = len(ordered) - LISTED_MAX
    head = many(el("th", name, scope="col") for name in ("from", "until", "kind", "machines", "what"))
    return el(
        "details",
        el("summary", f"Event table ({noun(len(marks), 'line')})"),
        el("div", el("table", el("thead", el("tr", head)), el("tbody", rows)), class_="scroll", tabindex=0),
        el("p", f"Later events omitted: {count(hidden)}.", class_="note") if hidden > 0 else None,
    )


def _names(machines: Sequence[str]) -> str:
    shown = ", ".join(machines[:NAMED_MAX])
    return f"{shown} and {count(len(machines) - NAMED_MAX)} more" if len(machines) > NAMED_MAX else shown
