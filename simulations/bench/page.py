"""The page of results, in Markdown, with its plots."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from simulations.bench.headlines import headlines
from simulations.bench.results import Column, Results, Row, Table, Taken
from simulations.report.markup import Markup
from simulations.report.words import duration, reading
from simulations.scale.markdown import markdown_table
from simulations.scale.plot import Line, Plot, draw

INTRODUCTION = """\
# Benchmarks

What weaveipam costs, by itself and beside host-local, the standard CNI plugins and keepalived.
`make bench` measures everything and writes this page. That takes about an hour, as root on an idle machine.
[scale.md](scale.md) has the cost of gossip in large clusters.

The programs that are compared take turns on the same machine, so ratios are more reliable than times.
[benchmarks.json](benchmarks.json) has all results.
"""


def page(results: Results, titles: Mapping[str, str]) -> str:
    """The whole page: the parts that have a title, in the order of the titles."""
    taken = [entry for name in titles if (entry := results.get(name)) is not None]
    parts = [INTRODUCTION, *_origins(taken)]
    if said := [f"- {headline}" for headline in headlines(results)]:
        parts += [*said, ""]
    for entry in taken:
        parts.append(f"## {titles[entry.name]}\n")
        parts += [_section(entry, table) for table in entry.tables]
        parts.append(f"{_command(entry)}\n")
    return "\n".join(parts)


def missed(taken: Taken) -> list[str]:
    """A line for each value beyond its limit. The limits are for developers, and not on the page."""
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


def _origins(taken: Sequence[Taken]) -> Iterator[str]:
    """When, at which commit and on which machine the parts were measured; one line if all were together."""
    parts: dict[str, list[str]] = {}
    for entry in taken:
        commit = f" at {entry.commit}" if entry.commit else ""
        parts.setdefault(f"Measured on {entry.date}{commit}: {entry.machine}", []).append(entry.name)
    for origin, names in parts.items():
        yield f"{origin}.\n" if len(parts) == 1 else f"{origin} ({', '.join(names)}).\n"


def _command(taken: Taken) -> str:
    share = "" if taken.share == 1 else f" --share {taken.share:g}"
    return f'`make bench ARGS="--only {taken.name}{share}"` took {duration(taken.wall_s)}.'


def _section(taken: Taken, table: Table) -> str:
    plot = [f"![{table.title}]({_file(taken, table)})\n"] if table.drawn else []
    return "\n".join((f"### {table.title}\n", f"{table.text}\n", *plot, *_lines(table))) + "\n"


def _lines(table: Table) -> Iterator[str]:
    rows = [(row.text, [reading(value, row.unit) for value in row.values]) for row in table.rows]
    return markdown_table(table.across, [*map(_head, table.columns)], rows)


def _head(column: Column) -> str:
    return column if isinstance(column, str) else f"{column:,}"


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
