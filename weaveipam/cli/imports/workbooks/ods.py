"""Reads the cells of an OpenDocument spreadsheet."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from weaveipam.cli.imports.workbooks.archive import Archive, Event
from weaveipam.cli.imports.workbooks.builder import WorkbookBuilder, join_text

CONTENT = "content.xml"
_CELLS = {"table-cell", "covered-table-cell"}
_SPACES = {"s", "tab", "line-break"}


def read(archive: Archive, builder: WorkbookBuilder) -> None:
    """Passes all sheets to the builder."""
    events = archive.events(CONTENT)
    hidden_styles: set[str] = set()
    style, row, is_chosen = "", 1, False
    for name, attributes, _ in events:
        if attributes is None:
            continue
        if name == "style":
            style = attributes.get("name", "")
        elif name == "table-properties" and attributes.get("display") == "false":
            hidden_styles.add(style)
        elif name == "table":
            is_hidden = attributes.get("style-name") in hidden_styles
            row, is_chosen = 1, builder.begin_sheet(attributes.get("name", ""), is_hidden=is_hidden)
        elif name == "table-row" and is_chosen:
            rows = range(row, row + int(attributes.get("number-rows-repeated", 1)))
            _read_row(events, rows, builder)
            row = rows.stop


def _read_row(events: Iterator[Event], rows: range, builder: WorkbookBuilder) -> None:
    """Reads the cells of a row element, which can stand for several equal rows."""
    column = 1
    for name, attributes, _ in events:
        if name == "table-row":
            return
        if name not in _CELLS or attributes is None:
            continue
        columns = range(column, column + int(attributes.get("number-columns-repeated", 1)))
        column = columns.stop
        # A covered cell keeps the text that it had before it was merged, which nobody sees.
        if (text := _read_text(events, attributes).strip()) and name == "table-cell" and columns:
            builder.merge(
                rows.start, rows.start + int(attributes.get("number-rows-spanned", 1)) - 1, columns[0]
            )
            for row in rows:
                for each in columns:
                    builder.add(row, each, text)


def _read_text(events: Iterator[Event], cell: Mapping[str, str]) -> str:
    """Returns the paragraphs of a cell, without its comments and drawings."""
    value, open_elements = "", list[str]()
    for name, attributes, text in events:
        if open_elements[:1] == ["p"]:
            is_space = attributes is not None and name in _SPACES
            is_last = attributes is None and len(open_elements) == 1
            value = join_text(value, f"{text} " if is_space or is_last else text)
        if attributes is not None:
            open_elements.append(name)
        elif open_elements:
            open_elements.pop()
        else:
            break
    return value or cell.get("string-value", "") or cell.get("value", "")
