"""Reads the cells of an Office Open XML workbook (ECMA-376)."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterator, Mapping, Sequence
from functools import lru_cache

from weaveipam.cli.imports.workbooks.archive import Archive, Event
from weaveipam.cli.imports.workbooks.builder import WorkbookBuilder, join_text

_ESCAPE = re.compile(r"_x([0-9A-Fa-f]{4})_")
"""Matches the form in which Excel stores control characters."""


def read(archive: Archive, builder: WorkbookBuilder) -> None:
    """Passes all sheets to the builder."""
    book = _path_of_type(_relationships(archive, ""), "officeDocument")
    if book is None:
        raise ValueError("it contains no spreadsheet")
    related = _relationships(archive, book)
    strings = []
    if path := _path_of_type(related, "sharedStrings"):
        events = archive.events(path)
        for name, attributes, _ in events:
            if name == "si" and attributes is not None:
                builder.count()
                strings.append(_read_text(events, "si"))
    for name, sheet, _ in archive.events(book):
        if name != "sheet" or not sheet:
            continue
        if builder.begin_sheet(sheet["name"], is_hidden=sheet.get("state", "visible") != "visible"):
            _read_sheet(archive.events(related[sheet["id"]][1]), strings, builder)


def _relationships(archive: Archive, path: str) -> dict[str, tuple[str, str]]:
    """Returns the type and the path of each file that a file refers to, by ID."""
    directory, name = posixpath.split(path)
    return {
        link["Id"]: (link["Type"], posixpath.normpath(posixpath.join(directory, link["Target"])).lstrip("/"))
        for tag, link, _ in archive.events(posixpath.join(directory, "_rels", f"{name}.rels"))
        if tag == "Relationship" and link
    }


def _path_of_type(related: Mapping[str, tuple[str, str]], kind: str) -> str | None:
    return next((path for uri, path in related.values() if uri.endswith(f"/{kind}")), None)


def _read_sheet(events: Iterator[Event], strings: Sequence[str], builder: WorkbookBuilder) -> None:
    row = column = 0
    for name, attributes, _ in events:
        if attributes is None:
            continue
        if name == "row":
            row, column = int(attributes.get("r", row + 1)), 0
        elif name == "c":
            column = _position(attributes["r"])[1] if "r" in attributes else column + 1
            text = _read_text(events, "c")
            builder.add(row, column, _shown(text, attributes.get("t", "n"), strings) if text else "")
        elif name == "mergeCell":
            first, _, last = attributes["ref"].partition(":")
            top, left = _position(first)
            builder.merge(top, _position(last or first)[0], left)


def _read_text(events: Iterator[Event], element: str) -> str:
    """Returns the value of a cell or a shared string, without its formula and its phonetic hints."""
    value, is_hint = "", False
    for name, attributes, text in events:
        if name == "rPh":
            is_hint = attributes is not None
        elif name == element:
            break
        elif attributes is None and name in {"v", "t"} and not is_hint:
            value = join_text(value, text)
    return _ESCAPE.sub(lambda match: chr(int(match[1], 16)), value) if "_x" in value else value


def _shown(text: str, kind: str, strings: Sequence[str]) -> str:
    """Returns a stored value as a spreadsheet shows it, apart from the format of numbers and dates."""
    if kind == "s":
        return strings[int(text)]
    if kind == "b":
        return "FALSE" if text == "0" else "TRUE"
    return text.removesuffix(".0") if kind == "n" else text


def _position(reference: str) -> tuple[int, int]:
    """Returns the row and the column of a reference such as `B7`."""
    letters = reference.rstrip("0123456789")
    return int(reference[len(letters) :]), _column(letters)


@lru_cache(maxsize=256)
def _column(letters: str) -> int:
    return sum((ord(letter) - ord("A") + 1) * 26**power for power, letter in enumerate(letters[:-4:-1]))
