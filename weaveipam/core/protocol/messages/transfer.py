"""
Messages that transfer addresses from one daemon, the *donor*, to another.

A daemon that needs addresses sends a `SpaceRequest`, and the donor responds with a `Grant` or a
`SpaceRefusal`. A grant consists of *runs*, the entries of the ownership map (*ring*) that specify the new
owner. Addresses that were released recently are *cooling*, and are granted only as a last resort.

A block of addresses may have several owners, each of which owns a *piece* of it. To assemble the block, a
daemon first asks the owners which pieces are free (`PieceSurvey`), and then requests each piece
(`PieceRequest`).

The notices announce that a daemon is leaving the cluster, or that it is *cordoned* because its host may shut
down soon.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import IntEnum
from typing import TypeAlias

from ring.address import Range
from ring.limits import Size
from ring.ring import Run
from weaveipam.core.protocol.records import LastResortRange, Lent
from weaveipam.core.protocol.values import Allocation, CoolingRange, RingId, RingRuns, inside

PIECES_MAX = 24
"""The most ranges in a `PieceSurvey`. More IPv6 ranges might not fit into a datagram."""


class Need(IntEnum):
    """Why a daemon requests addresses, which determines how generous the donor is."""

    REFILL = 0
    """The requester is running low. The donor grants addresses only if it has plenty."""
    FREE = 1
    """A client is waiting. The donor grants any free address."""
    COOLING = 2
    """A client is waiting, and `FREE` has failed. The donor also grants last-resort and cooling addresses."""
    DRY_RUN = 3
    """The donor grants nothing, and reports in `PieceAvailability` what it would grant for `FREE`."""
    HEADROOM = 4
    """The requester could not fill its node during a partition. Only a much richer donor grants addresses."""

    @property
    def is_prefetch(self) -> bool:
        """Whether the requester wants addresses in advance, so that no client is waiting for them."""
        return self in {Need.REFILL, Need.HEADROOM}


@dataclass(frozen=True, slots=True)
class SpaceRequest:
    """Requests addresses. The response is a `Grant` or a `SpaceRefusal` with the same `request` ID."""

    request: int
    pool: str
    ring: RingId
    within: tuple[Range, ...]
    """The ranges from which the addresses must come. If there are none, the whole pool is eligible."""
    size: Size
    """
    The number of addresses that are needed now. It is a power of two, and the grant is aligned to it.

    The donor may grant more, but nothing outside `within`.
    """
    need: Need
    key: str = ""
    """
    The allocation key that already uses the single range in `within` at the sender, or empty.

    A key can use addresses that another daemon owns, for example after its own daemon was removed and has
    returned. The sender then asks the owner for the whole range. Until the owner can grant it, and also in a
    dry run, the owner protects the range from being allocated to other keys. When the key releases the range,
    the sender ends the protection by repeating the request with an empty `within`.
    """
    durable: bool = False
    """If the request is for a cluster-wide key, whether to make the key's existing allocation durable."""
    name: str = ""
    """The sticky name of `key`. If the range is only reserved for that name at the owner, it is granted."""
    is_last_resort: bool = False
    """For a prefetch, whether all donors have declined it, so that they may grant last-resort addresses."""

    def is_consistent(self) -> bool:
        """Returns whether the block is valid for the family, and a `key` comes with at most one range."""
        return (
            inside(self.ring.family, self.within)
            and self.size <= self.ring.family.size
            and self.size & (self.size - 1) == 0
            and (not self.key or len(self.within) <= 1)
        )


@dataclass(frozen=True, slots=True)
class Grant:
    """Makes the receiver the owner of some runs. The donor retransmits it until it is acknowledged."""

    grant: int
    """The grant's ID, which is unique for the sender's identity."""
    request: int
    """The ID of the request that the grant responds to, or 0 if it is unsolicited."""
    ring: RingId
    runs: tuple[Run, ...]
    also: tuple[RingRuns, ...] = ()
    """Runs of other rings, because all addresses of a key are transferred in one grant."""
    allocations: tuple[Allocation, ...] = ()
    """The allocations in the granted runs, which now belong to the receiver."""
    cooling: tuple[CoolingRange, ...] = ()
    """The parts of the runs that were released recently, and must cool down."""
    lent: tuple[Lent, ...] = ()
    """The parts of the runs that keys use at other members. The receiver protects them."""
    quarantined: tuple[LastResortRange, ...] = ()
    """The parts of the runs that an outdated disk may still allocate. The receiver uses them last."""

    def is_consistent(self) -> bool:
        """Returns whether the runs fit the ring's address family."""
        return inside(self.ring.family, self.runs)


@dataclass(frozen=True, slots=True)
class GrantAck:
    """Confirms that a grant is on its receiver's stable storage."""

    grant: int


class RefusalReason(IntEnum):
    """Why a donor grants nothing."""

    NONE_FREE = 1
    TAKEN = 2
    """All addresses in `within` are allocated."""
    NOT_READY = 3


@dataclass(frozen=True, slots=True)
class SpaceRefusal:
    """The response to a request for addresses if the donor grants nothing."""

    request: int
    reason: RefusalReason
    held: Allocation | None = None
    """
    The donor's allocation that overlaps the requested range, if the request specified a key.

    If the request was for a sticky name that containers may share, this is the name's allocation, so that the
    requester's container can use it too.
    """


@dataclass(frozen=True, slots=True)
class PieceSurvey:
    """
    Asks which of some ranges the receiver could grant completely.

    The response is `PieceAvailability`, or a `SpaceRefusal` if the receiver is not ready.
    """

    request: int
    pool: str
    ring: RingId
    pieces: tuple[Range, ...]
    """Up to `PIECES_MAX` ranges that the receiver owns, as far as the sender knows."""

    def is_consistent(self) -> bool:
        """Returns whether there are at most `PIECES_MAX` pieces, and all fit the ring's address family."""
        return inside(self.ring.family, self.pieces) and len(self.pieces) <= PIECES_MAX


@dataclass(frozen=True, slots=True)
class PieceAvailability:
    """Lists the ranges that the sender could grant now. The sender does not reserve them."""

    request: int
    """The ID of the `PieceSurvey`, or of a `SpaceRequest` with `Need.DRY_RUN`."""
    free: tuple[Range, ...]
    """The surveyed ranges that are free, or the single block that the sender would grant."""

    def is_consistent(self) -> bool:
        """Returns whether there are at most `PIECES_MAX` ranges."""
        return len(self.free) <= PIECES_MAX


@dataclass(frozen=True, slots=True)
class PieceRequest:
    """Requests exactly one range. The response is a `Grant` or a `SpaceRefusal` with the same ID."""

    request: int
    pool: str
    ring: RingId
    piece: Range

    def is_consistent(self) -> bool:
        """Returns whether the piece fits the ring's address family."""
        return inside(self.ring.family, (self.piece,))


@dataclass(frozen=True, slots=True)
class LeaveNotice:
    """
    Announces that the sender is leaving the cluster, so the receiver must not grant it any more addresses.

    From then on, the receiver uses the sender's addresses only after their grant has arrived, because the
    grant carries their allocations. The sender retransmits the notice until it gets a `LeaveNoticeAck`, and
    transfers addresses only to members that have acknowledged it.
    """

    attempt: int
    """A counter that increases with each attempt to leave, so that a later notice supersedes earlier ones."""


@dataclass(frozen=True, slots=True)
class LeaveNoticeAck:
    """
    Confirms that a `LeaveNotice` is on stable storage, and that no grant to its sender is in progress.

    It is also sent to a leaving daemon that requests addresses.
    """

    attempt: int
    accepts_addresses: bool
    """Whether the sender accepts addresses: it serves clients, and is neither cordoned nor leaving."""
    has_unconfirmed_keys: bool = False
    """Whether the sender has keys from an outdated disk that may have been released since."""


@dataclass(frozen=True, slots=True)
class LeaveCancelled:
    """Responds to a `LeaveNoticeAck`: the sender is staying, and no grant of that attempt is in progress."""

    attempt: int


@dataclass(frozen=True, slots=True)
class CordonNotice:
    """
    Announces that the sender's host may shut down soon.

    The sender wants no unsolicited addresses, and is transferring its own to other members.
    """

    cordoned: bool = True
    """False if the cordon has been lifted. Such a notice is not acknowledged."""


@dataclass(frozen=True, slots=True)
class CordonNoticeAck:
    """Acknowledges a `CordonNotice`, without committing the sender to anything."""

    accepts_addresses: bool
    """Whether the sender accepts addresses: it serves clients, and is neither cordoned nor leaving."""


TransferMessage: TypeAlias = (
    SpaceRequest
    | Grant
    | GrantAck
    | SpaceRefusal
    | PieceSurvey
    | PieceAvailability
    | PieceRequest
    | LeaveNotice
    | LeaveNoticeAck
    | LeaveCancelled
    | CordonNotice
    | CordonNoticeAck
)
