"""
Renders benchmark results as Markdown.

`render_table` renders one table of results in full. A `Page` describes a page of the manual, and consists of:

- *headlines*, which are summary sentences with measured values filled in;
- *excerpts*, which are tables that show selected rows under more readable labels.

`published` defines the actual pages.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from simulations.bench.results import Column, Row, Table
from simulations.report.formatting import reading


class Cell(NamedTuple):
    """A reference to one measured value, by table title, row text and column heading."""

    table: str
    row: str
    column: Column


@dataclass(frozen=True, slots=True, kw_only=True)
class Excerpt:
    """A table on a page, which shows selected rows of the recorded results."""

    title: str
    rows: Mapping[tuple[str, str], str]
    """
    The label to show for each row, keyed by the recorded table title and row text.

    If the rows come from several tables, those tables must have the same columns.
    """
    text: str = ""
    """
    A description of the method. If it is empty, the recorded description is shown.

    For sizes that depend on the run, use the placeholders `{0}`, `{1}` and so on. They stand for the numbers
    in the recorded description of the first table.
    """
    columns: Mapping[Column, str] = field(default_factory=dict)
    """The column headings to show, keyed by the recorded headings that they replace."""
    across: str = ""
    """The heading of the first column. If it is empty, the recorded heading is shown."""

    def display(self, recorded: Table, rows: Sequence[Row]) -> Table:
        """Returns a table with these rows, and with the excerpt's title, description and headings."""
        numbers = re.findall(r"\d+(?:[,.]\d+)*", recorded.text)
        return Table(
            title=self.title,
            text=self.text.format(*numbers) or recorded.text,
            columns=[self.columns.get(column, column) for column in recorded.columns],
            rows=rows,
            across=self.across or recorded.across,
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class Page:
    """The layout of a generated page. Headlines and rows whose values were not measured are omitted."""

    introduction: str
    headlines: Mapping[str, Sequence[Cell]]
    """The summary at the top of the page. Each key is a sentence, and its cells fill the placeholders."""
    excerpts: Sequence[Excerpt]

    def write(self, tables: Iterable[Table], origins: Mapping[str, str]) -> str:
        """
        Returns the page as Markdown.

        Args:
            tables: The recorded results.
            origins: For each table's title, a sentence that says where the table was measured. The page shows
                it below each excerpt of that table.
        """
        rows = {(table.title, row.text): (table, _round(row)) for table in tables for row in table.rows}
        parts = [self.introduction]
        if summary := "".join(f"- {sentence}\n" for sentence in self._sentences(rows)):
            parts.append(summary)
        for excerpt in self.excerpts:
            if keys := [key for key in excerpt.rows if key in rows]:
                first, _ = rows[keys[0]]
                labelled_rows = [replace(rows[key][1], text=excerpt.rows[key]) for key in keys]
                parts.append(render_table(excerpt.display(first, labelled_rows)))
                parts += dict.fromkeys(f"{origins[title]}\n" for title, _ in keys if title in origins)
        return "\n".join(parts)

    def _sentences(self, rows: Mapping[tuple[str, str], tuple[Table, Row]]) -> Iterator[str]:
        readings = {
            Cell(*key, column): reading(value, row.unit)
            for key, (table, row) in rows.items()
            for column, value in zip(table.columns, row.values, strict=True)
        }
        for sentence, cells in self.headlines.items():
            if all(values := [readings.get(cell) for cell in cells]):
                yield sentence.format(*values)


def _round(row: Row) -> Row:
    """Rounds measurements to two significant digits, because one run supports no more. Counts stay exact."""
    return replace(
        row,
        values=[
            value if value is None or (not row.unit and value % 1 == 0) else float(f"{value:.2g}")
            for value in row.values
        ],
    )


def render_table(table: Table) -> str:
    """Returns a table as a Markdown section with its title and text, omitting empty rows and columns."""
    rows = [row for row in table.rows if any(value is not None for value in row.values)]
    filled = [
        index for index in range(len(table.columns)) if any(row.values[index] is not None for row in rows)
    ]
    lines = [
        [table.across, *(_heading(table.columns[index]) for index in filled)],
        ["---", *["---:"] * len(filled)],
        *([row.text, *(_cell(row, index) for index in filled)] for row in rows),
    ]
    return f"## {table.title}\n\n{table.text}\n\n" + "".join(f"| {' | '.join(line)} |\n" for line in lines)


def _cell(row: Row, index: int) -> str:
    value = row.values[index]
    return "below noise" if row.is_difference and value == 0 else reading(value, row.unit)


def missed_targets(table: Table) -> list[str]:
    """Returns a line for each value that misses its target. Only developers see these lines."""
    return [
        f"{table.title}: {row.text}, {_heading(column)}: {reading(value, row.unit)},"
        f" target {reading(bar, row.unit)}"
        for row in table.rows
        for column, value, bar, is_missed in zip(
            table.columns, row.values, row.bars(), row.missed(), strict=True
        )
        if is_missed
    ]


def _heading(column: Column) -> str:
    return column if isinstance(column, str) else f"{column:,}"
