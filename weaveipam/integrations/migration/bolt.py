"""
Reads the key-value pairs of one bucket from a BoltDB file, the format of Weave Net's store.

The file consists of equally sized pages: two meta pages, of which the one with the higher transaction ID is
current, followed by B+ trees of branch and leaf pages. A bucket is an entry in a leaf. Its value holds the
number of the bucket's root page, or for a small bucket, the page itself (an inline bucket).

BoltDB writes integers in the machine's byte order, and this reader supports only little-endian files. It
cannot detect a file that was modified while it was being read, so stop the writing process first.

Source: `page.go`, `bucket.go` and `db.go` of boltdb/bolt 1.3.1. bbolt still uses the same format.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator
from typing import NamedTuple

from weaveipam.integrations.migration.entries import FormatError

MAGIC = 0xED0CDAED
VERSION = 2
PAGE_SIZES = tuple(1 << bits for bits in range(10, 17))
"""The supported page sizes, in bytes."""
DEPTH_MAX = 32
"""The maximum depth of a tree. This is ample, because every branch has at least two children."""

_PAGE = struct.Struct("<QHHI")  # page number, page kind, element count, number of overflow pages
# The fields of _META: magic, version, page size, flags, root page, sequence, freelist, size, transaction ID.
_META = struct.Struct("<IIIIQQQQQ")
_CHECKSUM = struct.Struct("<Q")
_BRANCH = struct.Struct("<IIQ")  # key offset, key size, child page
_LEAF = struct.Struct("<IIII")  # element kind, key offset, key size, value size
_BUCKET = struct.Struct("<QQ")  # root page, sequence
_IS_BRANCH, _IS_LEAF = 0x01, 0x02
_HOLDS_BUCKET = 0x01


class _Meta(NamedTuple):
    transaction: int
    page_bytes: int
    root: int


class _Item(NamedTuple):
    kind: int
    key: bytes
    value: bytes


def read_bucket(content: bytes, name: bytes) -> dict[bytes, bytes]:
    """
    Returns the key-value pairs of a top-level bucket, omitting nested buckets.

    Raises:
        FormatError: this is not a BoltDB file, it is incomplete or damaged, or the bucket does not exist.
    """
    meta = _find_meta(content)
    pages = _Pages(content, meta.page_bytes)
    value = next((entry.value for entry in pages.items(meta.root) if entry.key == name and entry.kind), None)
    if value is None or len(value) < _BUCKET.size:
        raise FormatError(f"there is no bucket {name.decode(errors='backslashreplace')!r} in the file")
    root, _ = _BUCKET.unpack_from(value)
    items = pages.items(root) if root else _leaf_items(value[_BUCKET.size :], "the bucket's own page")
    return {item.key: item.value for item in items if not item.kind & _HOLDS_BUCKET}


class _Pages:
    """A reader for a file's pages. It reads no more bytes than the file has, so a cycle cannot hang it."""

    def __init__(self, content: bytes, page_bytes: int) -> None:
        self._content = content
        self._page_bytes = page_bytes
        self._left_bytes = len(content)

    def items(self, number: int, depth: int = 0) -> Iterator[_Item]:
        """Yields the leaf entries of the tree that is rooted at page `number`, in key order."""
        where = f"page {number}"
        start = number * self._page_bytes
        if start + _PAGE.size > len(self._content):
            raise FormatError(f"{where} is beyond the end of the file: the file is incomplete")
        own_number, kind, count, overflow = _PAGE.unpack_from(self._content, start)
        if own_number != number:
            raise FormatError(
                f"{where} has the number {own_number}. Copy the file again while Weave Net is stopped"
            )
        page = self._content[start : start + (1 + overflow) * self._page_bytes]
        self._left_bytes -= len(page)
        if self._left_bytes < 0 or depth > DEPTH_MAX:
            raise FormatError(f"{where} is part of a tree that is larger than the file")
        if kind & _IS_LEAF:
            yield from _leaf_items(page, where)
            return
        if not kind & _IS_BRANCH:
            raise FormatError(f"{where} is of kind {kind:#x}, where a branch or a leaf was expected")
        for offset in _element_offsets(page, _BRANCH, count, where):
            _, _, child = _BRANCH.unpack_from(page, offset)
            yield from self.items(child, depth + 1)


def _leaf_items(page: bytes, where: str) -> Iterator[_Item]:
    if len(page) < _PAGE.size:
        raise FormatError(f"{where} is too short")
    _, kind, count, _ = _PAGE.unpack_from(page)
    left_bytes = len(page)
    if not kind & _IS_LEAF:
        raise FormatError(f"{where} is of kind {kind:#x}, where a leaf was expected")
    for offset in _element_offsets(page, _LEAF, count, where):
        item_kind, position, key_bytes, value_bytes = _LEAF.unpack_from(page, offset)
        start, middle = offset + position, offset + position + key_bytes
        left_bytes -= key_bytes + value_bytes
        if middle + value_bytes > len(page) or left_bytes < 0:
            raise FormatError(f"{where} has elements that are longer than the page")
        yield _Item(item_kind, page[start:middle], page[middle : middle + value_bytes])


def _element_offsets(page: bytes, layout: struct.Struct, count: int, where: str) -> range:
    """Returns the byte offsets of a page's element headers."""
    if _PAGE.size + count * layout.size > len(page):
        raise FormatError(f"{where} has {count} elements, more than fit")
    return range(_PAGE.size, _PAGE.size + count * layout.size, layout.size)


def _find_meta(content: bytes) -> _Meta:
    """
    Returns the valid meta page with the highest transaction ID.

    The first meta page may be damaged, so the second one is looked for at every possible page size.
    """
    offsets = (0, *PAGE_SIZES)
    candidates = [meta for meta in (_meta_at(content, offset) for offset in offsets) if meta is not None]
    if not candidates:
        raise FormatError("not a BoltDB file, or its first two pages are damaged")
    return max(candidates)


def _meta_at(content: bytes, offset: int) -> _Meta | None:
    """Parses the meta page at a byte offset. Returns None if there is none, or its checksum is wrong."""
    start = offset + _PAGE.size
    if start + _META.size + _CHECKSUM.size > len(content):
        return None
    magic, version, page_bytes, _, root, _, _, _, transaction = _META.unpack_from(content, start)
    (checksum,) = _CHECKSUM.unpack_from(content, start + _META.size)
    if (magic, version, checksum) != (MAGIC, VERSION, _fnv1a(content[start : start + _META.size])):
        return None
    if offset not in {0, page_bytes} or page_bytes not in PAGE_SIZES:
        return None
    return _Meta(transaction, page_bytes, root)


def _fnv1a(content: bytes) -> int:
    """Returns the 64-bit FNV-1a hash, as defined in draft-eastlake-fnv, section 2."""
    value = 0xCBF29CE484222325
    for byte in content:
        value = (value ^ byte) * 0x100000001B3 % (1 << 64)
    return value
