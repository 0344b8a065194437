"""
Decodes a value in Go's `encoding/gob` format, which Weave Net uses in its store, without a schema.

A gob stream is a sequence of length-prefixed messages. The type definitions come first, each with its negated
type ID, followed by the value with its type ID. An unsigned integer below 128 is encoded as one byte. A
larger one is encoded as its negated byte count, followed by its bytes in big-endian order.

Source: the documentation of Go's package encoding/gob.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any, NamedTuple, TypeAlias

from weaveipam.integrations.migration.entries import FormatError

Value: TypeAlias = Any
"""A decoded value: a bool, int, str, list or dict. A Go struct becomes a dict of its fields."""

DEPTH_MAX = 32
"""The maximum nesting depth of values."""

_BOOL, _INT, _UINT, _STRING = 1, 2, 3, 6
_WIRE_TYPE = 16  # the type of type definitions
_FIRST_DEFINED = 64  # lower IDs are reserved for Go's built-in types
_ONE_BYTE_STOP = 0x80
_COUNT_BYTES_MAX = 8


class _Slice(NamedTuple):
    element: int


class _Map(NamedTuple):
    key: int
    element: int


class _Struct(NamedTuple):
    fields: tuple[tuple[str, int], ...]


_Type: TypeAlias = _Slice | _Map | _Struct

# Type definitions are gob values themselves. These are their types, which a stream never defines.
_PREDEFINED_TYPES: Mapping[int, _Type] = {
    _WIRE_TYPE: _Struct((("array", 17), ("slice", 19), ("struct", 20), ("map", 23))),
    17: _Struct((("common", 18), ("element", _INT), ("length", _INT))),
    18: _Struct((("name", _STRING), ("id", _INT))),
    19: _Struct((("common", 18), ("element", _INT))),
    20: _Struct((("common", 18), ("fields", 22))),
    21: _Struct((("name", _STRING), ("id", _INT))),
    22: _Slice(21),
    23: _Struct((("common", 18), ("key", _INT), ("element", _INT))),
}


def decode(content: bytes) -> Value:
    """
    Decodes the first value in a gob stream.

    Struct fields that have their zero value are missing from the result, because the encoder omits them.

    Raises:
        FormatError: the stream is invalid or incomplete, or has a type that is not supported (bytes, arrays,
            floats, complex numbers, interfaces, and types with their own encoding).
    """
    return _Stream(content).value()


@dataclass(slots=True)
class _Stream:
    content: bytes
    position: int = 0
    """The offset of the next byte to read."""
    types: dict[int, _Type] = field(default_factory=lambda: dict(_PREDEFINED_TYPES))

    def value(self) -> Value:
        """Reads the type definitions at the start of the stream, and returns the value that follows them."""
        while True:
            size_bytes = self.read_unsigned()
            end = self.position + size_bytes
            if end > len(self.content):
                raise self.format_error("a message is longer than the data")
            kind = self.read_signed()
            if kind >= 0:
                if not isinstance(self.types.get(kind), _Struct) and self.read_unsigned() != 0:
                    raise self.format_error("expected a zero before a value that is not a structure")
                return self._read_value(kind)
            if -kind < _FIRST_DEFINED:
                raise self.format_error(f"type {-kind} cannot be defined in a stream")
            self.types[-kind] = _parse_type(self._read_value(_WIRE_TYPE), self)
            if self.position != end:
                raise self.format_error("a type's definition and its message differ in length")

    def _read_value(self, kind: int, depth: int = 0) -> Value:
        """Reads a value whose type has the ID `kind`."""
        if depth > DEPTH_MAX:
            raise self.format_error(f"values are nested more than {DEPTH_MAX} deep")
        if kind in _BASIC_READERS:
            return _BASIC_READERS[kind](self)
        match self.types.get(kind):
            case _Struct(fields):
                return self._read_fields(fields, depth)
            case _Slice(element):
                return [self._read_value(element, depth + 1) for _ in range(self._read_count())]
            case _Map(key, element) if key in _BASIC_READERS:
                pairs = range(self._read_count())
                return {_BASIC_READERS[key](self): self._read_value(element, depth + 1) for _ in pairs}
        raise self.format_error(f"type {kind} is not defined, or not supported")

    def _read_fields(self, fields: tuple[tuple[str, int], ...], depth: int) -> dict[str, Value]:
        """Reads a struct. Each field starts with the increase in its field number, and 0 ends it."""
        values: dict[str, Value] = {}
        number = -1
        while step := self.read_unsigned():
            number += step
            if number >= len(fields):
                raise self.format_error(f"a structure of {len(fields)} fields has no field {number}")
            name, kind = fields[number]
            values[name] = self._read_value(kind, depth + 1)
        return values

    def _read_count(self) -> int:
        """Reads an element count, and checks that the remaining data has at least one byte per element."""
        count = self.read_unsigned()
        if count > len(self.content) - self.position:
            raise self.format_error(f"{count} elements do not fit into the data")
        return count

    def read_bytes(self, size_bytes: int) -> bytes:
        data = self.content[self.position : self.position + size_bytes]
        if len(data) < size_bytes:
            raise self.format_error("the data ends too early")
        self.position += size_bytes
        return data

    def read_unsigned(self) -> int:
        first = self.read_bytes(1)[0]
        if first < _ONE_BYTE_STOP:
            return first
        count = 256 - first
        if count > _COUNT_BYTES_MAX:
            raise self.format_error(f"an integer of {count} bytes")
        return int.from_bytes(self.read_bytes(count), "big")

    def read_signed(self) -> int:
        # The lowest bit indicates that the remaining bits are complemented.
        folded = self.read_unsigned()
        return ~(folded >> 1) if folded & 1 else folded >> 1

    def read_text(self) -> str:
        return self.read_bytes(self.read_unsigned()).decode(errors="backslashreplace")

    def format_error(self, problem: str) -> FormatError:
        return FormatError(f"byte {self.position} of the value: {problem}")


_BASIC_READERS: Mapping[int, Callable[[_Stream], Value]] = {
    _BOOL: lambda stream: bool(stream.read_unsigned()),
    _INT: _Stream.read_signed,
    _UINT: _Stream.read_unsigned,
    _STRING: _Stream.read_text,
}


def _parse_type(definition: Mapping[str, Any], stream: _Stream) -> _Type:
    """Converts a decoded type definition to a `_Type`."""
    match definition:
        case {"struct": dict(fields)}:
            listed = fields.get("fields", [])
            return _Struct(tuple((field.get("name", ""), field.get("id", 0)) for field in listed))
        case {"slice": dict(fields)}:
            return _Slice(fields.get("element", 0))
        case {"map": dict(fields)}:
            return _Map(fields.get("key", 0), fields.get("element", 0))
    raise stream.format_error("expected a type that is a structure, slice or map")
