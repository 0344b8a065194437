"""Tables of results as Markdown, and pages that show some of their rows."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple

from simulations.bench.results import Column, Row, Table
from simulations.report.words import reading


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
    """The method. Empty: that of the first table."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Page:
    """What a page shows. Sentences and rows that were not measured are left out."""

    introduction: str
    headlines: Mapping[str, Sequence[Cell]]
    """Sentences, and the values in them."""
    excerpts: Sequence[Excerpt]

    @property
    def titles(self) -> set[str]:
        """Those of the tables from which it takes values."""
        quoted = {cell.table for cells in self.headlines.values() for cell in cells}
        return quoted | {title for excerpt in self.excerpts for title, _ in excerpt.rows}

    def write(self, tables: Iterable[Table], origins: Iterable[str]) -> str:
        """The page, which ends with a paragraph for each origin."""
        rows = {(table.title, row.text): (table, row) for table in tables for row in table.rows}
        parts = [self.introduction]
        if said := "".join(f"- {sentence}\n" for sentence in self._sentences(rows)):
            parts.append(said)
        for excerpt in self.excerpts:
            if found := [key for key in excerpt.rows if key in rows]:
                first, _ = rows[found[0]]
                shown = [replace(rows[key][1], text=excerpt.rows[key]) for key in found]
                text = excerpt.text or first.text
                parts.append(section(replace(first, title=excerpt.title, text=text, rows=shown)))
        return "\n".join([*parts, *(f"{origin}\n" for origin in origins)])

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
