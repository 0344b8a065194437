"""Anti-entropy: messages that find and remove differences between the tables of two daemons."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Annotated, TypeAlias

from ring.limits import Address, Between, Size
from ring.ring import Run
from weaveipam.core.protocol.messages.membership import Rumour
from weaveipam.core.protocol.values import RingId, inside

PARTS_MAX = 1024
"""Parts of a `TableDigest`. With more it would be as long as the entries that it saves."""

PRINT_BYTES = 6
"""
Length of a fingerprint in a `TableDigest`.

Two parts that differ look equal once in 2^48 comparisons, and the next comparison uses other parts.
"""


@dataclass(frozen=True, slots=True)
class Ownership:
    """
    States who owns addresses.

    The sender pushes it to a few members, and each that learns from it pushes it on.
    """

    ring: RingId
    runs: tuple[Run, ...]

    def is_consistent(self) -> bool:
        """Whether its addresses are of its family."""
        return inside(self.ring.family, self.runs)


@dataclass(frozen=True, slots=True)
class TableDigest:
    """
    Fingerprints of consecutive parts of one table. The receiver answers for the parts that differ.

    A table is a ring, in which a run stands at its first address, or the table of members.
    """

    ring: RingId | None
    """None: the table of members."""
    low: Address
    """Where the first part begins."""
    lengths: tuple[Size, ...]
    """The length of each part. The next part begins where it ends."""
    prints: Annotated[bytes, Between(PRINT_BYTES, PRINT_BYTES * PARTS_MAX)]
    """`PRINT_BYTES` for each part: the last bytes of the sum of its entries' digests, in network order."""

    def is_consistent(self) -> bool:
        """Whether each part has one print."""
        return len(self.prints) == PRINT_BYTES * len(self.lengths)


@dataclass(frozen=True, slots=True)
class RingShare:
    """All that the sender knows of `[low, high)` in a ring, or only what the receiver lacks."""

    low: Address
    high: Address
    """Above `low`."""
    asks: bool
    """Whether the receiver shall answer with what the sender lacks."""
    ring: RingId
    runs: tuple[Run, ...]

    def is_consistent(self) -> bool:
        """Whether it covers something, and its addresses are of its family."""
        return self.low < self.high and inside(self.ring.family, self.runs)


@dataclass(frozen=True, slots=True)
class MemberShare:
    """The same as `RingShare`, for the table of members."""

    low: int
    high: int
    asks: bool
    rumours: tuple[Rumour, ...]

    def is_consistent(self) -> bool:
        """Whether it covers something."""
        return self.low < self.high


@dataclass(frozen=True, slots=True)
class Sync:
    """
    Asks for everything that the sender lacks before it serves clients. `Synced` ends the answer.

    A daemon that waits for a `Synced` itself shares what it has, but does not send `Synced`.
    """

    asked: int
    """The number of the sender's process. An answer to an earlier process proves nothing."""
    outlines: tuple[TableDigest, ...]
    number: int = 0
    """Decisions that the sender knows to be complete."""
    serves: bool = False
    """Whether the sender serves clients already, and only lost contact with all members."""


@dataclass(frozen=True, slots=True)
class Synced:
    """Ends the answer to `Sync`: all that the asker lacked was sent before this."""

    asked: int
    """As in `Sync`."""


ReconcileMessage: TypeAlias = TableDigest | RingShare | MemberShare | Sync | Synced
AntiEntropyMessage: TypeAlias = Ownership | ReconcileMessage
