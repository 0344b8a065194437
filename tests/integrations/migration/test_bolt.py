"""Reading BoltDB files, whole and damaged ones."""

from __future__ import annotations

import struct
from contextlib import suppress

import pytest
from hypothesis import given
from hypothesis import strategies as st

from weaveipam.integrations.migration.bolt import read_bucket
from weaveipam.integrations.migration.entries import FormatError

PAGE = 4096


def test_a_bucket_of_many_pages_is_read_whole(buckets: bytes) -> None:
    """All pairs below a branch are found. A nested bucket is left out."""
    expected = {b"key-%04d" % number: b"value-%d" % number**2 for number in range(300)}

    assert expected == read_bucket(buckets, b"many")


def test_a_bucket_in_the_page_of_its_parent_is_read(buckets: bytes) -> None:
    """A small bucket, which has no page of its own, is read from its parent's page."""
    assert {b"a": b"1"} == read_bucket(buckets, b"small")


def test_one_valid_meta_page_is_enough(buckets: bytes) -> None:
    """One valid meta page is enough, and the file is rejected only if both are damaged."""
    newest = max((0, PAGE), key=lambda at: struct.unpack_from("<Q", buckets, at + 64)[0])
    older = PAGE - newest
    torn = bytearray(buckets)
    torn[older + 40] ^= 1
    assert read_bucket(buckets, b"many") == read_bucket(bytes(torn), b"many")

    torn[newest + 40] ^= 1
    with pytest.raises(FormatError, match="first two pages are damaged"):
        read_bucket(bytes(torn), b"many")


@pytest.mark.parametrize("content", [b"", b"\0" * 100_000, b"x" * 100_000], ids=["empty", "zeros", "text"])
def test_another_file_is_refused(content: bytes) -> None:
    """Any other file is rejected with the message that it is not a BoltDB file."""
    with pytest.raises(FormatError, match="not a BoltDB file"):
        read_bucket(content, b"top")


def test_a_missing_bucket_is_named(buckets: bytes) -> None:
    """A missing bucket gives an error with its name."""
    with pytest.raises(FormatError, match="no bucket 'top'"):
        read_bucket(buckets, b"top")


def test_an_incomplete_file_is_refused(buckets: bytes) -> None:
    """An incomplete file gives an error that names the missing page."""
    with pytest.raises(FormatError, match=r"page \d+ is beyond the end"):
        read_bucket(buckets[: 3 * PAGE], b"many")


def test_pages_in_a_circle_are_refused(buckets: bytes) -> None:
    """A branch that is its own child gives an error, and no endless loop."""
    (branch,) = (at for at in range(0, len(buckets), PAGE) if struct.unpack_from("<QH", buckets, at)[1] == 1)
    looped = bytearray(buckets)
    struct.pack_into("<Q", looped, branch + 16 + 8, branch // PAGE)

    with pytest.raises(FormatError, match="larger than the file"):
        read_bucket(bytes(looped), b"many")


def test_elements_that_overlap_are_refused(buckets: bytes) -> None:
    """Overlapping elements are rejected, because a small file could otherwise give a huge result."""
    swollen = bytearray(buckets)
    for leaf in range(0, len(buckets), PAGE):
        kind, count = struct.unpack_from("<HH", buckets, leaf + 8)
        for at in range(leaf + 16, leaf + 16 + 16 * count, 16) if kind == 2 and count > 9 else ():
            struct.pack_into("<IIII", swollen, at, 0, 16, 1, PAGE // 4)

    with pytest.raises(FormatError, match="longer than the page"):
        read_bucket(bytes(swollen), b"many")


@given(st.lists(st.tuples(st.integers(0, 1 << 18), st.integers(1, 255)), min_size=1, max_size=8))
def test_a_damaged_file_is_read_or_refused(buckets: bytes, flips: list[tuple[int, int]]) -> None:
    """Whichever bytes are changed, the only error is FormatError."""
    spoiled = bytearray(buckets)
    for at, mask in flips:
        spoiled[at % len(spoiled)] ^= mask

    with suppress(FormatError):
        read_bucket(bytes(spoiled), b"many")
