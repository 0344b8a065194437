"""Converts the sheets of a spreadsheet workbook to CSV, so that they are read like any address list."""

from __future__ import annotations

import csv
import io
from collections.abc import Callable

from weaveipam.integrations.migration.address_list import read_list
from weaveipam.integrations.migration.entries import Fault, Findings

_SIGNATURES = (b"\xd0\xcf\x11\xe0", b"PK\x03\x04")
"""The first bytes of an `.xls` file, and of the ZIP archive of an `.xlsx` or `.ods` file."""


def is_workbook(content: bytes) -> bool:
    """Returns whether a file starts like a workbook."""
    return content.startswith(_SIGNATURES)


def read_workbook(content: bytes, name: str, on_line: Callable[[], None]) -> Findings:
    """Parses all sheets as `read_list` parses a file. Messages refer to rows as `FILE[SHEET]:ROW`."""
    import python_calamine  # noqa: PLC0415 - no other command needs it

    try:
        with python_calamine.load_workbook(io.BytesIO(content)) as workbook:
            sheets = {
                sheet: workbook.get_sheet_by_name(sheet, load_merged_cells=False).to_python(
                    skip_empty_area=False
                )
                for sheet in workbook.sheet_names
            }
    except python_calamine.CalamineError as error:
        return Findings((), (Fault(name, f"the workbook cannot be read ({error}); save it as CSV"),))
    parts = []
    for sheet, rows in sheets.items():
        text = io.StringIO()
        csv.writer(text).writerows([_cell_text(cell) for cell in row] for row in rows)
        parts.append(read_list(text.getvalue().encode(), f"{name}[{sheet}]", on_line))
    return Findings(
        tuple(entry for part in parts for entry in part.entries),
        tuple(fault for part in parts for fault in part.faults),
        {fact: value for part in reversed(parts) for fact, value in part.facts.items()},
        tuple(row for part in parts for row in part.free),
    )


def _cell_text(cell: object) -> str:
    """Returns a cell as a spreadsheet shows it, but on one line, so that each row is one line of CSV."""
    if isinstance(cell, float) and cell.is_integer():
        return str(int(cell))
    return " ".join(str(cell).splitlines())
