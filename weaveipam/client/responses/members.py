"""
The response types for members, removals and leaves.

A *removal* declares a dead daemon permanently gone. In a *leave*, a running daemon transfers its addresses to
other members and exits. A *decision* is a change that needs a quorum of the electors (voting members).
"""

from typing import Annotated, TypedDict

from weaveipam.client.responses.allocations import (
    Allocation,
)
from weaveipam.client.responses.common import (
    Family,
    Identity,
    MemberState,
    OneOf,
)


class Member(Identity):
    """A member of the cluster."""

    endpoint: str
    """The member's gossip address and port. Empty for a dead member that this daemon has never met."""
    state: MemberState
    """The member's state, as seen by this daemon."""
    seconds_in_state: float
    """How long the member has been in this state."""
    owned: int
    """The number of addresses that the member owns."""
    self: bool
    """Whether the member is this daemon."""
    removed: bool
    """Whether the member was removed."""
    closed: bool
    """Whether the member's removal is decided, but is waiting for other members."""
    interface_addresses: list[str]
    """The IP addresses of the member's node. Empty unless Services are enabled."""


class PendingReclaim(TypedDict):
    """Daemons whose removal is decided, and whose addresses wait for the same members."""

    closed: list[Identity]
    """The daemons that are being removed."""
    awaited: list[Identity]
    """The unreachable members that must respond or be removed before the addresses are reclaimed."""


class RollCall(TypedDict):
    """The progress of decisions, such as removals and pool changes."""

    decisions: int
    """The number of decisions that the cluster has made."""
    busy: bool
    """Whether this daemon has a decision in progress."""
    awaited: list[str]
    """The members that have not responded yet. An earlier identity is written `NAME#INCARNATION`."""
    agreed: bool
    """Whether enough members have promised their support, so that only their final responses are missing."""
    detail: str
    """What blocks the decision. Empty if nothing does."""
    needs_survivors: bool
    """Whether the removal requires a request that lists all remaining members in `survivors`."""
    electors: list[Identity]
    """The electors (voting members)."""
    fenced: list[Identity]
    """The daemons whose removal is in progress."""
    removed: list[Identity]
    """The daemons from your request that have been removed."""
    absent: list[Identity]
    """The unreachable members that have not left, and whose removal is not decided."""
    closed: list[Identity]
    """The daemons in `fenced` whose removal is decided, but whose addresses are not reclaimed yet."""
    reclaims: list[PendingReclaim]
    """The daemons in `closed`, grouped by the members that they wait for."""
    advice: str
    """What to do about the dead members in `awaited`. Empty if there are none."""
    stalled: str
    """Which dead members a change is waiting for, and what to do. Empty if no change is stalled."""


class Transfer(TypedDict):
    """A planned transfer of addresses."""

    heir: str
    """The daemon that receives the addresses."""
    network: str
    """The name of the network."""
    family: Family
    """The address family."""
    range: str
    """The address range."""
    size: int
    """The number of addresses."""
    leases: int
    """The number of durable allocations in the range."""


class Departure(Identity):
    """The plan or the progress of this daemon's leave."""

    state: Annotated[str, OneOf(("staying", "leaving", "left"))]
    """The stage of the leave."""
    why: str
    """What prevents the leave, or what it is waiting for."""
    obstacles: list[Allocation]
    """Allocations that prevent the leave."""
    addresses: int
    """The number of addresses that the daemon still owns."""
    ranges: int
    """The number of ranges that the daemon still owns."""
    gifts: list[Transfer]
    """The next transfers."""
    unacknowledged: dict[str, int]
    """The number of unacknowledged transfers, by member."""
    unheard: list[str]
    """The members that have not learned of the leave yet."""
