"""Reading address lists from workbooks."""

from __future__ import annotations

import io
import zipfile
from collections.abc import Sequence

from ring.address import format_address
from weaveipam.cli.imports.workbooks import is_workbook, read_workbook

TYPES = "http://schemas.openxmlformats.org/officeDocument/2006/relationships"


def xlsx(**sheets: list[Sequence[str | int]]) -> bytes:
    """The parts of an Excel file that hold the cells."""

    def cell(value: str | int) -> str:
        return f"<c><v>{value}</v></c>" if isinstance(value, int) else f'<c t="str"><v>{value}</v></c>'

    file = io.BytesIO()
    with zipfile.ZipFile(file, "w") as archive:
        book = 'Id="book" Target="xl/workbook.xml"'
        archive.writestr(
            "_rels/.rels",
            f'<Relationships><Relationship {book} Type="{TYPES}/officeDocument"/></Relationships>',
        )
        listed = "".join(f'<sheet name="{name}" r:id="{name}"/>' for name in sheets)
        archive.writestr(
            "xl/workbook.xml", f'<workbook xmlns:r="{TYPES}"><sheets>{listed}</sheets></workbook>'
        )
        links = "".join(
            f'<Relationship Id="{name}" Type="{TYPES}/worksheet" Target="worksheets/{name}.xml"/>'
            for name in sheets
        )
        archive.writestr("xl/_rels/workbook.xml.rels", f"<Relationships>{links}</Relationships>")
        for name, rows in sheets.items():
            data = "".join(f"<row>{''.join(map(cell, row))}</row>" for row in rows)
            archive.writestr(
                f"xl/worksheets/{name}.xml", f"<worksheet><sheetData>{data}</sheetData></worksheet>"
            )
    return file.getvalue()


def test_all_sheets_of_a_phpipam_export_are_read() -> None:
    """Subnet titles, empty subnets and empty sheets are skipped, and entries name their sheet and row."""
    header = ["ip address", "ip state", "hostname", "note"]
    content = xlsx(
        Office=[
            ["10.1.0.0/24 - Büro"],
            header,
            ["10.1.0.5", "Used", "printer", "first line\nsecond, line"],
            ["10.1.0.6", "Used", 1042, ""],
            ["10.2.0.0/24 - Guests"],
            header,
            ["No hosts"],
        ],
        Empty=[],
        Lab=[header, ["fd00::7", "Used", "scope", ""]],
    )
    found = read_workbook(content, "ipam.xlsx", lambda: None)

    assert is_workbook(content)
    assert () == found.faults
    assert [
        ("10.1.0.5", "printer", "ipam.xlsx[Office]:3"),
        ("10.1.0.6", "1042", "ipam.xlsx[Office]:4"),
        ("fd00::7", "scope", "ipam.xlsx[Lab]:2"),
    ] == [(format_address(*entry.address), entry.holder, entry.where) for entry in found.entries]


def test_a_truncated_workbook_is_one_error() -> None:
    """The file is not mistaken for lines of text."""
    (fault,) = read_workbook(xlsx(Lab=[["10.1.0.5"]])[:-40], "ipam.xlsx", lambda: None).faults

    assert "the workbook cannot be read" in str(fault)
