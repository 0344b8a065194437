"""
Finds the table in the rows of an address list, as a person does, and reads its entries.

A table can have a *header* that names its columns. The rows above it, such as the name of the subnet and its
gateway, are *titles*. So are the headings of sections further down. An address in a row that is not imported
is reported as a `Mention`, unless the row is a comment in a plain list.
"""

from __future__ import annotations

import re
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from itertools import islice
from typing import NamedTuple

from weaveipam.core.protocol.values import ADDRESSES_MAX
from weaveipam.core.protocol.wording import listed
from weaveipam.integrations.migration.address_cells import PREFIX, addresses_in, hosts_in, is_address
from weaveipam.integrations.migration.entries import (
    Fault,
    Findings,
    FreeRow,
    Mention,
    SourceEntry,
    quote_short,
)
from weaveipam.integrations.migration.headings import Columns, is_network_setting

TITLES_MAX = 20
"""The most titles that can precede the header."""

_NO_HOSTS = re.compile(r'"?No hosts"?[\s,;]*')
"""Matches the row that phpIPAM exports for an empty subnet."""
_MISTYPED_ADDRESS = re.compile(r"[0-9][.,:]+[0-9]|::|[0-9]{7}")
"""Matches part of an address, also of one that a spreadsheet has turned into a number."""
_ADDRESS_FIRST = re.compile(r'[\s,;"]*[0-9a-f]*[.:][0-9a-f:]', re.IGNORECASE)


class Header(NamedTuple):
    """The header row of a table."""

    number: int
    columns: Columns
    separator: str
    """The cell separator, or empty if whitespace separates the cells."""
    positions: Sequence[int] = ()
    """In a sheet, the number of each column."""

    def beside(self, where: str) -> str:
        """Returns the header's location, given that of another row."""
        return f"{where.rpartition(':')[0]}:{self.number}"

    def require_address_column(self, where: str) -> None:
        """Raises ValueError for the row at `where` if it is unclear which column has the addresses."""
        if not self.columns.addresses:
            place = self.beside(where)
            raise ValueError(f"several headings in {place} mention an address; name the right one ip")


@dataclass(slots=True)
class Row(ABC):
    """A line of a text or a row of a sheet, which is not empty."""

    number: int
    text: str

    @property
    def is_comment(self) -> bool:
        """Whether the row looks like a comment. In a table, it can still be a row, such as `#2,10.0.0.1`."""
        return False

    @property
    @abstractmethod
    def has_one_cell(self) -> bool:
        """Whether all other cells are empty."""

    @abstractmethod
    def as_header(self) -> Header | None:
        """Returns the row as a header, or None if it is not one."""

    @abstractmethod
    def parse(
        self, where: str, header: Header | None, following: Iterator[Row]
    ) -> Sequence[SourceEntry | FreeRow]:
        """Returns the row's entries, or raises ValueError. A cell may continue in the `following` rows."""


def read_table(rows: Sequence[Row], name: str, on_row: Callable[[], None]) -> Findings:
    """
    Reads the entries of some rows, whose location in messages is `name:NUMBER`.

    Below a header, a row can have several addresses, as well as other columns, which the result lists in
    `facts["ignored_columns"]`. Titles are listed in `facts["skipped_title_lines"]`.
    """
    header = find_header(rows)
    table, titles = _Table(name, header), _find_titles(rows, header) if header else set()
    remaining = iter(rows)
    for row in remaining:
        on_row()
        if header and row.number == header.number:
            continue
        if row.number in titles:
            table.skip_title(row)
        elif row.is_comment:
            table.read_comment(row)
        else:
            table.read(row, remaining)
    return table.finish(titles)


def find_header(rows: Sequence[Row]) -> Header | None:
    """
    Returns the header of a table, or None if there is none.

    A title such as `IP addresses` can look like a header too, so the candidate with the most columns wins.
    """
    best, best_width, listed_above = None, (False, 0), 0
    candidates = (row for row in rows if not row.is_comment or row.as_header())
    for index, row in enumerate(islice(candidates, TITLES_MAX + 1)):
        if header := row.as_header():
            if 2 * listed_above > index:  # the rows above are a list without a header
                break
            width = bool(header.separator), sum(map(bool, header.columns.names))
            if width > best_width:
                best, best_width = header, width
        elif hosts_in(row.text) and not _is_setting(row, best):
            if best is not None:
                break
            listed_above += _ADDRESS_FIRST.match(row.text) is not None
    return best


def _is_setting(row: Row, header: Header | None = None) -> bool:
    """Returns whether a row is like `Gateway,10.0.0.1`. Below a real header, that would be a host."""
    is_below_header = header is not None and len(header.columns.used) > 1
    return not is_below_header and is_network_setting(row.text)


def _is_heading(row: Row) -> bool:
    """Returns whether a row is a text such as `Servers` or `10.0.0.0/24 (DMZ)`, and cannot be an entry."""
    sizes = [size for _, size in addresses_in(row.text)]
    if not sizes:
        return not _MISTYPED_ADDRESS.search(row.text)
    return min(sizes) > (ADDRESSES_MAX if is_address(row.text.strip(' \t\r,;"')) else 1)


def _find_titles(rows: Sequence[Row], header: Header) -> set[int]:
    """Returns the numbers of the titles, including the header's repetitions in each section of an export."""
    titles: set[int] = set()
    section: list[int] = []
    header_text = next(row.text for row in rows if row.number == header.number)
    for row in rows:
        if row.number > header.number and row.text == header_text:
            titles.update(section, [row.number])
            section = []
        elif row.is_comment or row.number == header.number:
            continue
        elif row.number < header.number or _NO_HOSTS.fullmatch(row.text):
            titles.add(row.number)
        elif (row.has_one_cell and not hosts_in(row.text)) or (section and _is_setting(row)):
            section.append(row.number)
            if header.separator and _is_heading(row):
                titles.add(row.number)
        else:
            section = []
    return titles


class _Table:
    """Collects the results of the rows."""

    def __init__(self, name: str, header: Header | None) -> None:
        self._name = name
        self._header = header
        self._entries: list[SourceEntry] = []
        self._free: list[FreeRow] = []
        self._faults: list[Fault] = []
        self._mentions: list[Mention] = []

    def read(self, row: Row, following: Iterator[Row]) -> None:
        """Reads an ordinary row."""
        try:
            entries = row.parse(self._where(row), self._header, following)
        except ValueError as error:
            self._faults.append(Fault(self._where(row), str(error)))
            return
        if not entries and self._header and self._header.separator:
            self._mention(row)
        self._add(entries)

    def read_comment(self, row: Row) -> None:
        """Reads a row that begins with `#`, which is data if it fits the header."""
        entries: Sequence[SourceEntry | FreeRow] = ()
        if self._header:
            with suppress(ValueError):
                entries = row.parse(self._where(row), self._header, iter(()))
        if not entries and (self._header or not row.has_one_cell):
            self._mention(row)
        self._add(entries)

    def skip_title(self, row: Row) -> None:
        """Skips a title, which is a fault if it looks like the entry of a host."""
        self._mention(row)
        with suppress(ValueError):
            if hosts_in(row.text) and not _is_setting(row) and row.parse("", None, iter(())):
                detail = (
                    f"{quote_short(row.text.strip())} is above the header, so it was not imported; "
                    "move it below the header if the address is in use, or else delete the line"
                )
                self._faults.append(Fault(self._where(row), detail))

    def finish(self, titles: set[int]) -> Findings:
        """Returns all results."""
        header = self._header
        # This may not be an address list at all, but for example JSON on a single line.
        if header and not (self._entries or self._free or self._faults):
            why = "no line below this one has an address; write ADDRESS KEY on each line"
            self._faults.append(Fault(f"{self._name}:{header.number}", why))
        facts = {
            "ignored_columns": ", ".join(map(quote_short, header.columns.ignored)) if header else "",
            "skipped_title_lines": _list_numbers(sorted(titles)),
        }
        return Findings(
            tuple(self._entries),
            tuple(self._faults),
            {fact: value for fact, value in facts.items() if value},
            tuple(self._free),
            tuple(self._mentions),
        )

    def _add(self, entries: Sequence[SourceEntry | FreeRow]) -> None:
        for entry in entries:
            if isinstance(entry, FreeRow):
                self._free.append(entry)
            elif not self._continues_last_row(entry, len(entries)):
                self._entries.append(entry)

    def _continues_last_row(self, entry: SourceEntry, count: int) -> bool:
        """Returns whether an entry only repeats an address without its name, as below a merged cell."""
        is_unnamed = str(entry.holder).startswith(PREFIX)
        return is_unnamed and any(it.address == entry.address for it in self._entries[-count:])

    def _mention(self, row: Row) -> None:
        self._mentions += (Mention(self._where(row), address) for address in hosts_in(row.text))

    def _where(self, row: Row) -> str:
        return f"{self._name}:{row.number}"


def _list_numbers(numbers: Sequence[int]) -> str:
    texts = [*map(str, numbers)]
    return ", ".join(texts) if len(texts) <= TITLES_MAX else listed(texts)
