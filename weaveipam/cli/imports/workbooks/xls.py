"""Reads the cells of a workbook in the binary format of Excel 97, which phpIPAM exports."""

from __future__ import annotations

import io
import struct

from weaveipam.cli.imports.workbooks.builder import WorkbookBuilder


def read(content: bytes, builder: WorkbookBuilder) -> None:
    """Passes all sheets to the builder. Raises ValueError if the file is damaged."""
    import xlrd  # noqa: PLC0415 - no other command needs it

    try:
        book = xlrd.open_workbook(
            file_contents=content,
            logfile=io.StringIO(),
            formatting_info=True,  # for the merged cells
            on_demand=True,
            ragged_rows=True,
            ignore_workbook_corruption=True,  # PHP's writers chain their sectors in a way that xlrd rejects
        )
        for index in range(book.nsheets):
            sheet = book.sheet_by_index(index)
            if builder.begin_sheet(sheet.name, is_hidden=bool(sheet.visibility)):
                for row in range(sheet.nrows):
                    for column, value in enumerate(sheet.row_values(row), 1):
                        builder.add(row + 1, column, _shown(value))
                for top, bottom, left, _ in sheet.merged_cells:
                    builder.merge(top + 1, bottom, left + 1)
            book.unload_sheet(index)
    except (xlrd.XLRDError, xlrd.compdoc.CompDocError, struct.error, AssertionError) as error:
        raise ValueError(str(error) or "it is damaged") from None


def _shown(value: str | float) -> str:
    return value if isinstance(value, str) else str(value).removesuffix(".0")
