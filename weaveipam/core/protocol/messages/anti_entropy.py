"""
Messages that spread ownership changes, and that find and repair differences between two daemons.

A *ring* maps addresses to their owners, and consists of *runs*: ranges with an owner and a version.
Anti-entropy compares *tables*: each ring is one table, and the membership table is another. Two daemons first
exchange fingerprints of consecutive *parts* of a table (`TableDigest`). For each part that differs, they then
send the entries themselves, in a message called a *share*.

`weaveipam.core.gossip.reconcile` describes the algorithm.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Annotated, TypeAlias

from ring.limits import Address, Between, Size
from ring.ring import Run
from weaveipam.core.protocol.messages.membership import Rumour
from weaveipam.core.protocol.values import RingId, inside

PARTS_MAX = 1024
"""The most parts in a `TableDigest`. With more, the digest would be as large as the entries themselves."""

FINGERPRINT_BYTES = 6
"""
The length of each fingerprint in a `TableDigest`.

Two different parts appear equal once in 2^48 comparisons, and the next comparison uses different parts.
"""


@dataclass(frozen=True, slots=True)
class Ownership:
    """
    Announces the owners of some addresses.

    The sender pushes the message to a few members, and each member that learns something new forwards it.
    """

    ring: RingId
    runs: tuple[Run, ...]

    def is_consistent(self) -> bool:
        """Returns whether the runs fit the ring's address family."""
        return inside(self.ring.family, self.runs)


@dataclass(frozen=True, slots=True)
class TableDigest:
    """
    The fingerprints of consecutive parts of one table. The receiver replies for the parts that differ.

    In a ring, the position of a run is its first address. In the membership table, the position of a member
    is a hash of its name.
    """

    ring: RingId | None
    """The ring to compare, or None for the membership table."""
    low: Address
    """The position at which the first part begins."""
    lengths: tuple[Size, ...]
    """The length of each part. Each part begins where the previous one ends."""
    fingerprints: Annotated[bytes, Between(FINGERPRINT_BYTES, FINGERPRINT_BYTES * PARTS_MAX)]
    """`FINGERPRINT_BYTES` for each part: the low bytes of the sum of its entries' digests, big-endian."""

    def is_consistent(self) -> bool:
        """Returns whether there is exactly one fingerprint per part."""
        return len(self.fingerprints) == FINGERPRINT_BYTES * len(self.lengths)


@dataclass(frozen=True, slots=True)
class RingShare:
    """The sender's runs in `[low, high)` of a ring: either all of them, or those that the receiver lacks."""

    low: Address
    high: Address
    asks: bool
    """Whether the receiver should reply with the runs that the sender lacks."""
    ring: RingId
    runs: tuple[Run, ...]

    def is_consistent(self) -> bool:
        """Returns whether the interval is not empty, and the runs fit the ring's address family."""
        return self.low < self.high and inside(self.ring.family, self.runs)


@dataclass(frozen=True, slots=True)
class MemberShare:
    """The sender's entries in `[low, high)` of the membership table. It works like `RingShare`."""

    low: int
    high: int
    asks: bool
    rumours: tuple[Rumour, ...]

    def is_consistent(self) -> bool:
        """Returns whether the interval is not empty."""
        return self.low < self.high


@dataclass(frozen=True, slots=True)
class Sync:
    """
    Requests everything that the sender has missed, before it serves clients. `Synced` ends the reply.

    A receiver that is itself waiting for a `Synced` shares what it has, but does not send `Synced`.
    """

    process: int
    """
    The random ID of the sender's process.

    The reply repeats it, so that replies from before a restart are ignored.
    """
    digests: tuple[TableDigest, ...]
    """A detailed digest of each of the sender's tables."""
    number: int = 0
    """The number of the last decision that the sender knows to be complete."""
    serves: bool = False
    """Whether the sender already serves clients, and has merely lost contact with all members."""


@dataclass(frozen=True, slots=True)
class Synced:
    """Ends the reply to a `Sync`. Everything that the requester lacked has been sent before this message."""

    process: int
    """The process ID that the `Sync` contained."""


ReconcileMessage: TypeAlias = TableDigest | RingShare | MemberShare | Sync | Synced
AntiEntropyMessage: TypeAlias = Ownership | ReconcileMessage
