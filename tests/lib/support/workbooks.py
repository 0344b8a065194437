"""Writes small workbooks, with only the parts that hold the cells."""

from __future__ import annotations

import io
import zipfile
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import NamedTuple, TypeAlias
from xml.sax.saxutils import escape

TYPES = "http://schemas.openxmlformats.org/officeDocument/2006/relationships"


class Merged(NamedTuple):
    """A cell that is merged with some below it."""

    text: str
    rows: int


Cell: TypeAlias = str | int | Merged
Sheets: TypeAlias = Mapping[str, Sequence[Sequence[Cell]]]


def archive(files: Mapping[str, Iterable[str]]) -> bytes:
    """Returns a ZIP archive of files that are given in pieces."""
    content = io.BytesIO()
    with zipfile.ZipFile(content, "w", zipfile.ZIP_DEFLATED, compresslevel=1) as file:
        for name, pieces in files.items():
            with file.open(name, "w") as stream:
                for piece in pieces:
                    stream.write(piece.encode())
    return content.getvalue()


def xlsx_of(sheets: Mapping[str, Iterable[str]], hidden: Collection[str] = ()) -> bytes:
    """Returns an Excel workbook, given the XML inside each `worksheet`."""
    states = {name: "hidden" if name in hidden else "visible" for name in sheets}
    listed = "".join(f'<sheet name="{it}" state="{state}" r:id="{it}"/>' for it, state in states.items())
    link = '<Relationship Id="{}" Type="' + TYPES + '/{}" Target="{}"/>'
    links = [link.format(name, "worksheet", f"sheets/{name}.xml") for name in sheets]
    book = link.format("book", "officeDocument", "xl/workbook.xml")
    return archive(
        {
            "_rels/.rels": [f"<Relationships>{book}</Relationships>"],
            "xl/workbook.xml": [f'<workbook xmlns:r="{TYPES}"><sheets>{listed}</sheets></workbook>'],
            "xl/_rels/workbook.xml.rels": ["<Relationships>", *links, "</Relationships>"],
            **{
                f"xl/sheets/{name}.xml": ["<worksheet>", *xml, "</worksheet>"] for name, xml in sheets.items()
            },
        }
    )


def xlsx_rows(rows: Sequence[Sequence[Cell]]) -> list[str]:
    """Returns the XML of some rows and their merged cells."""

    def cell(value: Cell) -> str:
        if isinstance(value, int):
            return f"<c><v>{value}</v></c>"
        text = escape(value.text if isinstance(value, Merged) else value)
        return f'<c t="inlineStr"><is><t>{text}</t></is></c>'

    merged = [
        f'<mergeCell ref="{letter}{number}:{letter}{number + value.rows - 1}"/>'
        for number, row in enumerate(rows, 1)
        for letter, value in zip("ABCDEFGH", row, strict=False)
        if isinstance(value, Merged)
    ]
    return [*(f"<row>{''.join(map(cell, row))}</row>" for row in rows), *merged]


def xlsx(sheets: Sheets, hidden: Collection[str] = ()) -> bytes:
    """Returns an Excel workbook."""
    return xlsx_of({name: xlsx_rows(rows) for name, rows in sheets.items()}, hidden)


def ods_of(sheets: Mapping[str, Iterable[str]], hidden: Collection[str] = ()) -> bytes:
    """Returns an OpenDocument workbook, given the XML inside each `table`."""
    pieces = ['<o:document><s:style s:name="hidden"><s:table-properties t:display="false"/></s:style>']
    for name, xml in sheets.items():
        style = "hidden" if name in hidden else "shown"
        pieces += [f'<t:table t:name="{name}" t:style-name="{style}">', *xml, "</t:table>"]
    return archive({"content.xml": [*pieces, "</o:document>"]})


def ods_rows(rows: Sequence[Sequence[Cell]]) -> list[str]:
    """Returns the XML of some rows. Each ends with empty cells, as in LibreOffice's files."""

    def cell(value: Cell) -> str:
        text, count = value if isinstance(value, Merged) else (str(value), 1)
        paragraphs = "".join(f"<x:p>{escape(line)}</x:p>" for line in text.splitlines())
        comment = "<o:annotation><x:p>was 10.9.9.9</x:p></o:annotation>"
        return f'<t:table-cell t:number-rows-spanned="{count}">{comment}{paragraphs}</t:table-cell>'

    rest = '<t:table-cell t:number-columns-repeated="16000"/>'
    return [f"<t:table-row>{''.join(map(cell, row))}{rest}</t:table-row>" for row in rows]


def ods(sheets: Sheets, hidden: Collection[str] = ()) -> bytes:
    """Returns an OpenDocument workbook."""
    return ods_of({name: ods_rows(rows) for name, rows in sheets.items()}, hidden)
