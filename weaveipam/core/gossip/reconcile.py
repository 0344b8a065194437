"""
Anti-entropy: finds the differences between two daemons' shared state, and sends little more than those.

The shared state consists of *tables*: one for each ring, and one for the members. Each entry of a table has
an integer position, its *place*. The fingerprint of a table, or of a part of it, is the sum of its entries'
digests.

If the fingerprints of two daemons differ, one of them sends a `TableDigest` with the fingerprints of
consecutive parts. For each part that differs, the other daemon replies with its entries (a *share*) if there
are few, and otherwise with finer fingerprints. The reply to a share contains the entries that its sender
lacks. Each message is self-contained, so neither daemon keeps any state for an exchange. If a message is
lost, the next fingerprint mismatch starts a new exchange.

The number of rounds grows with the logarithm of the table's size, and the traffic with the number of
differences times the number of rounds. If a whole table differs, as after a partition, an exchange follows
only some of its parts, because rumours spread most of the differences anyway.

This is range-based set reconciliation (Meyer, arXiv 2212.13567), with sums of digests as fingerprints. It
compares content, and not versions by author as a hash trie would, so it also repairs differences that were
caused by a bug or a flipped bit.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import accumulate, pairwise
from random import Random
from typing import Protocol, TypeAlias

from weaveipam.core.protocol.messages.anti_entropy import (
    FINGERPRINT_BYTES,
    MemberShare,
    RingShare,
    TableDigest,
)
from weaveipam.core.protocol.values import RingId

PARTS = 16
"""
The number of parts into which a differing part is subdivided.

Fewer parts would need more rounds, and more parts would need more bytes when the differences are small.
"""

SHARE_ENTRIES_MAX = 4
"""The most entries that are sent directly. They take about as many bytes as finer fingerprints would."""

BULK_SHARE_ENTRIES_MAX = 64
"""Replaces `SHARE_ENTRIES_MAX` when most parts differ, because subdividing them would then save little."""

FOLLOWED_PARTS_MAX = 4
"""How many parts are followed if all of them differ, and rumours will deliver most of the differences."""

SYNC_ENTRIES_PER_PART = 16
"""The entries per part in the digests of a `Sync`. It bounds how many equal entries are sent needlessly."""

SYNC_PARTS_MAX = 1024
"""The most parts in each digest of a `Sync`."""

Share: TypeAlias = RingShare | MemberShare
Name: TypeAlias = RingId | None
"""The name of a table: its ring, or None for the membership table."""


class SharedTable(Protocol):
    """A table that anti-entropy can compare. Each of its entries has an integer place."""

    @property
    def places(self) -> int:
        """The exclusive upper limit for places. The lowest place is 0."""

    def count(self, low: int, high: int) -> int:
        """Returns the number of entries in `[low, high)`."""

    def total(self, low: int, high: int) -> int:
        """Returns the sum of the digests of the entries in `[low, high)`, modulo 2^64."""

    def cuts(self, low: int, high: int, parts: int) -> Sequence[int]:
        """Returns ascending places between `low` and `high` that divide the interval into at most `parts`."""

    def share(self, low: int, high: int) -> Share:
        """Returns all entries in `[low, high)`, as a share with `asks` set."""


def begin(tables: Iterable[tuple[Name, SharedTable]]) -> list[TableDigest]:
    """Returns the digests that start an exchange, with a single fingerprint for each table."""
    return [_digest(name, table, (0, table.places)) for name, table in tables]


def sync(tables: Iterable[tuple[Name, SharedTable]]) -> tuple[TableDigest, ...]:
    """Returns digests for a `Sync`, which are fine enough for one reply to contain all differences."""
    digests = []
    for name, table in tables:
        parts = min(1 + table.count(0, table.places) // SYNC_ENTRIES_PER_PART, SYNC_PARTS_MAX)
        digests.append(_digest(name, table, _bounds(table, 0, table.places, parts)))
    return tuple(digests)


def respond(digest: TableDigest, table: SharedTable, rng: Random | None = None) -> list[TableDigest | Share]:
    """
    Returns the reply to a digest: shares or finer digests for the parts in which the table differs.

    Args:
        digest: The digest that another daemon has sent.
        table: This daemon's copy of the same table.
        rng: Chooses which parts to follow if all of them differ. If it is None, all parts are followed.
    """
    differing = list(_differing_parts(digest, table))
    if rng is not None and len(differing) == len(digest.lengths) > FOLLOWED_PARTS_MAX:
        differing = sorted(rng.sample(differing, FOLLOWED_PARTS_MAX))
    most_differ = rng is None and 2 * len(differing) > len(digest.lengths) > 1
    entries_max = BULK_SHARE_ENTRIES_MAX if most_differ else SHARE_ENTRIES_MAX
    digests: list[TableDigest | Share] = []
    parts: list[tuple[int, int]] = []
    for low, high in differing:
        if high - low == 1 or table.count(low, high) <= entries_max:  # a single place cannot be subdivided
            parts.append((low, high))
        else:
            digests.append(_digest(digest.ring, table, _bounds(table, low, high, PARTS)))
    return [*digests, *(table.share(low, high) for low, high in _merge_adjacent(parts))]


def shares(digest: TableDigest, table: SharedTable) -> list[Share]:
    """Returns all entries in the parts in which the table differs from a digest."""
    return [table.share(low, high) for low, high in _merge_adjacent(_differing_parts(digest, table))]


def _bounds(table: SharedTable, low: int, high: int, parts: int) -> tuple[int, ...]:
    return (low, *table.cuts(low, high, parts), high)


def _digest(name: Name, table: SharedTable, bounds: Sequence[int]) -> TableDigest:
    parts = tuple(pairwise(bounds))
    lengths = tuple(high - low for low, high in parts)
    return TableDigest(
        name, bounds[0], lengths, b"".join(_fingerprint(table, low, high) for low, high in parts)
    )


def _fingerprint(table: SharedTable, low: int, high: int) -> bytes:
    return table.total(low, high).to_bytes(8, "big")[-FINGERPRINT_BYTES:]


def _differing_parts(digest: TableDigest, table: SharedTable) -> Iterator[tuple[int, int]]:
    """Yields the parts of a digest in which the table differs, clipped to the table's places."""
    bounds = accumulate(digest.lengths, initial=digest.low)
    for index, (low, high) in enumerate(pairwise(bounds)):
        remote_fingerprint = digest.fingerprints[index * FINGERPRINT_BYTES : (index + 1) * FINGERPRINT_BYTES]
        if low < table.places and _fingerprint(table, low, min(high, table.places)) != remote_fingerprint:
            yield low, min(high, table.places)


def _merge_adjacent(parts: Iterable[tuple[int, int]]) -> list[tuple[int, int]]:
    """Merges adjacent intervals in a sorted sequence."""
    merged: list[tuple[int, int]] = []
    for low, high in parts:
        if merged and merged[-1][1] == low:
            merged[-1] = (merged[-1][0], high)
        else:
            merged.append((low, high))
    return merged
