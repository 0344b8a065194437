"""
The page of results, in Markdown, with its plots.

The descriptions of measurements come from `simulations.scale.measures`.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from math import inf

from simulations.report.markup import Markup
from simulations.report.words import reading
from simulations.scale.markdown import markdown_table
from simulations.scale.plot import Line, Plot, draw
from simulations.scale.results import Results, Taken
from simulations.scale.spreading import statements
from simulations.scale.tables import TABLES, Fold, Row, percentile_95


def value_of(row: Row, runs: Sequence[Taken]) -> float | None:
    """The value of a row for the runs of one size; infinite if the event never came; None without runs."""
    values: list[float] = []
    for taken in runs:
        read = taken.readings[row.reading]
        if isinstance(read, list):
            values += [*read, *[inf] * (statements(taken.nodes) - len(read))]
        else:
            values.append(inf if read is None else read)
    return row.fold(values) if values else None


INTRODUCTION = """\
# Scale

What gossip costs, and how fast it is, in clusters of 10 to 5,000 nodes.
`make bench-scale` measures it in the simulator, with real daemons in virtual time.

- The network has a delay of 0.3 ms and an exponential 0.2 ms in each direction. The `preset` is `lan`.
- Bytes are the payload of UDP and TCP, without headers.
- p95 is the 95th percentile.
- *never* means: not within the time of the measurement. An empty cell was not measured.
"""


def page(results: Results) -> str:
    """The whole page; it has the tables with at least one run."""
    sizes = results.sizes()
    parts = [INTRODUCTION]
    for title, (text, rows) in TABLES.items():
        names = {row.name for row in rows}
        if not (runs := [taken for taken in results if taken.name in names]):
            continue
        cells = [(row.text, [reading(value, row.unit) for value in _values(row, results)]) for row in rows]
        table = markdown_table("nodes", [f"{nodes:,}" for nodes in sizes], cells)
        plots = [f"![{title}]({_file(name)})\n" for name, drawing in PLOTS.items() if drawing.below == title]
        parts.append("\n".join((f"## {title}\n", f"{text}\n", *plots, *table)) + "\n")
        parts += _origin(runs)
    return "\n".join(parts)


def missed(results: Results) -> list[str]:
    """A line for each value beyond its limit. The limits are for developers, and not on the page."""
    return [
        f"{title}: {row.text}, {nodes:,}: {reading(value, row.unit)}, bar {reading(row.bar, row.unit)}"
        for title, (_, rows) in TABLES.items()
        for row in rows
        for nodes, value in zip(results.sizes(), _values(row, results), strict=True)
        if value is not None and row.bar is not None and value > row.bar
    ]


def _values(row: Row, results: Results) -> list[float | None]:
    return [value_of(row, results.of(row.name, nodes)) for nodes in results.sizes()]


def _origin(runs: Sequence[Taken]) -> Iterator[str]:
    """The commits of the runs of one table; if there are several, each with its sizes."""
    sizes: dict[str, set[int]] = {}
    for taken in sorted(runs, key=lambda taken: taken.nodes):
        if taken.commit:
            sizes.setdefault(taken.commit, set()).add(taken.nodes)
    commits = [
        commit if len(sizes) == 1 else f"{commit} ({'; '.join(f'{size:,}' for size in sorted(nodes))})"
        for commit, nodes in sizes.items()
    ]
    if commits:
        yield f"Measured at {', '.join(commits)}.\n"


@dataclass(frozen=True, slots=True, kw_only=True)
class _Drawing:
    """A plot of rows."""

    below: str
    """The title of the table that follows it."""
    title: str
    unit: str
    rows: Sequence[tuple[str, int, bool, Row]]
    """Name of the line, its colour, whether it is dashed, and its values."""


def _spread_lines() -> list[tuple[str, int, bool, Row]]:
    lines = []
    for colour, loss in enumerate(("0", "5", "25")):
        for name, dashed in (("spread", False), ("memberlist", True)):
            row = Row(text="", name=f"{name}-{loss}", reading="last_s", fold=percentile_95, unit="s")
            lines.append((f"{'ours' if not dashed else name}, {loss} % lost", colour, dashed, row))
    return lines


def _row(name: str, reading: str, fold: Fold = max) -> Row:
    return Row(text="", name=name, reading=reading, fold=fold, unit="")


PLOTS: Mapping[str, _Drawing] = {
    "spread": _Drawing(
        below="A change of ownership",
        title="A change of ownership reaches the last node, p95",
        unit="s",
        rows=_spread_lines(),
    ),
    "idle": _Drawing(
        below="Idle and in sync",
        title="Sent by each idle node",
        unit="B/s",
        rows=(
            ("ours", 0, False, _row("idle", "sent_bytes_per_s")),
            ("memberlist's parameters", 0, True, _row("memberlist-idle", "sent_bytes_per_s")),
        ),
    ),
    "deaths": _Drawing(
        below="Crash and return",
        title="Until all know",
        unit="s",
        rows=(
            ("a crash", 0, False, _row("crash", "dead_to_all_s")),
            ("a restart", 2, False, _row("crash", "alive_to_all_s")),
            ("90 % restart", 1, False, _row("mass-restart", "all_see_all_s")),
        ),
    ),
}
"""By name."""


def _file(name: str) -> str:
    return f"scale-{name}.svg"


def plots(results: Results) -> dict[str, Markup]:
    """The plots, by the names of their files beside the page."""
    return {_file(name): draw(_plot(drawing, results)) for name, drawing in PLOTS.items()}


def _plot(drawing: _Drawing, results: Results) -> Plot:
    lines = []
    for name, colour, dashed, row in drawing.rows:
        values = zip(results.sizes(), _values(row, results), strict=True)
        points = [(nodes, value) for nodes, value in values if value is not None and value != inf]
        lines.append(Line(name=name, points=points, dashed=dashed, colour=colour))
    return Plot(title=drawing.title, unit=drawing.unit, lines=lines)
