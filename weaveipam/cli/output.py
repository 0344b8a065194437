"""
Prints the results of commands in the format that `--output` selects, such as tables, JSON or YAML.

On a terminal, tables are fitted to the window with rich, which is imported only in that case. Pipes and `-o
wide` get plain columns, and so does a long table that already fits.
"""

from __future__ import annotations

import json
import os
import re
import sys
import time
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from itertools import zip_longest
from shutil import get_terminal_size
from textwrap import wrap
from typing import NamedTuple, TypeAlias, TypeVar

from weaveipam.cli.common import Failure, note, output_format
from weaveipam.cli.flags import JSONPATH
from weaveipam.core.protocol.wording import short_count

T = TypeVar("T")
Row: TypeAlias = Mapping[str, object]
"""A table row, which maps field names to values. Rows are only printed, so their values can have any type."""

PROGRESS_S = 2.0
"""Seconds between progress messages."""
LONG_ROWS = 100
"""The number of rows from which a table that fits the terminal bypasses rich, which takes 0.5 ms per row."""
_UNBROKEN = re.compile(r"(?=.*[.:])[0-9a-fTZ.:/,-]+")
"""Matches text that must not be wrapped: addresses, ranges, lists of them, and timestamps."""


class Table(NamedTuple):
    """A table to print."""

    columns: str
    """
    The names of the fields to show, separated by spaces. In upper case, they are also the column headers.

    `-o wide` shows all columns. The other formats omit a column whose name ends in `+`, and omit one that
    ends in `?` if it is empty in every row.
    """
    rows: Sequence[Row]
    caption: str = ""
    """A line to print above the table."""


@dataclass(frozen=True, slots=True)
class Lines:
    """A table cell with several lines."""

    lines: Sequence[str]


class StepCounter:
    """Reports the progress of a long task by printing its step count and `text` every `PROGRESS_S`."""

    def __init__(self, text: str) -> None:
        self._text = text
        self._count = 0
        self._printed_at = time.monotonic()

    def step(self) -> None:
        """Counts one step, and prints the total if a message is due."""
        self._count += 1
        if time.monotonic() - self._printed_at >= PROGRESS_S:
            self._printed_at = time.monotonic()
            note(f"{self._count} {self._text}")


def with_progress(items: Collection[T], text: str) -> Iterator[T]:
    """Yields the items, and reports the progress of a long loop as `COUNT of TOTAL text`."""
    progress = StepCounter(f"of {len(items)} {text}")
    for item in items:
        yield item
        progress.step()


def emit(document: object, *tables: Table, facts: Mapping[str, object] | None = None) -> None:
    """
    Prints the result of a command in the selected output format.

    Args:
        document: The result for the `json`, `yaml` and `jsonpath` formats.
        tables: The result for the other formats. The tables are separated by blank lines.
        facts: Labels and values to print above the tables, one pair per line.

    Raises:
        Failure: standard output cannot be written.
    """
    with writing_output():
        _print(document, tables, facts or {})


@contextmanager
def writing_output() -> Iterator[None]:
    """Flushes standard output at the end, and raises `Failure` if it cannot be written."""
    try:
        yield
        sys.stdout.flush()
    except BrokenPipeError:
        raise  # the reader has closed the pipe, so click exits without a message
    except OSError as error:
        # Redirect to /dev/null, or Python would fail again when it flushes standard output at exit.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        raise Failure(f"cannot write the output: {error.strerror}") from None


def printable(text: str) -> str:
    """Escapes unprintable characters, so that control sequences in a key cannot reach the terminal."""
    if text.isprintable():
        return text
    return "".join(
        character if character.isprintable() else character.encode("unicode_escape").decode()
        for character in text
    )


def print_progress(line: str, last: str) -> str:
    """Prints `line` on standard error unless it equals `last`, and returns it for the next call."""
    if line != last:
        print(line, file=sys.stderr, flush=True)
    return line


def format_json(document: object) -> str:
    """Returns a document in the `json` format, without the final newline."""
    return json.dumps(document, indent=2, sort_keys=True)


def format_yaml(document: object) -> str:
    """Returns a document in the `yaml` format."""
    import yaml  # noqa: PLC0415 - slow to import, and rarely used

    return yaml.safe_dump(document, sort_keys=True, allow_unicode=True)


def _print(document: object, tables: Sequence[Table], facts: Mapping[str, object]) -> None:
    match output_format():
        case "json":
            print(format_json(document))
        case "yaml":
            print(format_yaml(document), end="")
        case "name" if "name" in facts:
            print(_format_cell(facts["name"]))
        case "name":
            print_names(tables[:1])
        case format_name if format_name.startswith(JSONPATH):
            from weaveipam.cli.jsonpath_template import fill_template, parse_template  # noqa: PLC0415 - slow to import

            print(fill_template(parse_template(format_name.removeprefix(JSONPATH)), document), end="")
        case format_name:
            _print_facts(facts)
            for index, table in enumerate(tables):
                if index or facts:
                    print()
                if table.caption:
                    print(table.caption)
                _print_table(table, wide=format_name == "wide")


def print_names(parts: Iterable[Table]) -> None:
    """
    Prints the `name` format for use in scripts: the names, or else the keys or the first column.

    `parts` are the parts of one table. Each name is printed once, so the names stay in memory.
    """
    printed: set[str] = set()
    for table in parts:
        columns = [column.rstrip("+?") for column in table.columns.split()]
        name_column = next((column for column in ("name", "key") if column in columns), columns[0])
        for name in (_format_cell(row[name_column]) for row in table.rows if row.get(name_column)):
            if name not in printed:
                printed.add(name)
                print(name)


def _print_facts(facts: Mapping[str, object]) -> None:
    width = max((len(name) for name in facts), default=0)
    for name, value in facts.items():
        print(f"{name:{width}}  {_format_cell(value)}")


def _print_table(table: Table, *, wide: bool) -> None:
    if wide or not sys.stdout.isatty():
        print_plain_tables([table], wide=wide)
        return
    fields, numeric = _choose_columns(table, wide=False)
    headers, rows = [field.upper() for field in fields], _format_rows(table, fields, wide=False)
    if len(rows) >= LONG_ROWS and _fits_terminal(headers, rows):
        print_plain_tables([table], wide=False)
    else:
        _print_rich(headers, rows, numeric)


def _fits_terminal(headers: list[str], rows: list[list[str]]) -> bool:
    """Returns whether a table fits the terminal's width without wrapping."""
    widths = [max(map(len, column)) for column in zip(headers, *rows, strict=True)]
    return sum(widths) + 2 * len(widths) <= get_terminal_size().columns


def _choose_columns(table: Table, *, wide: bool) -> tuple[list[str], list[bool]]:
    """Returns the fields to show, and whether each one contains only numbers."""
    fields = [
        column.rstrip("+?") for column in table.columns.split() if wide or _is_shown(column, table.rows)
    ]
    numeric = [
        bool(table.rows) and all(type(row.get(field)) in {int, float} for row in table.rows)
        for field in fields
    ]
    return fields, numeric


def _format_rows(table: Table, fields: Sequence[str], *, wide: bool) -> list[list[str]]:
    write = _format_cell if wide else _format_short_cell
    return [[write(row.get(field)) for field in fields] for row in table.rows]


def _is_shown(column: str, rows: Sequence[Row]) -> bool:
    return column[-1] not in "+?" or (column[-1] == "?" and any(row.get(column[:-1]) for row in rows))


def print_plain_tables(parts: Iterable[Table], *, wide: bool) -> None:
    """Prints the parts of one table. The first part determines the columns, and later ones can widen them."""
    fields: list[str] = []
    for table in parts:
        lines: list[Sequence[str]] = []
        if not fields:
            fields, numeric = _choose_columns(table, wide=wide)
            widths, lines = [0] * len(fields), [[field.upper() for field in fields]]
        for row in _format_rows(table, fields, wide=wide):
            lines += zip_longest(*(cell.split("\n") for cell in row), fillvalue="")
        widths = [max([width, *map(len, cells)]) for width, *cells in zip(widths, *lines, strict=True)]
        for line in lines:
            padded = (
                cell.rjust(width) if right else cell.ljust(width)
                for cell, width, right in zip(line, widths, numeric, strict=True)
            )
            print("  ".join(padded).rstrip())


def _print_rich(headers: list[str], rows: list[list[str]], numeric: list[bool]) -> None:
    """
    Prints a table that fits the terminal, by wrapping text but never addresses or numbers.

    If wrapping would cut a header, or take more lines than a vertical list of all cells, prints that list
    instead.
    """
    width = get_terminal_size().columns
    if not _fits_terminal(headers, rows):
        rows = [[_one_address_per_line(cell) for cell in row] for row in rows]
    table = _render_rich_table(headers, rows, numeric, width)
    list_lines = (len(headers) + 1) * len(rows)
    if rows and (table.count("\n") > list_lines or any(header not in table for header in headers)):
        print("\n\n".join(_format_vertically(headers, row, width) for row in rows))
    else:
        sys.stdout.write(table)


def _format_vertically(headers: list[str], row: list[str], width: int) -> str:
    """Formats a row vertically, with each cell on its own line after its column header."""
    indent = max(map(len, headers)) + 2
    lines: list[str] = []
    for header, cell in zip(headers, row, strict=True):
        wrapped: list[str] = []
        for part in cell.split("\n"):
            hanging = "  " if part.startswith("- ") else ""
            wrapped += wrap(part, max(3, width - indent), subsequent_indent=hanging, break_on_hyphens=False)
        lines += [f"{label:{indent}}{line}" for label, line in zip_longest([header], wrapped, fillvalue="")]
    return "\n".join(lines)


def _render_rich_table(headers: list[str], rows: list[list[str]], numeric: list[bool], width: int) -> str:
    """Renders a table with rich. It exceeds `width` only if an address or number would have to be split."""
    from rich.console import Console  # noqa: PLC0415 - slow to import, and only for terminals
    from rich.table import Table as RichTable  # noqa: PLC0415 - slow to import
    from rich.text import Text  # noqa: PLC0415 - slow to import

    table = RichTable(box=None, pad_edge=False, padding=(0, 2, 0, 0))
    for index, (header, right) in enumerate(zip(headers, numeric, strict=True)):
        unbreakable = [
            cell for row in rows for cell in row[index].split("\n") if right or _UNBROKEN.fullmatch(cell)
        ]
        table.add_column(
            header,
            justify="right" if right else "left",
            overflow="fold",
            no_wrap=bool(unbreakable),
            min_width=max(map(len, unbreakable), default=None),
        )
    for row in rows:
        table.add_row(*(Text(cell) for cell in row))
    console = Console(width=width)
    with console.capture() as captured:
        console.print(table, crop=False)
    return captured.get()


def _one_address_per_line(cell: str) -> str:
    """Breaks a list or range of addresses into one address per line. Other cells are returned unchanged."""
    # A `T` means that the cell is a timestamp, which must not be broken at its hyphens.
    is_list = _UNBROKEN.fullmatch(cell) and "T" not in cell
    return re.sub("([,-])(?=.)", "\\1\n", cell) if is_list else cell


def _format_short_cell(value: object) -> str:
    """Formats a value like `_format_cell`, but abbreviates large counts."""
    return short_count(value) if type(value) is int else _format_cell(value)


def _format_cell(value: object) -> str:
    """Formats a value as the text of a table cell."""
    match value:
        case None | "" | [] | ():
            return "-"
        case Lines(lines):
            return "\n".join(map(printable, lines))
        case bool():
            return "yes" if value else "no"
        case float():
            return f"{value:.1f}"
        case list() | tuple():
            return ",".join(_format_cell(item) for item in value)
        case dict():
            return ",".join(f"{name}={_format_cell(item)}" for name, item in sorted(value.items()))
    return printable(str(value))
