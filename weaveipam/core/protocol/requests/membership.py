"""Requests to remove members, to replace electors (voting members), and to leave the cluster."""

from __future__ import annotations

from dataclasses import dataclass

from ring.address import Range
from ring.ring import Peer
from weaveipam.core.protocol.values import Allocation, RingId


@dataclass(frozen=True, slots=True)
class RemovePeers:
    """
    Removes daemons that are permanently gone, and transfers their addresses to other members.

    The clients of those daemons must be gone too. The response is a `DecisionProgress`, and repeating the
    request returns the current progress.
    """

    names: tuple[str, ...]
    forced: bool = False
    """Whether to proceed even if some of the daemons were heard from recently."""
    survivors: tuple[str, ...] | None = None
    """The names of all remaining daemons. They are required if half or more of the electors are removed."""


@dataclass(frozen=True, slots=True)
class ReplaceElectors:
    """
    Replaces electors that are about to be removed. The response is a `DecisionProgress`.

    The remaining members can then remove those daemons later, even if the daemons are a majority of the
    current electors. The request is idempotent.
    """

    names: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class GetDecisionProgress:
    """Requests the state of the current decision. The response is a `DecisionProgress`."""

    names: tuple[str, ...] = ()
    """The daemons whose removal the client is interested in."""


@dataclass(frozen=True, slots=True)
class Quorum:
    """The reachability of the electors, as seen by one daemon."""

    reachable: tuple[Peer, ...] = ()
    unreachable: tuple[Peer, ...] = ()
    is_lost: bool = False
    """Whether too few electors are reachable to make a decision."""


@dataclass(frozen=True, slots=True)
class PendingReclaim:
    """Closed members whose addresses wait for the same unreachable members. Both fields are sorted."""

    closed: tuple[Peer, ...]
    awaited: tuple[Peer, ...]


@dataclass(frozen=True, slots=True)
class DecisionProgress:
    """The response to `RemovePeers`, `ReplaceElectors` and `GetDecisionProgress`."""

    number: int
    """The number of the last decision."""
    busy: bool
    """Whether this daemon has made a proposal that is not decided yet."""
    fenced: tuple[Peer, ...]
    """The members that are being removed, as far as this daemon knows, sorted."""
    awaited: tuple[str, ...]
    """The names of the members that have not responded yet, sorted."""
    agreed: bool
    """Whether enough members have promised, so that the proposal only has to be accepted."""
    detail: str
    """One sentence that explains what blocks the decision, or empty if nothing does."""
    electors: tuple[Peer, ...]
    """The voting members, sorted."""
    removed: tuple[Peer, ...] = ()
    """The removed identities of the daemons that the request specified, sorted."""
    absent: tuple[Peer, ...] = ()
    """The unreachable members that have not left, and whose removal has not been decided, sorted."""
    closed: tuple[Peer, ...] = ()
    """The members in `fenced` whose removal is decided, but whose addresses are not reclaimed yet; sorted."""
    advice: str = ""
    """Advice about the members that a removal is waiting for. Empty if they all appear to be running."""
    stalled: str = ""
    """Which dead members a change or a ballot is waiting for, and what to do. Empty if there are none."""
    needs_survivors: bool = False
    """Whether a removal is waiting for a request that correctly lists all remaining daemons."""
    quorum: Quorum | None = None
    reclaims: tuple[PendingReclaim, ...] = ()
    """The members in `closed`, grouped by the unreachable members that may have received their addresses."""
    incompatible: tuple[tuple[str, str], ...] = ()
    """The name and the release of each absent member that is running an incompatible release."""


@dataclass(frozen=True, slots=True)
class Leave:
    """Transfers all of this daemon's addresses to other members, and stops it. The request is idempotent."""


@dataclass(frozen=True, slots=True)
class Stay:
    """Cancels a leave. Addresses that have already been transferred are not returned."""


@dataclass(frozen=True, slots=True)
class GetLeaveProgress:
    """
    Requests the progress of a leave.

    Before a leave has started, the response shows what would prevent it, and who would receive the addresses.
    """


@dataclass(frozen=True, slots=True)
class PlannedTransfer:
    """A range that a member receives, or would receive, from a leaving daemon."""

    heir: Peer
    ring: RingId
    range: Range
    allocations: int
    """The number of durable allocations in the range, which are transferred with it."""


@dataclass(frozen=True, slots=True)
class LeaveProgress:
    """The response to `Leave`, `Stay` and `GetLeaveProgress`."""

    peer: Peer
    state: str
    """`staying`, `leaving` or `left`."""
    why: str
    """One sentence that explains what prevents or delays the leave, or empty if nothing does."""
    obstacles: tuple[Allocation, ...]
    """The allocations that cannot be transferred, sorted by network and key."""
    addresses: int
    """The number of addresses that the daemon still owns."""
    ranges: int
    """The number of ranges that those addresses form."""
    transfers: tuple[PlannedTransfer, ...]
    """The next transfers, as currently planned. The list may be incomplete."""
    unacknowledged: tuple[tuple[str, int], ...]
    """For each member, its name and the number of grants to it that are in progress, sorted by name."""
    unheard: tuple[str, ...]
    """The members that have not acknowledged the leave, sorted."""
