"""Requests to remove members, to replace electors, and to leave the cluster."""

from __future__ import annotations

from dataclasses import dataclass

from ring.address import Range
from ring.ring import Peer
from weaveipam.core.protocol.values import Allocation, RingId


@dataclass(frozen=True, slots=True)
class RemovePeers:
    """
    Removes daemons that are gone for good, and transfers their addresses to other members.

    Their clients must be gone too. Repeat the request to see the progress. `DecisionProgress` answers it.
    """

    names: tuple[str, ...]
    forced: bool = False
    """Whether to go on although some of them were heard from recently."""
    survivors: tuple[str, ...] | None = None
    """All other daemons. Needed if half of the electors or more are removed."""


@dataclass(frozen=True, slots=True)
class ReplaceElectors:
    """
    Replaces electors that you are about to remove by other members. `DecisionProgress` answers it.

    So the remaining members can remove them later, even if they are most of the present electors. Repeating
    it changes nothing more.
    """

    names: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class GetDecisionProgress:
    """Returns what the members are deciding. `DecisionProgress` answers it."""

    names: tuple[str, ...] = ()
    """Daemons whose removal is of interest."""


@dataclass(frozen=True, slots=True)
class Quorum:
    """The electors, as one daemon sees them."""

    reachable: tuple[Peer, ...] = ()
    unreachable: tuple[Peer, ...] = ()
    is_lost: bool = False
    """Whether too few electors are reachable to make a decision."""


@dataclass(frozen=True, slots=True)
class DecisionProgress:
    """Answers `RemovePeers`, `ReplaceElectors` and `GetDecisionProgress`."""

    number: int
    """Decisions that were made so far."""
    busy: bool
    """Whether this daemon has proposed something that is not decided yet."""
    fenced: tuple[Peer, ...]
    """Members that are being removed, as far as this daemon knows; sorted."""
    awaited: tuple[str, ...]
    """Names of members that have not answered yet, sorted."""
    agreed: bool
    """Whether all members have promised, and only have to accept."""
    detail: str
    """One sentence: what prevents the decision. Empty if nothing does."""
    electors: tuple[Peer, ...]
    """The members that admit new ones; sorted."""
    removed: tuple[Peer, ...] = ()
    """Removed identities of the daemons that the request named; sorted."""
    absent: tuple[Peer, ...] = ()
    """Members that do not answer, and have not left, and whose removal is not decided; sorted."""
    closed: tuple[Peer, ...] = ()
    """Those of `fenced` whose removal is decided, and whose addresses are not freed yet; sorted."""
    advice: str = ""
    """Advice about the members that a removal waits for. Empty if they all seem to run."""
    stalled: str = ""
    """For which dead members a change or a ballot waits, and what to do. Empty if for none."""
    needs_survivors: bool = False
    """Whether a removal waits until the request names all remaining daemons correctly."""
    quorum: Quorum | None = None


@dataclass(frozen=True, slots=True)
class Leave:
    """Transfers all addresses of this daemon to other members, and stops it. Repeating it does no harm."""


@dataclass(frozen=True, slots=True)
class Stay:
    """Cancels a leave. Addresses that were transferred already are not returned."""


@dataclass(frozen=True, slots=True)
class GetLeaveProgress:
    """
    Returns the progress of a leave.

    Before a leave: what would prevent it, and who would get the addresses.
    """


@dataclass(frozen=True, slots=True)
class PlannedTransfer:
    """Addresses that a member gets, or would get, from a daemon that leaves."""

    heir: Peer
    ring: RingId
    range: Range
    allocations: int
    """Durable allocations in the range. They are transferred with it."""


@dataclass(frozen=True, slots=True)
class LeaveProgress:
    """Answers `Leave`, `Stay` and `GetLeaveProgress`."""

    peer: Peer
    state: str
    """`staying`, `leaving` or `left`."""
    why: str
    """One sentence: what prevents the leave, or what it waits for. Empty if nothing does."""
    obstacles: tuple[Allocation, ...]
    """Allocations that cannot be transferred, sorted by network and key."""
    addresses: int
    """Addresses that the daemon still owns."""
    ranges: int
    """The number of ranges that these are in."""
    gifts: tuple[PlannedTransfer, ...]
    """The next transfers, as planned now. May be incomplete."""
    unacknowledged: tuple[tuple[str, int], ...]
    """Grants under way to each member, sorted by name."""
    unheard: tuple[str, ...]
    """Members that have not acknowledged the leave, sorted."""
