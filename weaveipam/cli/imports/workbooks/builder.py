"""Collects the cells of a workbook, whatever its format, and enforces the limits."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Collection
from typing import NamedTuple

from weaveipam.integrations.migration.address_sheets import Sheet
from weaveipam.integrations.migration.entries import FormatError, quote_short

CELL_CHARACTERS_MAX = 32_767
"""The longest cell, as in Excel."""


class TooLargeError(Exception):
    """A workbook exceeds a limit. The message continues the file's name."""


class Limits(NamedTuple):
    """How large a workbook may be."""

    mib: int
    """The size of its unpacked content."""
    cells: int
    """The cells that are not empty."""
    advice: str = ""
    on_cell: Callable[[], None] = lambda: None
    """Called for each cell, to report the progress."""


class WorkbookBuilder:
    """Takes the sheets of a workbook, each followed by its cells. Rows and columns count from 1."""

    def __init__(self, chosen: Collection[str], limits: Limits) -> None:
        self._chosen = {name.casefold(): name for name in chosen}
        self._limits = limits
        self._count = 0
        self._names: list[str] = []
        self._sheets: list[Sheet] = []
        self._rows: dict[int, dict[int, str]] = {}
        self._merged: list[tuple[int, int, int]] = []

    def begin_sheet(self, name: str, *, is_hidden: bool) -> bool:
        """Begins the next sheet. Returns False if its cells must be left out, because it was not chosen."""
        self._fill_merged()
        self.count()
        self._names.append(name)
        self._rows = {}
        if self._chosen and name.casefold() not in self._chosen:
            return False
        self._sheets.append(Sheet(name, is_hidden, self._rows))
        return True

    def add(self, row: int, column: int, text: str) -> None:
        """Adds a cell, on one line, unless it is empty."""
        if text := " ".join(text.splitlines()).strip():
            self.count()
            self._rows.setdefault(row, {})[column] = text

    def merge(self, first_row: int, last_row: int, column: int) -> None:
        """Notes that a cell is merged with those below it, so that it belongs to each of their rows."""
        if last_row > first_row:
            self.count()
            self._merged.append((first_row, last_row, column))

    def count(self) -> None:
        """Counts something that needs as much memory as a cell. Raises TooLargeError beyond the limit."""
        self._count += 1
        self._limits.on_cell()
        if self._count > self._limits.cells:
            raise TooLargeError(f"has more than the limit of {self._limits.cells:,} cells")

    def finish(self, file: str) -> list[Sheet]:
        """Returns the sheets. Raises FormatError if a chosen one does not exist."""
        self._fill_merged()
        if missing := self._chosen.keys() - map(str.casefold, self._names):
            names = ", ".join(map(quote_short, self._names))
            raise FormatError(f"{file} has no sheet {quote_short(self._chosen[min(missing)])}, only {names}")
        return self._sheets

    def _fill_merged(self) -> None:
        numbers = sorted(self._rows)
        while self._merged:
            first, last, column = self._merged.pop()
            if text := self._rows.get(first, {}).get(column):
                for row in numbers[bisect_left(numbers, first + 1) : bisect_right(numbers, last)]:
                    self.add(row, column, text)


def join_text(text: str, more: str) -> str:
    """Returns a cell's text with its next part. Raises TooLargeError if no spreadsheet could have it."""
    if len(text) + len(more) > CELL_CHARACTERS_MAX:
        raise TooLargeError(f"has a cell with more than {CELL_CHARACTERS_MAX:,} characters")
    return text + more
