"""
Prints answers as tables, JSON or YAML.

Terminals get tables drawn by rich, which is imported only for them. Pipes get plain columns.
"""

from __future__ import annotations

import json
import os
import re
import sys
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from itertools import zip_longest
from shutil import get_terminal_size
from textwrap import wrap
from typing import Any, NamedTuple

from weaveipam.cli.common import Failure, note, output_format
from weaveipam.cli.flags import JSONPATH
from weaveipam.core.protocol.wording import short_count

PROGRESS_S = 2.0
"""Seconds between two messages about the progress."""
_UNBROKEN = re.compile(r"(?=.*[.:])[0-9a-fTZ.:/,-]+")
"""Addresses, ranges, lists of them, and times."""


class Table(NamedTuple):
    """Rows that are shown under the columns."""

    columns: str
    """
    Names of fields. In capitals, they are the heads of the columns.

    `-o wide` shows all. The other formats leave out columns that end in `+`, and those that end in `?` if
    they are empty in every row.
    """
    rows: Sequence[Mapping[str, Any]]
    caption: str = ""
    """A line above the table."""


@dataclass(frozen=True, slots=True)
class Lines:
    """A table cell with several lines."""

    lines: Sequence[str]


class StepCounter:
    """Counts the steps of a long task, and prints their number every `PROGRESS_S`, before a text."""

    def __init__(self, text: str) -> None:
        self._text = text
        self._count = 0
        self._printed_at = time.monotonic()

    def step(self) -> None:
        """Counts one step."""
        self._count += 1
        if time.monotonic() - self._printed_at >= PROGRESS_S:
            self._printed_at = time.monotonic()
            note(f"{self._count} {self._text}")


def emit(document: object, *tables: Table, facts: Mapping[str, Any] | None = None) -> None:
    """
    Prints a document in the chosen format.

    Args:
        document: The answer in the formats `json` and `yaml`.
        tables: The answer in the other formats, separated by empty lines.
        facts: Lines to print above the tables.

    Raises:
        Failure: standard output cannot be written.
    """
    try:
        _print(document, tables, facts or {})
        sys.stdout.flush()
    except BrokenPipeError:
        raise  # the reader has closed the pipe, so click ends the program without a message
    except OSError as error:
        # Else Python would fail again when it flushes at exit.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        raise Failure(f"cannot write the output: {error.strerror}") from None


def printable(text: str) -> str:
    """The text without control sequences, which keys may contain and which must not reach the terminal."""
    return "".join(
        character if character.isprintable() else character.encode("unicode_escape").decode()
        for character in text
    )


def print_progress(line: str, last: str) -> str:
    """Prints a line on standard error, unless it is the same as the last one. Returns it."""
    if line != last:
        print(line, file=sys.stderr, flush=True)
    return line


def _print(document: object, tables: Sequence[Table], facts: Mapping[str, Any]) -> None:
    match output_format():
        case "json":
            print(json.dumps(document, indent=2, sort_keys=True))
        case "yaml":
            import yaml  # noqa: PLC0415 - slow to import, and rarely wanted

            print(yaml.safe_dump(document, sort_keys=True, allow_unicode=True), end="")
        case "name":
            _print_names(tables, facts)
        case shown if shown.startswith(JSONPATH):
            from weaveipam.cli.jsonpath_template import fill_template, parse_template  # noqa: PLC0415 - as above

            print(fill_template(parse_template(shown.removeprefix(JSONPATH)), document), end="")
        case shown:
            _print_facts(facts)
            for index, table in enumerate(tables):
                if index or facts:
                    print()
                if table.caption:
                    print(table.caption)
                _print_table(table, wide=shown == "wide")


def _print_names(tables: Sequence[Table], facts: Mapping[str, Any]) -> None:
    """Prints arguments for other commands: names, otherwise keys, otherwise the first column."""
    if "name" in facts:
        print(_cell(facts["name"]))
        return
    for table in tables[:1]:
        columns = [column.rstrip("+?") for column in table.columns.split()]
        named = next((column for column in ("name", "key") if column in columns), columns[0])
        for name in dict.fromkeys(_cell(row[named]) for row in table.rows if row.get(named)):
            print(name)


def _print_facts(facts: Mapping[str, Any]) -> None:
    width = max((len(name) for name in facts), default=0)
    for name, value in facts.items():
        print(f"{name:{width}}  {_cell(value)}")


def _print_table(table: Table, *, wide: bool) -> None:
    fields = [
        column.rstrip("+?") for column in table.columns.split() if wide or _is_shown(column, table.rows)
    ]
    heads = [field.upper() for field in fields]
    write = _cell if wide else _short
    rows = [[write(row.get(field)) for field in fields] for row in table.rows]
    numeric = [
        bool(table.rows) and all(type(row.get(field)) in {int, float} for row in table.rows)
        for field in fields
    ]
    if sys.stdout.isatty() and not wide:
        _print_rich(heads, rows, numeric)
    else:
        _print_plain(heads, rows, numeric)


def _is_shown(column: str, rows: Sequence[Mapping[str, Any]]) -> bool:
    return column[-1] not in "+?" or (column[-1] == "?" and any(row.get(column[:-1]) for row in rows))


def _print_plain(heads: list[str], rows: list[list[str]], numeric: list[bool]) -> None:
    lines = [heads]
    for row in rows:
        lines += map(list, zip_longest(*(cell.split("\n") for cell in row), fillvalue=""))
    widths = [max(map(len, column)) for column in zip(*lines, strict=True)]
    for row in lines:
        cells = (
            cell.rjust(width) if right else cell.ljust(width)
            for cell, width, right in zip(row, widths, numeric, strict=True)
        )
        print("  ".join(cells).rstrip())


def _print_rich(heads: list[str], rows: list[list[str]], numeric: list[bool]) -> None:
    """
    Prints a table that fits the terminal. Texts are folded for this, but addresses and numbers are not.

    If the texts are so long that a list of all cells is shorter, prints that list.
    """
    widths = [max(map(len, column)) for column in zip(heads, *rows, strict=True)]
    width = get_terminal_size().columns
    if sum(widths) + 2 * len(widths) > width:
        rows = [[_one_a_line(cell) for cell in row] for row in rows]
    table = _rich_table(heads, rows, numeric, width)
    list_lines = (len(heads) + 1) * len(rows)
    if rows and (table.count("\n") > list_lines or any(head not in table for head in heads)):
        print("\n\n".join(_cells_below_each_other(heads, row, width) for row in rows))
    else:
        sys.stdout.write(table)


def _cells_below_each_other(heads: list[str], row: list[str], width: int) -> str:
    """A row as a list of its cells, each after the head of its column."""
    indent = max(map(len, heads)) + 2
    lines: list[str] = []
    for head, cell in zip(heads, row, strict=True):
        folded: list[str] = []
        for part in cell.split("\n"):
            hanging = "  " if part.startswith("- ") else ""
            folded += wrap(part, max(3, width - indent), subsequent_indent=hanging, break_on_hyphens=False)
        lines += [f"{label:{indent}}{line}" for label, line in zip_longest([head], folded, fillvalue="")]
    return "\n".join(lines)


def _rich_table(heads: list[str], rows: list[list[str]], numeric: list[bool], width: int) -> str:
    """A table as text. It has this width, if that is possible without breaking addresses and numbers."""
    from rich.console import Console  # noqa: PLC0415 - slow to import, and only for terminals
    from rich.table import Table as RichTable  # noqa: PLC0415 - as above
    from rich.text import Text  # noqa: PLC0415 - as above

    drawn = RichTable(box=None, pad_edge=False, padding=(0, 2, 0, 0))
    for index, (head, right) in enumerate(zip(heads, numeric, strict=True)):
        whole = [
            cell for row in rows for cell in row[index].split("\n") if right or _UNBROKEN.fullmatch(cell)
        ]
        drawn.add_column(
            head,
            justify="right" if right else "left",
            overflow="fold",
            no_wrap=bool(whole),
            min_width=max(map(len, whole), default=None),
        )
    for row in rows:
        drawn.add_row(*(Text(cell) for cell in row))
    console = Console(width=width)
    with console.capture() as captured:
        console.print(drawn, crop=False)
    return captured.get()


def _one_a_line(cell: str) -> str:
    """Writes the addresses of a list or a range on lines of their own."""
    is_list = _UNBROKEN.fullmatch(cell) and "T" not in cell
    return re.sub("([,-])(?=.)", "\\1\n", cell) if is_list else cell


def _short(value: object) -> str:
    """The text of a cell, with large counts rounded."""
    return short_count(value) if type(value) is int else _cell(value)


def _cell(value: object) -> str:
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
            return ",".join(_cell(item) for item in value)
        case dict():
            return ",".join(f"{name}={_cell(item)}" for name, item in sorted(value.items()))
    return printable(str(value))
