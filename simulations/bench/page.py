"""Tables of results as Markdown, and pages that show some of their rows."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from simulations.bench.results import Column, Row, Table
from simulations.report.formatting import reading


class Cell(NamedTuple):
    """One value, by the title of its table, the text of its row, and its column."""

    table: str
    row: str
    column: Column


@dataclass(frozen=True, slots=True, kw_only=True)
class Excerpt:
    """One table of a page, made of measured rows."""

    title: str
    rows: Mapping[tuple[str, str], str]
    """The text to show, by the title of a table and the text of its row. These tables have equal columns."""
    text: str = ""
    """
    The method. `{0}`, `{1}` and so on stand for the numbers in the method that was recorded with the first
    table, for sizes that depend on the run. If it is empty, the recorded method is shown.
    """
    columns: Mapping[Column, str] = field(default_factory=dict)
    """The headings to show instead of the recorded ones."""
    across: str = ""
    """The heading of the first column. If it is empty, the recorded heading is shown."""

    def display(self, recorded: Table, rows: Sequence[Row]) -> Table:
        """Return a recorded table with these rows, and with the excerpt's title, method and headings."""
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
    """What a page shows. Sentences and rows that were not measured are left out."""

    introduction: str
    headlines: Mapping[str, Sequence[Cell]]
    """Sentences, and the values in them."""
    excerpts: Sequence[Excerpt]

    def write(self, tables: Iterable[Table], origins: Mapping[str, str]) -> str:
        """
        Return the page as Markdown.

        Args:
            tables: The recorded results.
            origins: For each table's title, a sentence that says where the table was measured. The page
                shows it below each excerpt of that table.
        """
        rows = {(table.title, row.text): (table, row) for table in tables for row in table.rows}
        parts = [self.introduction]
        if said := "".join(f"- {sentence}\n" for sentence in self._sentences(rows)):
            parts.append(said)
        for excerpt in self.excerpts:
            if found := [key for key in excerpt.rows if key in rows]:
                first, _ = rows[found[0]]
                shown = [replace(rows[key][1], text=excerpt.rows[key]) for key in found]
                parts.append(section(excerpt.display(first, shown)))
                parts += dict.fromkeys(f"{origins[title]}\n" for title, _ in found if title in origins)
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


def section(table: Table) -> str:
    """A table with its title and text, without the rows and columns that have no value."""
    rows = [row for row in table.rows if any(value is not None for value in row.values)]
    filled = [
        index for index in range(len(table.columns)) if any(row.values[index] is not None for row in rows)
    ]
    lines = [
        [table.across, *(_head(table.columns[index]) for index in filled)],
        ["---", *["---:"] * len(filled)],
        *([row.text, *(reading(row.values[index], row.unit) for index in filled)] for row in rows),
    ]
    return f"## {table.title}\n\n{table.text}\n\n" + "".join(f"| {' | '.join(line)} |\n" for line in lines)


def missed(table: Table) -> list[str]:
    """A line for each value beyond its limit. The limits are for developers, and not on the page."""
    return [
        f"{table.title}: {row.text}, {_head(column)}: {reading(value, row.unit)},"
        f" bar {reading(bar, row.unit)}"
        for row in table.rows
        for column, value, bar, wrong in zip(table.columns, row.values, row.bars(), row.missed(), strict=True)
        if wrong
    ]


def _head(column: Column) -> str:
    return column if isinstance(column, str) else f"{column:,}"
