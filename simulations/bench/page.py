"""The page of results, in Markdown, with its plots."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from simulations.bench.headlines import headlines
from simulations.bench.results import Column, Results, Row, Table, Taken
from simulations.report.markup import Markup
from simulations.report.words import duration, reading
from simulations.scale.plot import Line, Plot, draw

INTRODUCTION = """\
# Benchmarks

What weaveipam costs, compared with host-local.
`make bench` measures everything and writes this page. That takes more than half an hour.

The programs that are compared take turns on the same machine, so ratios are more reliable than times.
`bar` is the value to reach. Values that miss it are bold.
[benchmarks.json](benchmarks.json) has all results.
"""


def page(results: Results, titles: Mapping[str, str]) -> str:
    """The whole page: the parts that have a title, in the order of the titles."""
    taken = [entry for name in titles if (entry := results.get(name)) is not None]
    parts = [INTRODUCTION, *_machines(taken)]
    if said := [f"- {headline}" for headline in headlines(results)]:
        parts += [*said, ""]
    for entry in taken:
        parts.append(f"## {titles[entry.name]}\n")
        parts += [_section(entry, table) for table in entry.tables]
        parts.append(f"{_origin(entry)}\n")
    return "\n".join(parts)


def missed(taken: Taken) -> list[str]:
    """A line for each value beyond its limit."""
    return [
        f"{table.title}: {row.text}, {_head(column)}: {reading(value, row.unit)},"
        f" bar {reading(bar, row.unit)}"
        for table in taken.tables
        for row in table.rows
        for column, value, bar, wrong in zip(table.columns, row.values, row.bars(), row.missed(), strict=True)
        if wrong
    ]


def plots(results: Results) -> dict[str, Markup]:
    """The plots, by the names of their files beside the page."""
    return {
        _file(taken, table): draw(_plot(table)) for taken in results for table in taken.tables if table.drawn
    }


def _machines(taken: Sequence[Taken]) -> Iterator[str]:
    """The machines on which the parts were measured; nearly always it is one."""
    for machine in dict.fromkeys(entry.machine for entry in taken):
        names = [entry.name for entry in taken if entry.machine == machine]
        which = "" if len(names) == len(taken) else f" ({', '.join(names)})"
        yield f"Measured on: {machine}{which}.\n"


def _origin(taken: Taken) -> str:
    share = "" if taken.share == 1 else f" --share {taken.share:g}"
    commit = f" at {taken.commit}" if taken.commit else ""
    command = f'make bench ARGS="--only {taken.name}{share}"'
    return f"`{command}`, {taken.date}{commit}, took {duration(taken.wall_s)}."


def _section(taken: Taken, table: Table) -> str:
    plot = [f"![{table.title}]({_file(taken, table)})\n"] if table.drawn else []
    return "\n".join((f"### {table.title}\n", f"{table.text}\n", *plot, *_lines(table))) + "\n"


def _lines(table: Table) -> Iterator[str]:
    yield f"| {table.across} | " + " | ".join(map(_head, table.columns)) + " | bar |"
    yield "| --- |" + " ---: |" * (len(table.columns) + 1)
    for row in table.rows:
        cells = [
            f"**{reading(value, row.unit)}**" if wrong else reading(value, row.unit)
            for value, wrong in zip(row.values, row.missed(), strict=True)
        ]
        yield f"| {row.text} | {' | '.join(cells)} | {_bar(row)} |"


def _head(column: Column) -> str:
    return column if isinstance(column, str) else f"{column:,}"


def _bar(row: Row) -> str:
    """The limit of a row: once if it is the same in all columns."""
    bars = list(dict.fromkeys(row.bars())) if len(set(row.bars())) == 1 else row.bars()
    if not any(bar is not None for bar in bars):
        return ""
    sign = "≥" if row.more_is_better else "≤"
    return f"{sign} " + ", ".join(reading(bar, row.unit) or "-" for bar in bars)


def _file(taken: Taken, table: Table) -> str:
    number = [table.title for table in taken.tables].index(table.title)
    return f"benchmarks-{taken.name}-{number}.svg"


def _plot(table: Table) -> Plot:
    rows = [row for row in table.rows if row.text in table.drawn]
    lines = [
        Line(name=row.text, points=[*_points(table.columns, row)], colour=number)
        for number, row in enumerate(rows)
    ]
    return Plot(title=table.title, unit=rows[0].unit, lines=lines, across=table.across)


def _points(columns: Sequence[Column], row: Row) -> Iterator[tuple[int, float]]:
    for column, value in zip(columns, row.values, strict=True):
        if isinstance(column, int) and value is not None:
            yield column, value
