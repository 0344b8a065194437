"""Reads the address lists in the sheets of a workbook, and decides which sheets are lists of hosts."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import islice
from typing import NamedTuple

from ring.address import format_address
from weaveipam.core.protocol.values import ADDRESSES_MAX
from weaveipam.core.protocol.wording import listed
from weaveipam.integrations.migration.address_cells import (
    PREFIX,
    addresses_in,
    hosts_in,
    parse_pair,
    parse_row,
)
from weaveipam.integrations.migration.address_table import Header, Row, find_header, read_table
from weaveipam.integrations.migration.entries import (
    Address,
    Findings,
    FormatError,
    FreeRow,
    SourceEntry,
    quote_short,
)
from weaveipam.integrations.migration.headings import columns_of, is_network_setting

COLUMNS_MAX = 256
"""The most headings of a table."""
_EMPTY, _HIDDEN, _NO_LIST = "no addresses", "hidden", "not a list of hosts"


class Sheet(NamedTuple):
    """One sheet of a workbook."""

    name: str
    is_hidden: bool
    rows: Mapping[int, Mapping[int, str]]
    """The cells that are not empty, by row and then column. Rows count from 1."""


@dataclass(slots=True)
class _SheetRow(Row):
    """A row whose cells need no parsing."""

    cells: Mapping[int, str]

    @property
    def has_one_cell(self) -> bool:
        return len(self.cells) == 1

    def as_header(self) -> Header | None:
        positions = sorted(self.cells)[:COLUMNS_MAX]
        columns = columns_of([self.cells[it] for it in positions])
        return columns and Header(self.number, columns, "\t", positions)

    def parse(
        self, where: str, header: Header | None, _following: Iterator[Row]
    ) -> Sequence[SourceEntry | FreeRow]:
        if header is None or len(header.positions) == 1:
            if self.has_one_cell and not any(map(str.isdigit, self.text)):
                return []
            return parse_pair(where, [self.cells[it] for it in sorted(self.cells)])
        cells = [self.cells.get(it, "") for it in header.positions]
        if not any(cells) and not hosts_in(self.text):
            return []  # a note beside the table
        header.require_address_column(where)
        return parse_row(where, header.columns, cells)


class _Read(NamedTuple):
    """A sheet with its results."""

    sheet: Sheet
    findings: Findings
    why_skipped: str
    """Why the sheet is not imported, or an empty string."""


def read_sheets(
    sheets: Sequence[Sheet],
    name: str,
    on_row: Callable[[], None],
    is_in_pool: Callable[[Address], bool] | None,
) -> Findings:
    """
    Reads the sheets that are lists of hosts, and names the others in `facts["skipped_sheets"]`.

    Args:
        sheets: The sheets.
        name: The file's name. Messages refer to rows as `FILE[SHEET]:ROW`.
        on_row: Called for each row, to report the progress.
        is_in_pool: Returns whether an address could be imported. None if the user has chosen the sheets.

    Raises:
        FormatError: no sheet has an address, or a sheet that would be skipped may have one that is in use.
    """
    read = [_read_sheet(sheet, f"{name}[{sheet.name}]", on_row) for sheet in sheets]
    if all(it.why_skipped == _EMPTY for it in read):
        raise FormatError(f"{name} has no address in the sheets {_names(sheets)}")
    if is_in_pool is None:
        read = [it if it.why_skipped == _EMPTY else it._replace(why_skipped="") for it in read]
    else:
        read = _with_only_candidate(read)
        _check_skipped(read, is_in_pool)
    parts = [it.findings for it in read if not it.why_skipped]
    facts = {fact: value for part in reversed(parts) for fact, value in part.facts.items()}
    if skipped := [f"{quote_short(it.sheet.name)} ({it.why_skipped})" for it in read if it.why_skipped]:
        facts["skipped_sheets"] = ", ".join(skipped)
    return Findings(
        tuple(entry for part in parts for entry in part.entries),
        tuple(fault for part in parts for fault in part.faults),
        facts,
        tuple(row for part in parts for row in part.free),
        tuple(mention for part in parts for mention in part.mentions),
    )


def _read_sheet(sheet: Sheet, name: str, on_row: Callable[[], None]) -> _Read:
    if next(_addresses_of(sheet), None) is None:
        return _Read(sheet, Findings(()), _EMPTY)
    rows = [
        _SheetRow(number, "\t".join(cells[it] for it in sorted(cells)), cells)
        for number, cells in sorted(sheet.rows.items())
    ]
    findings = read_table(rows, name, on_row)
    if sheet.is_hidden:
        return _Read(sheet, findings, _HIDDEN)
    return _Read(sheet, findings, "" if _lists_hosts(rows, findings, name) else _NO_LIST)


def _lists_hosts(rows: Sequence[Row], findings: Findings, name: str) -> bool:
    """Returns False for notes, an overview of subnets or gateways, and the values of a drop-down list."""
    with_host = {f"{name}:{row.number}" for row in rows if hosts_in(row.text)}
    hosts = [it for it in findings.entries if it.where in with_host]
    if header := find_header(rows):
        headings = [header.columns.names[index] for index in header.columns.addresses]
        if headings and all(map(is_network_setting, headings)):
            return False
        return bool(hosts or findings.free) or any(it.where in with_host for it in findings.faults)
    named = sum(not str(it.holder).startswith(PREFIX) for it in hosts) + len(findings.free)
    return 2 * named > len(with_host)


def _with_only_candidate(read: Sequence[_Read]) -> list[_Read]:
    """Imports the only visible sheet with addresses, whatever it looks like."""
    visible = [it for it in read if it.why_skipped in {"", _NO_LIST}]
    return [it._replace(why_skipped="") if len(visible) == 1 and it is visible[0] else it for it in read]


def _check_skipped(read: Sequence[_Read], is_in_pool: Callable[[Address], bool]) -> None:
    """Raises FormatError if a skipped sheet has an address of a pool, and the imported ones lack it."""
    imported = [it for it in read if not it.why_skipped]
    known = {entry.address for it in imported for entry in it.findings.entries}
    known.update(
        address for it in imported for row in it.findings.free for address in hosts_in(row.addresses)
    )
    known.update(mention.address for it in imported for mention in it.findings.mentions)
    names = _names([it.sheet for it in read if it.why_skipped != _EMPTY])
    advice = f"Choose the sheets with --sheet NAME. These have addresses: {names}"
    for sheet, _, why in read:
        blocks = (it for it in _addresses_of(sheet) if it[1] <= ADDRESSES_MAX) if why else ()
        lacking = (
            format_address(family, start)
            for (family, start), size in blocks
            if known.isdisjoint((family, start + offset) for offset in range(size))
            if is_in_pool((family, start))
        )
        if examples := [*dict.fromkeys(islice(lacking, 3))]:
            raise FormatError(
                f"the sheet {quote_short(sheet.name)} is {why}, but has addresses that the other sheets "
                f"lack, such as {listed(examples)}. Nothing was imported. {advice}"
            )
    if not imported:
        raise FormatError(f"no visible sheet is a list of hosts. {advice}")


def _addresses_of(sheet: Sheet) -> Iterator[tuple[Address, int]]:
    return (it for cells in sheet.rows.values() for cell in cells.values() for it in addresses_in(cell))


def _names(sheets: Sequence[Sheet]) -> str:
    return ", ".join(quote_short(sheet.name) for sheet in sheets)
