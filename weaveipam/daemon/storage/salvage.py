"""
Reads the surviving rows of a damaged store by parsing its SQLite pages directly.

SQLite stops at the first damaged page, and cannot open a file with a damaged header. This reader skips
whatever it cannot parse, and never writes. It does not verify rows, because each record has its own digest.

It first walks the B-tree of the `records` table from its root, and then scans the pages that the walk did not
reach. The main risk is to resurrect deleted rows, which remain in the pages on SQLite's *freelist*. A page
that is both in the tree and on the freelist is *doubtful*, because one of the two must be damaged.

Source of all offsets and formulas: https://www.sqlite.org/fileformat2.html
"""

from __future__ import annotations

import struct
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path
from typing import NamedTuple, TypeAlias

Row: TypeAlias = tuple[bytes, ...]
"""The columns of a row. Empty if the row cannot be parsed."""

_ROOT = 2
"""The root page of the table `records`, which is always created first."""
_COLUMNS, OPTIONAL_COLUMNS = 3, 4
"""The number of columns in `records` and in `optional_records`."""
_INTERIOR, _LEAF = 2, 10
"""The page types of a WITHOUT ROWID table. Both interior and leaf pages contain rows."""
_PAGE_SIZES = frozenset(1 << bits for bits in range(9, 16))
_DEFAULT_PAGE_BYTES = 4096
_PAGES_MAX = 1 << 20
"""Limits the page count that is taken from a header, which may be damaged."""
_WAL_HEADER_BYTES, _FRAME_HEADER_BYTES = 32, 24
_FIRST_STRING_TYPE = 12
"""Lower serial types denote numbers or NULL, which no column of a store contains."""


@dataclass(frozen=True, slots=True)
class Salvage:
    """The rows that could be read from the tables `records` and `optional_records`."""

    rows: tuple[Row, ...]
    """A key can occur twice if the tree is damaged. The first occurrence is the more reliable one."""
    unread_pages: int
    """The number of pages that may have contained more rows."""


class _Node(NamedTuple):
    """A page of a B-tree."""

    rows: list[Row]
    children: list[int]
    """The child pages; empty for a leaf. Child `n` has the keys before row `n`, and the last has the rest."""
    is_whole: bool
    """Whether the cells and the free space fill the page exactly, which shows that no cell is missing."""


class _Tree(NamedTuple):
    """The result of traversing the B-tree of the `records` table from its root."""

    rows: list[Row]
    """The rows in tree order."""
    visited: set[int]
    unread: set[int]
    """The pages that could not be read completely."""
    is_intact: bool
    """Whether the pages form a valid B-tree of that table, so that no damaged link has skipped a page."""


def salvage(path: Path) -> Salvage:
    """
    Reads the rows of the store at `path`, including the commits in its WAL.

    Raises:
        OSError: the file cannot be read.
    """
    pages = _Pages(path)
    free = pages.freelist()
    tree = _walk(pages, set())
    doubtful = tree.visited & (free or set())  # for these pages, either a link or the freelist is wrong
    if doubtful and not tree.is_intact:
        tree = _walk(pages, doubtful)
    # Unvisited pages either belong to `optional_records` or are descendants of a damaged page. Free pages
    # look the same but contain deleted rows, so unvisited pages can only be used if the freelist is intact.
    rows, unread = [*tree.rows], {*tree.unread}
    unvisited = set(range(_ROOT, pages.count + 1)) - tree.visited - (free or set())
    if free is not None:
        for number in sorted(unvisited):
            if (node := _read_node(pages, number)) is None:
                continue
            is_missing = not tree.is_intact
            if tree.is_intact and any(len(row) == _COLUMNS for row in node.rows):
                # If this page could replace a doubtful page in the tree, there is no way to tell which of the
                # two contains the deleted rows.
                is_missing = any(_walk(pages, set(), {page: number}).is_intact for page in doubtful)
                unread.update(doubtful if is_missing else ())
            rows += [row for row in node.rows if len(row) != _COLUMNS or is_missing]
            if node.is_whole:
                unvisited.remove(number)
    return Salvage(tuple(rows), len(unread | (unvisited - pages.overflow)))


class _Pages:
    """The pages of a database, as of the last complete commit in its WAL."""

    def __init__(self, path: Path) -> None:
        self._content = path.read_bytes()
        # The file header has the page size at offset 16, and the page count at offset 28.
        size = _read_uint(self._content, 16, 2)
        self.size = size if size in _PAGE_SIZES else _DEFAULT_PAGE_BYTES
        wal = path.with_name(f"{path.name}-wal")
        self._wal_pages = _committed_pages(wal.read_bytes(), self.size) if wal.exists() else {}
        self._header = self.get(1) if self.get(1).startswith(b"SQLite format 3\0") else b""
        declared_count = min(_read_uint(self._header, 28), _PAGES_MAX)
        self.count = max(len(self._content) // self.size, declared_count, *self._wal_pages)
        self.overflow: set[int] = set()
        """The overflow pages that have been read as the continuation of a long row."""

    def get(self, number: int) -> bytes:
        """Returns the content of a page, or no bytes if it does not exist. Page numbers start at 1."""
        page = self._wal_pages.get(number) or self._content[(number - 1) * self.size : number * self.size]
        return page if number > 0 and len(page) == self.size else b""

    def freelist(self) -> set[int] | None:
        """Returns the numbers of the free pages, or None if the freelist is damaged."""
        # The header has the first trunk page of the freelist, and the total number of free pages. Each trunk
        # page has the number of the next trunk page, a count, and that many numbers of free pages.
        trunk, expected = _read_uint(self._header, 32), _read_uint(self._header, 36)
        free: set[int] = set()
        while trunk and trunk not in free and (page := self.get(trunk)):
            leaves = min(_read_uint(page, 4), self.size // 4 - 2)
            free.update((trunk, *struct.unpack_from(f">{leaves}I", page, 8)))
            trunk = _read_uint(page, 0)
        return free if self._header and not trunk and len(free) == expected else None


def _committed_pages(wal: bytes, page_bytes: int) -> dict[int, bytes]:
    """
    Returns the latest committed content of each page in a WAL, by page number.

    Like SQLite, it ignores everything from the first frame with a wrong checksum onwards.
    """
    # The last bit of the WAL's magic number selects the byte order of the checksums.
    order = ">" if _read_uint(wal, 0) & 1 else "<"
    checksum = _read_uint(wal, 24), _read_uint(wal, 28)
    committed: dict[int, bytes] = {}
    pending: dict[int, bytes] = {}
    frame_bytes = _FRAME_HEADER_BYTES + page_bytes
    for start in range(_WAL_HEADER_BYTES, len(wal) - frame_bytes + 1, frame_bytes):
        page = wal[start + _FRAME_HEADER_BYTES : start + frame_bytes]
        first, second = checksum
        for even, odd in struct.iter_unpack(f"{order}II", wal[start : start + 8] + page):
            first = (first + even + second) & 0xFFFFFFFF
            second = (second + odd + first) & 0xFFFFFFFF
        checksum = first, second
        if checksum != struct.unpack_from(">II", wal, start + 16):
            break
        pending[_read_uint(wal, start)] = page
        if _read_uint(wal, start + 4):  # only the last frame of a commit records the database size
            committed |= pending
            pending = {}
    return committed


def _walk(pages: _Pages, skipped: set[int], replaced: dict[int, int] | None = None) -> _Tree:
    """
    Traverses the tree from its root, without reading the pages in `skipped`.

    `replaced` maps page numbers to the pages to read in their place.
    """
    rows: list[Row] = []
    visited: set[int] = set()
    unread: set[int] = set()
    leaf_depths: set[int] = set()
    stack: list[tuple[int | Row, int]] = [(_ROOT, 0)]
    while stack:
        item, depth = stack.pop()
        if not isinstance(item, int):
            rows.append(item)
            continue
        number = (replaced or {}).get(item, item)
        node = None if number in visited or number in skipped else _read_node(pages, number)
        visited.add(number)
        if node is None or not node.is_whole:
            unread.add(number)
        if node is None:
            continue
        if not node.children:
            rows += node.rows
            leaf_depths.add(depth)
            continue
        stack.append((node.children[-1], depth + 1))
        for child, row in reversed(list(zip(node.children, node.rows, strict=False))):
            stack += ((row, depth), (child, depth + 1))
    parsed = [row for row in rows if row]
    is_sorted = all(before[:2] < after[:2] for before, after in pairwise(parsed))
    is_one_table = len(leaf_depths) == 1 and all(len(row) == _COLUMNS for row in parsed)
    return _Tree(rows, visited, unread, is_intact=not unread and is_sorted and is_one_table)


def _read_node(pages: _Pages, number: int) -> _Node | None:
    """Parses a B-tree page, or returns None if it is not one. A corrupt page type alone is tolerated."""
    page = pages.get(number)
    if not page:
        return None
    as_declared = _parse(pages, page, is_interior=page[0] == _INTERIOR)
    if as_declared.is_whole:
        return as_declared
    as_other_type = _parse(pages, page, is_interior=page[0] != _INTERIOR)
    if as_other_type.is_whole:
        return as_other_type
    if page[0] not in {_INTERIOR, _LEAF}:
        return None
    if page[0] == _INTERIOR:
        return as_declared
    # The cell count may be corrupt, so a cell that cannot be parsed is not necessarily a lost row.
    return as_declared._replace(rows=[row for row in as_declared.rows if row])


def _parse(pages: _Pages, page: bytes, *, is_interior: bool) -> _Node:
    """Parses the cells of a page, assuming that it has the given page type."""
    # The page header has the cell count at offset 3, the start of the cell content at offset 5, and, in an
    # interior page, the rightmost child at offset 8. An interior cell starts with its 4-byte left child.
    header_bytes = 12 if is_interior else 8
    count = min(_read_uint(page, 3, 2), (len(page) - header_bytes) // 2)
    rows: list[Row] = []
    children: list[int] = []
    used = 0
    for offset in struct.unpack_from(f">{count}H", page, header_bytes):
        if not offset:  # this is the unused space after the cell pointers
            break
        if is_interior:
            children.append(_read_uint(page, offset))
        payload, end = _read_payload(pages, page, offset + 4 * is_interior)
        rows.append(_parse_columns(payload))
        used += end - offset
    if is_interior:
        children.append(_read_uint(page, 8))
    return _Node(rows, children, _read_uint(page, 5, 2) + used + _free_bytes(page) == len(page))


def _free_bytes(page: bytes) -> int:
    """Returns the total size of the fragments and freeblocks between the cells of a page."""
    total, before, block = page[7], 0, _read_uint(page, 1, 2)
    while block > before:
        total += _read_uint(page, block + 2, 2)
        before, block = block, _read_uint(page, block, 2)
    return total


def _read_payload(pages: _Pages, page: bytes, offset: int) -> tuple[bytes, int]:
    """Returns the payload of the cell at `offset`, including overflow pages, and the cell's end offset."""
    size, start = _read_varint(page, offset)
    # SQLite's limits on how much of a payload is stored in the page itself.
    local_max, local_min = ((len(page) - 12) * share // 255 - 23 for share in (64, 32))
    if size <= local_max:
        return page[start : start + size], start + size
    local = local_min + (size - local_min) % (len(page) - 4)
    end = start + (local if local <= local_max else local_min)
    parts: dict[int, bytes] = {}
    number = _read_uint(page, end)
    while number not in parts and (overflow := pages.get(number)):
        parts[number], number = overflow[4:], _read_uint(overflow, 0)
    pages.overflow.update(parts)
    return b"".join((page[start:end], *parts.values()))[:size], end + 4


def _parse_columns(payload: bytes) -> Row:
    """Splits a record into its columns. Returns an empty row if neither table has that many columns."""
    header_bytes, offset = _read_varint(payload, 0)
    start = header_bytes
    columns: list[bytes] = []
    while offset < min(header_bytes, len(payload)):
        serial_type, offset = _read_varint(payload, offset)
        size = max(0, serial_type - _FIRST_STRING_TYPE) // 2
        columns.append(payload[start : start + size])
        start += size
    return tuple(columns) if len(columns) in {_COLUMNS, OPTIONAL_COLUMNS} else ()


def _read_varint(content: bytes, offset: int) -> tuple[int, int]:
    """Decodes a variable-length integer of up to 35 bits. Returns its value and the offset after it."""
    value = 0
    for byte in content[offset : offset + 5]:
        value, offset = value << 7 | byte & 0x7F, offset + 1
        if not byte & 0x80:
            break
    return value, offset


def _read_uint(content: bytes, offset: int, size_bytes: int = 4) -> int:
    """Decodes a big-endian integer. Returns 0 if `offset` is beyond the end of the content."""
    return int.from_bytes(content[offset : offset + size_bytes], "big")
