"""
Anti-entropy: finds what two daemons know differently, and sends that and little more.

Shared state is in tables: one for each ring, and one for the members. A table has entries at places, which
are integers. Its fingerprint is the sum of the digests of all entries. If the fingerprints of two daemons
differ, one sends a `TableDigest`: fingerprints of consecutive parts. The other answers for each part that
differs: with its entries there if they are few, else with finer fingerprints. Entries are answered with
those that the sender lacks. Every message has all that its answer needs, so no daemon stores the state of an
exchange. If a message is lost, the next fingerprint that differs starts over.

The rounds grow with the logarithm of a table's size, and the bytes with the differences times the rounds.

If a whole table differs, as after a partition, an exchange follows only some of its parts. Rumours spread
most of that anyway.

Source: range-based set reconciliation (Meyer, arXiv 2212.13567), with sums of digests as fingerprints. We do
not compare versions by author, as a hash trie would. Comparing the content also removes differences that
come from a bug or a flipped bit.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import accumulate, pairwise
from random import Random
from typing import Protocol, TypeAlias

from weaveipam.core.protocol.messages.anti_entropy import PRINT_BYTES, MemberShare, RingShare, TableDigest
from weaveipam.core.protocol.values import RingId

PARTS = 16
"""
Parts into which a differing part is divided.

Fewer take more rounds. More take more bytes if little differs.
"""

SHARED_MAX = 4
"""Entries of a part that are sent at once: about as many bytes as finer fingerprints of it."""

BULK_MAX = 64
"""The same if all differences are followed and most parts differ, as most finer parts would then too."""

FOLLOWED_MAX = 4
"""Parts that are followed if all of them differ, and rumours will bring most of that."""

SYNC_STATEMENTS = 16
"""Entries for each part of the digest in a `Sync`. It bounds how many equal entries are sent."""

SYNC_PARTS_MAX = 1024
"""Parts of that digest."""

Share: TypeAlias = RingShare | MemberShare
Name: TypeAlias = RingId | None
"""The name of a table: its ring, or None for the members."""


class SharedTable(Protocol):
    """Entries by place."""

    @property
    def places(self) -> int:
        """Every place is at least 0, and below this."""

    def count(self, low: int, high: int) -> int:
        """The number of entries in `[low, high)`."""

    def total(self, low: int, high: int) -> int:
        """The sum of their digests, modulo 2^64."""

    def cuts(self, low: int, high: int, parts: int) -> Sequence[int]:
        """Increasing places between `low` and `high` that divide them into this many parts, or fewer."""

    def share(self, low: int, high: int) -> Share:
        """All entries in `[low, high)`, with `asks` set."""


def begin(tables: Iterable[tuple[Name, SharedTable]]) -> list[TableDigest]:
    """The shortest digest of every table, which begins an exchange."""
    return [_digest(name, table, (0, table.places)) for name, table in tables]


def sync(tables: Iterable[tuple[Name, SharedTable]]) -> tuple[TableDigest, ...]:
    """Digests of every table, so fine that the answer can have all that differs."""
    digests = []
    for name, table in tables:
        parts = min(1 + table.count(0, table.places) // SYNC_STATEMENTS, SYNC_PARTS_MAX)
        digests.append(_digest(name, table, _bounds(table, 0, table.places, parts)))
    return tuple(digests)


def answer(digest: TableDigest, table: SharedTable, rng: Random | None = None) -> list[TableDigest | Share]:
    """
    The answer to a digest: entries or finer digests, wherever the table differs.

    Args:
        digest: The digest of another daemon.
        table: The same table of this daemon.
        rng: Chooses the parts that are followed if all of them differ. None: follow all.
    """
    differing = list(_differing(digest, table))
    if rng is not None and len(differing) == len(digest.lengths) > FOLLOWED_MAX:
        differing = sorted(rng.sample(differing, FOLLOWED_MAX))
    most = rng is None and 2 * len(differing) > len(digest.lengths) > 1
    shared_max = BULK_MAX if most else SHARED_MAX
    digests: list[TableDigest | Share] = []
    parts: list[tuple[int, int]] = []
    for low, high in differing:
        if high - low == 1 or table.count(low, high) <= shared_max:  # nothing is finer than one place
            parts.append((low, high))
        else:
            digests.append(_digest(digest.ring, table, _bounds(table, low, high, PARTS)))
    return [*digests, *(table.share(low, high) for low, high in _joined(parts))]


def shares(digest: TableDigest, table: SharedTable) -> list[Share]:
    """All entries wherever the table differs from a digest."""
    return [table.share(low, high) for low, high in _joined(_differing(digest, table))]


def _bounds(table: SharedTable, low: int, high: int, parts: int) -> tuple[int, ...]:
    return (low, *table.cuts(low, high, parts), high)


def _digest(name: Name, table: SharedTable, bounds: Sequence[int]) -> TableDigest:
    parts = tuple(pairwise(bounds))
    lengths = tuple(high - low for low, high in parts)
    return TableDigest(name, bounds[0], lengths, b"".join(_print(table, low, high) for low, high in parts))


def _print(table: SharedTable, low: int, high: int) -> bytes:
    return table.total(low, high).to_bytes(8, "big")[-PRINT_BYTES:]


def _differing(digest: TableDigest, table: SharedTable) -> Iterator[tuple[int, int]]:
    """The parts of a digest in which the table differs, limited to the table's places."""
    bounds = accumulate(digest.lengths, initial=digest.low)
    for index, (low, high) in enumerate(pairwise(bounds)):
        theirs = digest.prints[index * PRINT_BYTES : (index + 1) * PRINT_BYTES]
        if low < table.places and _print(table, low, min(high, table.places)) != theirs:
            yield low, min(high, table.places)


def _joined(parts: Iterable[tuple[int, int]]) -> list[tuple[int, int]]:
    """Sorted parts, with adjacent ones joined."""
    joined: list[tuple[int, int]] = []
    for low, high in parts:
        if joined and joined[-1][1] == low:
            joined[-1] = (joined[-1][0], high)
        else:
            joined.append((low, high))
    return joined
