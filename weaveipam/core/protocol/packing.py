"""
Converts between bytes and msgpack's types. This is the only module that imports msgpack.

As tuples, a list of 100,000 allocations takes twelve times the memory of its bytes. Such an array therefore
stays a `PackedArray` in both directions, and its entries are converted one at a time. The bytes are the same.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from typing import Any

import msgpack

ENTRIES_MAX = 1 << 22
"""
The most entries in a tuple, or integers in a list of runs.

This allows seven times the 100,000 runs that a ring is designed for.
"""

MALFORMED: tuple[type[Exception], ...] = (ValueError, msgpack.UnpackException)
"""The exceptions that malformed bytes cause, including maps and extension types."""

_ARRAY_HEADERS = frozenset(bytes((first,)) for first in (*range(0x91, 0xA0), 0xDC, 0xDD))
"""The bytes with which a non-empty array starts."""
_READ_BYTES = 1 << 14


@dataclass(frozen=True, slots=True)
class PackedArray:
    """An array that is kept as bytes."""

    count: int
    entries: bytes
    """The packed entries, without the array's header."""
    share: Callable[[Any], Any] | None = field(default=None, compare=False)
    """Returns a value that equals a decoded entry, and reuses objects that the receiver already has."""

    def __iter__(self) -> Iterator[Any]:
        """Unpacks the entries one at a time."""
        unpacker = _unpacker(memoryview(self.entries))
        return (unpacker.unpack() for _ in range(self.count))


class _Reader:
    """A file that reads from a buffer. Unlike `BytesIO` and `Unpacker.feed`, it does not copy the buffer."""

    def __init__(self, buffer: memoryview) -> None:
        self._rest = buffer

    def read(self, size: int) -> bytes:
        chunk, self._rest = self._rest[:size], self._rest[size:]
        return bytes(chunk)


def _unpacker(packed: memoryview) -> msgpack.Unpacker:
    return msgpack.Unpacker(
        _Reader(packed),
        read_size=min(len(packed), _READ_BYTES),
        max_buffer_size=len(packed),
        use_list=False,
        max_array_len=min(len(packed), ENTRIES_MAX),
        max_map_len=0,
        max_ext_len=0,
    )


def pack(value: object) -> bytes:
    """Packs a value, which may contain a `PackedArray` at any depth."""
    try:
        packed: bytes = msgpack.packb(value)
    except TypeError:
        return b"".join(_pieces(value))
    return packed


def _pieces(value: object) -> Iterator[bytes]:
    if type(value) is PackedArray:
        yield from (msgpack.Packer().pack_array_header(value.count), value.entries)
        return
    try:
        yield msgpack.packb(value)
    except TypeError:
        if not isinstance(value, tuple | list):
            raise
        yield msgpack.Packer().pack_array_header(len(value))
        for entry in value:
            yield from _pieces(entry)


def pack_entries(entries: Iterable[Any]) -> bytes:
    """Packs consecutive entries of a `PackedArray`."""
    return b"".join(map(msgpack.Packer().pack, entries))


def unpack(packed: bytes | memoryview) -> tuple[Any, ...]:
    """Unpacks a non-empty array. Arrays are returned as tuples, at any depth. Raises one of `MALFORMED`."""
    entries_max = min(len(packed), ENTRIES_MAX)
    raw = msgpack.unpackb(packed, use_list=False, max_array_len=entries_max, max_map_len=0, max_ext_len=0)
    if type(raw) is not tuple or not raw:
        raise ValueError("expected a non-empty array")
    return raw


def unpack_except(
    packed: memoryview, path: Sequence[int], share: Callable[[Any], Any] | None = None
) -> tuple[Any, ...]:
    """Like `unpack`, but returns the array at `path`, an index for each depth, as a `PackedArray`."""
    unpacker = _unpacker(packed)

    def read(rest: Sequence[int]) -> object:
        if bytes(packed[unpacker.tell() :][:1]) not in _ARRAY_HEADERS:
            return unpacker.unpack()
        count = unpacker.read_array_header()
        if count > ENTRIES_MAX:
            raise ValueError(f"an array has more than {ENTRIES_MAX} entries")
        if rest:
            return tuple(read(rest[1:]) if index == rest[0] else unpacker.unpack() for index in range(count))
        start = unpacker.tell()
        for _ in range(count):
            unpacker.skip()
        return PackedArray(count, bytes(packed[start : unpacker.tell()]), share) if count else ()

    raw = read(path)
    if type(raw) is not tuple or not raw or unpacker.tell() != len(packed):
        raise ValueError("expected a non-empty array")
    return raw


def split_array(packed: memoryview) -> list[memoryview]:
    """Splits a non-empty array into its entries, without unpacking them. Raises one of `MALFORMED`."""
    unpacker = msgpack.Unpacker(max_buffer_size=len(packed))
    unpacker.feed(packed)
    count = unpacker.read_array_header()
    ends = [unpacker.tell()]
    for _ in range(count):
        unpacker.skip()
        ends.append(unpacker.tell())
    if ends[-1] != len(packed) or not count:
        raise ValueError("the packet is empty, or has bytes after the last message")
    return [packed[start:stop] for start, stop in pairwise(ends)]
