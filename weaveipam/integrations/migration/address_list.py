"""
Parses a plain-text list of addresses that are in use, with one address and an optional key per line.

Spreadsheet exports are accepted too: CSV files with commas, semicolons or tabs, and optionally a header row.
This module splits the lines into cells, and `address_table` finds the table in them.
"""

from __future__ import annotations

import csv
import re
from collections.abc import Callable, Iterator, Sequence
from itertools import chain

from weaveipam.core.protocol.text import decode_text
from weaveipam.integrations.migration.address_cells import (
    FIELDS_MAX,
    hosts_in,
    is_address,
    parse_pair,
    parse_row,
)
from weaveipam.integrations.migration.address_table import Header, Row, read_table
from weaveipam.integrations.migration.entries import Fault, Findings, FreeRow, SourceEntry
from weaveipam.integrations.migration.headings import columns_of

_CELLS = re.compile(r"""(?:"[^"]*"|[^\s,;"]*)\s*([,;])|"[^"]*"$""")
"""Matches the first cell of a CSV line, and captures the separator after it."""
_OPEN_QUOTE = re.compile(r'(?:^|[,;\t]) *"(?:[^"]|"")*$')
"""Matches a quoted cell that continues on the next line."""
_WORDS = re.compile(r'"([^"]+)"(?!\S)|(\S+)')
_SEPARATOR_LINE = re.compile(r'"?sep=.?"?\s*', re.IGNORECASE)
"""Matches the `sep=` line with which Excel declares the separator."""
_HEADING_GAP = re.compile(r"\s+(?!\s*ad?dr)|(?<![pP46\s])\s+", re.IGNORECASE)
"""Matches the whitespace between column headings, but not the space within `IP address`."""
_COMMENT_OF_WORDS = re.compile(r'"[^"]*"|(?<!\S)#(?!\d)|#(?=\s)')
_COMMENT_OF_CELLS = re.compile(r'"[^"]*"|(?<![^\s,;"])#(?!\S)')
"""
Matches the `#` that starts a comment in a CSV line, as `_COMMENT_OF_WORDS` does in other lines.

Both patterns also match quoted strings, so that a `#` inside quotes is skipped. In CSV, a `#` with text
attached is not a comment, because spreadsheets write `Printer #A` without quotes.
"""
_TAB_COMMENT = re.compile(r"\t *#(?!\d).*")
_HEADER_COMMENT = re.compile(r'(?<=\s)#(?![,;\t"]).*')
"""Matches the comment of a header, but neither the heading `#` nor the end of `Rack #`."""
_HASH_HEADING = re.compile(r"\s*#\w*[,;\t]")
_CONTINUED_ROW = re.compile(r'\s*#\w+(?:[,;\t][^"]*)?[,;\t]"[^"]*$')
"""Matches a row such as `#2,"a`, whose quoted cell continues on the next line."""
_SINGLE_CELL = re.compile(r'[\s,;]*+(?:"[^"]*"|[^\t,;]+)[\s,;]*')
_BLANK = re.compile(r'(?:[\s,;]|"")*')


def read_list(text: bytes, name: str, on_line: Callable[[], None] = lambda: None) -> Findings:
    """
    Parses an address list. Empty lines and comments are ignored.

    A line is `ADDRESS`, `ADDRESS KEY` or `KEY ADDRESS`, separated by spaces, tabs, a comma or a semicolon.
    Several lines can have the same key. An address with a prefix length stands for the whole block if all its
    host bits are zero. Otherwise the prefix length is ignored. `read_table` describes lists with a header.

    Args:
        text: The file's content, in an encoding that `decode_text` supports.
        name: The file's name, for messages.
        on_line: Called for each line, to report the progress.
    """
    try:
        lines = enumerate(decode_text(text, lenient=True).split("\n"), 1)
    except ValueError as error:
        return Findings((), (Fault(name, str(error)),))
    rows = [_Line(*it) for it in lines if not (_BLANK.fullmatch(it[1]) or _SEPARATOR_LINE.fullmatch(it[1]))]
    return read_table(rows, name, on_line)


class _Line(Row):
    """A line of text."""

    __slots__ = ()

    @property
    def is_comment(self) -> bool:
        return self.text.lstrip().startswith("#") and not _CONTINUED_ROW.match(self.text)

    @property
    def has_one_cell(self) -> bool:
        return _SINGLE_CELL.fullmatch(self.text) is not None and not _OPEN_QUOTE.search(self.text)

    def as_header(self) -> Header | None:
        if self.is_comment and not _HASH_HEADING.match(self.text):
            return None
        headings = _HEADER_COMMENT.sub("", self.text).strip()
        separator = max("\t;,", key=self.text.count)
        if separator not in headings:
            separator = ""
        try:
            cells = _parse_cells(iter([self.text]), separator) if separator else _HEADING_GAP.split(headings)
        except ValueError:
            return None
        columns = columns_of(cells)
        return columns and Header(self.number, columns, separator)

    def parse(
        self, where: str, header: Header | None, following: Iterator[Row]
    ) -> Sequence[SourceEntry | FreeRow]:
        if header is None or self._is_pair(header):
            fields = _split_fields(self.text, header.separator if header else "")
            is_key_first = header is not None and header.columns.is_key_first
            return parse_pair(where, fields, is_key_first=is_key_first) if fields else []
        columns, separator = header.columns, header.separator
        lines = chain([self.text], (row.text for row in following))
        cells = _parse_cells(lines, separator) if separator else _split_fields(self.text)
        if not any(cells):
            return []
        if not separator and len(cells) <= FIELDS_MAX < len(columns.names):
            # With whitespace as the separator, there is no way to tell which cells are empty, or which words
            # of the header belong together.
            return parse_pair(where, cells)
        header.require_address_column(where)
        if any(cells[len(columns.names) :]) and (separator or len(columns.names) - 1 in columns.used):
            raise ValueError(
                f"the line has more cells than {header.beside(where)} has headings; check the quotes"
            )
        return parse_row(where, columns, self._without_comment(cells, columns.used))

    def _is_pair(self, header: Header) -> bool:
        """Returns whether the line has only one address and a key, so that it does not need the header."""
        if header.separator and _OPEN_QUOTE.search(self.text):
            return False
        columns = header.columns
        return len(columns.addresses) == 1 and not columns.ignored and columns.state is None

    def _without_comment(self, cells: list[str], used: Sequence[int]) -> list[str]:
        """Drops a comment that begins in an unquoted address or key, and the `used` cells after it."""
        for index in sorted(it for it in used if it < len(cells)):
            cell = cells[index]
            is_quoted = '"{}"'.format(cell.replace('"', '""')) in self.text
            if not is_quoted and (value := _without_comment(cell, _COMMENT_OF_CELLS)) != cell:
                rest = ("" if it in used else cells[it] for it in range(index + 1, len(cells)))
                return [*cells[:index], value, *rest]
        return cells


def _parse_cells(lines: Iterator[str], separator: str) -> list[str]:
    """Parses one CSV row. It consumes additional lines if a quoted cell spans several lines."""
    rows = csv.reader(
        (f"{line}\n" for line in lines), delimiter=separator, skipinitialspace=True, strict=True
    )
    try:
        return [cell.strip() for cell in next(rows)]
    except csv.Error as error:
        what = f"this line and the next {rows.line_num - 1}" if rows.line_num > 1 else "the line"
        raise ValueError(f"{what} cannot be read: {error}. Check the quotes") from None


def _split_fields(line: str, separator: str = "") -> list[str]:
    """
    Splits a line into cells or words, and drops its comment.

    Args:
        line: One line of the list.
        separator: The header's separator. If the line does not contain it, the separator is guessed.
    """
    text = _without_comment(line, _COMMENT_OF_CELLS)
    if separator == "\t":
        tabbed = _without_comment(_TAB_COMMENT.sub("", line), _COMMENT_OF_CELLS)
        if "\t" in tabbed:
            return list(filter(None, _parse_cells(iter([tabbed]), "\t")))
    if separator not in {",", ";"} or separator not in text:
        words = _without_comment(line, _COMMENT_OF_WORDS)
        separator = _guess_separator(words)
        if not separator:
            return [quoted or plain for quoted, plain in _WORDS.findall(words)]
    try:
        row = next(csv.reader([text], delimiter=separator, skipinitialspace=True))
    except csv.Error as error:
        raise ValueError(f"the line cannot be read: {error}") from None
    fields = [cell.strip() for cell in row]
    used = [index for index, field in enumerate(fields) if field]
    return fields[used[0] : used[-1] + 1] if used else []


def _guess_separator(text: str) -> str:
    """Returns the comma or semicolon that separates a line's cells, or "" if whitespace does."""
    if cells := _CELLS.match(text):
        return cells[1] or ","
    for separator in ",;":
        # The first cell can be a name with spaces, as in `File server,10.0.0.1`.
        name, _, address = text.rstrip(separator).rpartition(separator)
        if name and is_address(address.strip(' "')) and not hosts_in(name):
            return separator
    return ""


def _without_comment(text: str, pattern: re.Pattern[str]) -> str:
    """Strips the comment from a line or cell. Directly after an address, any `#` starts a comment."""
    head = text.partition("#")[0].strip()
    if is_address(head):
        return head
    end = next((match.start() for match in pattern.finditer(text) if match[0] == "#"), None)
    return text[:end].strip()
