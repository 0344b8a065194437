"""Streams the XML files in the ZIP archive of a workbook."""

from __future__ import annotations

import zipfile
from collections.abc import Iterator, Mapping
from functools import lru_cache
from typing import NamedTuple
from xml.parsers import expat

from weaveipam.cli.imports.workbooks.builder import Limits, TooLargeError

_CHUNK_BYTES = 1 << 16
_DEPTH_MAX = 64
_TOKEN_BYTES_MAX = 1 << 20
"""The most bytes of one tag or text, which must be buffered."""


class Event(NamedTuple):
    """The start or end of an element. Names have no namespace prefix."""

    name: str
    attributes: Mapping[str, str] | None
    """None at the end of the element."""
    text: str
    """The text before this tag."""


class Archive:
    """The files of a workbook, of which only a limited size is unpacked."""

    def __init__(self, file: zipfile.ZipFile, limits: Limits) -> None:
        self._file = file
        self._limits = limits
        self._files = {info.filename.replace("\\", "/").lower(): info for info in file.infolist()}
        self._unpacked = 0

    def events(self, path: str) -> Iterator[Event]:
        """Yields the tags of an XML file. Raises TooLargeError, or the errors of a damaged file."""
        info = self._files[path.lower()]
        self._unpacked += info.file_size  # `zipfile` never unpacks more than this
        if self._unpacked > self._limits.mib << 20:
            raise TooLargeError(f"unpacks to more than the limit of {self._limits.mib} MiB")
        parser = _Parser()
        with self._file.open(info) as stream:
            while chunk := stream.read(_CHUNK_BYTES):
                yield from parser.feed(chunk)
        yield from parser.feed(b"")


class _Parser:
    """Turns the callbacks of expat into events. An empty chunk ends the document."""

    def __init__(self) -> None:
        self._events: list[Event] = []
        self._text = ""
        self._depth = 0
        self._bytes_since_event = 0
        self._parser = expat.ParserCreate()
        self._parser.buffer_text = True
        self._parser.StartElementHandler = self._start
        self._parser.EndElementHandler = self._end
        self._parser.CharacterDataHandler = self._add_text
        self._parser.EntityDeclHandler = self._refuse_entity

    def feed(self, chunk: bytes) -> list[Event]:
        self._parser.Parse(chunk, not chunk)
        events, self._events = self._events, []
        self._bytes_since_event = 0 if events else self._bytes_since_event + len(chunk)
        if self._bytes_since_event > _TOKEN_BYTES_MAX:
            raise TooLargeError(f"has a cell of more than {_TOKEN_BYTES_MAX >> 20} MiB")
        return events

    def _start(self, name: str, attributes: dict[str, str]) -> None:
        self._depth += 1
        if self._depth > _DEPTH_MAX:
            raise ValueError("its XML is nested too deeply")
        local = {_local(key): value for key, value in attributes.items()}
        self._events.append(Event(_local(name), local, self._text))
        self._text = ""

    def _end(self, name: str) -> None:
        self._depth -= 1
        self._events.append(Event(_local(name), None, self._text))
        self._text = ""

    def _add_text(self, text: str) -> None:
        self._text += text

    def _refuse_entity(self, *_: object) -> None:
        raise ValueError("its XML declares entities")


@lru_cache(maxsize=256)
def _local(name: str) -> str:
    return name.rpartition(":")[2]
