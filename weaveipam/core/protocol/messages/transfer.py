"""Messages that transfer addresses from one daemon to another."""

from __future__ import annotations

from dataclasses import dataclass
from enum import IntEnum
from typing import TypeAlias

from ring.address import Range
from ring.limits import Size
from ring.ring import Run
from weaveipam.core.protocol.records import Lent
from weaveipam.core.protocol.values import Allocation, CoolingRange, RingId, RingRuns, inside

PIECES_MAX = 24
"""Ranges in a `PieceSurvey`. More IPv6 ranges might not fit into a datagram."""


class Need(IntEnum):
    """How much a donor should give. Apart from `LOOK`, a higher need makes it give more."""

    REFILL = 0
    """The asker runs low. A donor gives only if it has plenty."""
    FREE = 1
    """A client waits. A donor gives any free address."""
    COOLING = 2
    """A client waits, and no member has a free address. A donor gives cooling ones too."""
    LOOK = 3
    """A donor gives nothing. It answers with `PieceFindings`: what it would give for `FREE`."""


@dataclass(frozen=True, slots=True)
class SpaceRequest:
    """Asks for addresses. A `Grant` or a `SpaceRefusal` with the same request number answers it."""

    request: int
    pool: str
    ring: RingId
    within: tuple[Range, ...]
    """Only addresses in these ranges. Empty: anywhere in the pool."""
    size: Size
    """
    Addresses that are needed now: a power of two. The range that is granted is aligned to it.

    The donor may give more, but nothing outside `within`.
    """
    need: Need
    key: str = ""
    """
    The key that uses the one range in `within` at the sender already. Empty: no key uses it yet.

    The owner then grants the whole range. Until it can, and for `LOOK`, it protects the range for a while:
    it gives it to no other key. That ends when the sender repeats the request without a range in `within`:
    the key has released the range.
    """
    durable: bool = False
    """For a name address: whether to make the allocation of its cluster-wide key durable, if it has one."""
    name: str = ""
    """The sticky name of `key`. If the owner only keeps the range for this name, it lets the key have it."""

    def is_consistent(self) -> bool:
        """Whether it asks for a block that its family has, and for a key in at most one range."""
        return (
            inside(self.ring.family, self.within)
            and self.size <= self.ring.family.size
            and self.size & (self.size - 1) == 0
            and (not self.key or len(self.within) <= 1)
        )


@dataclass(frozen=True, slots=True)
class Grant:
    """Makes the receiver the owner of these runs. The donor repeats it until it is acknowledged."""

    grant: int
    """The number of the grant, unique for the sender's identity."""
    request: int
    """The number of the `SpaceRequest` that it answers. 0: none."""
    ring: RingId
    runs: tuple[Run, ...]
    also: tuple[RingRuns, ...] = ()
    """Runs of other rings. All addresses of one key travel in one grant."""
    allocations: tuple[Allocation, ...] = ()
    """Allocations in these runs. The receiver holds them from now on."""
    cooling: tuple[CoolingRange, ...] = ()
    """Parts of these runs that were released recently, and must cool down."""
    lent: tuple[Lent, ...] = ()
    """Parts of these runs that keys at other members use. The receiver protects them."""

    def is_consistent(self) -> bool:
        """Whether its addresses are of its family."""
        return inside(self.ring.family, self.runs)


@dataclass(frozen=True, slots=True)
class GrantAck:
    """The grant is on the receiver's stable storage."""

    grant: int


class RefusalReason(IntEnum):
    """Why a donor gives nothing."""

    NONE_FREE = 1
    TAKEN = 2
    """All addresses in `within` are allocated."""
    NOT_READY = 3


@dataclass(frozen=True, slots=True)
class SpaceRefusal:
    """Answers `SpaceRequest`: the donor gives nothing."""

    request: int
    reason: RefusalReason
    held: Allocation | None = None
    """
    The allocation at the sender that overlaps the range, if the request named a key.

    Or the allocation of a sticky name that several containers may share, so that another one can join them.
    """


@dataclass(frozen=True, slots=True)
class PieceSurvey:
    """
    Asks which of these ranges the receiver could give whole.

    `PieceFindings` answers it, or `SpaceRefusal` if the receiver is not ready.
    """

    request: int
    pool: str
    ring: RingId
    pieces: tuple[Range, ...]
    """At most `PIECES_MAX` ranges that the receiver owns, as far as the sender knows."""

    def is_consistent(self) -> bool:
        """Whether it has at most `PIECES_MAX` pieces, all of its family."""
        return inside(self.ring.family, self.pieces) and len(self.pieces) <= PIECES_MAX


@dataclass(frozen=True, slots=True)
class PieceFindings:
    """Ranges that the sender could give now. It reserves nothing."""

    request: int
    """The number of the `PieceSurvey`, or of a `SpaceRequest` with `Need.LOOK`."""
    free: tuple[Range, ...]
    """The ranges of the survey that are free, or the one block that would be given."""

    def is_consistent(self) -> bool:
        """Whether it has at most `PIECES_MAX` pieces."""
        return len(self.free) <= PIECES_MAX


@dataclass(frozen=True, slots=True)
class PieceRequest:
    """Asks for exactly this range. A `Grant` or a `SpaceRefusal` with the same number answers it."""

    request: int
    pool: str
    ring: RingId
    piece: Range

    def is_consistent(self) -> bool:
        """Whether its addresses are of its family."""
        return inside(self.ring.family, (self.piece,))


@dataclass(frozen=True, slots=True)
class LeaveNotice:
    """
    The sender leaves. The receiver must give it nothing any more.

    The receiver also uses addresses of the sender only after it has their grant, as the grant brings the
    allocations in them. The sender repeats the notice until `LeaveNoticeAck` answers, and gives addresses
    only to members that have answered.
    """

    attempt: int
    """A random number, one for each time that the sender is told to leave."""


@dataclass(frozen=True, slots=True)
class LeaveNoticeAck:
    """
    Answers `LeaveNotice`: it is on stable storage, and no grant to the leaving daemon is under way.

    Also sent to a leaving daemon that asks for addresses.
    """

    attempt: int
    takes: bool
    """Whether the sender accepts addresses: it serves clients, and is neither cordoned nor leaving."""


@dataclass(frozen=True, slots=True)
class LeaveCancelled:
    """Answers `LeaveNoticeAck`: the sender stays, and no grant of that attempt is under way."""

    attempt: int


@dataclass(frozen=True, slots=True)
class CordonNotice:
    """The sender's host may go soon. It wants no addresses that it has not asked for, and gives its own."""

    cordoned: bool = True
    """False: this is over. Such a notice is not answered."""


@dataclass(frozen=True, slots=True)
class CordonNoticeAck:
    """Answers `CordonNotice`. It promises nothing."""

    takes: bool
    """Whether the sender accepts addresses: it serves clients, and is neither cordoned nor leaving."""


TransferMessage: TypeAlias = (
    SpaceRequest
    | Grant
    | GrantAck
    | SpaceRefusal
    | PieceSurvey
    | PieceFindings
    | PieceRequest
    | LeaveNotice
    | LeaveNoticeAck
    | LeaveCancelled
    | CordonNotice
    | CordonNoticeAck
)
