"""The answers about members, their removal and their leave."""

from typing import Annotated, TypedDict

from weaveipam.client.answers.allocations import (
    Allocation,
)
from weaveipam.client.answers.common import (
    Family,
    Identity,
    MemberState,
    OneOf,
)


class Member(Identity):
    """A member of the cluster."""

    endpoint: str
    """Where it is reached."""
    state: MemberState
    """As this daemon sees it."""
    seconds_in_state: float
    """How long it has had this state."""
    owned: int
    """How many addresses it owns."""
    self: bool
    """Whether it is this daemon."""
    removed: bool
    """Whether it was removed."""
    closed: bool
    """Whether its removal is decided, and waits for other members."""
    interface_addresses: list[str]
    """Its node's own addresses. Empty unless Services are turned on."""


class RollCall(TypedDict):
    """The progress of decisions: removals, and changes of pools."""

    decisions: int
    """How many have been made."""
    busy: bool
    """Whether this daemon has one under way."""
    awaited: list[str]
    """Members that have not answered. An earlier identity is `NAME#INCARNATION`."""
    agreed: bool
    """Whether enough members have promised to agree, and only the final answers are missing."""
    detail: str
    """The obstacle, or empty."""
    needs_survivors: bool
    """Whether a removal waits until the request names all others in `survivors`."""
    electors: list[Identity]
    """The members that decide."""
    fenced: list[Identity]
    """Daemons whose removal is under way."""
    removed: list[Identity]
    """Those that you asked to remove, and that are removed."""
    absent: list[Identity]
    """Members that do not answer, and have not left, and whose removal is not decided."""
    closed: list[Identity]
    """
    Those in `fenced` whose removal is decided. Their addresses are freed when all in `awaited` have answered.
    """
    advice: str
    """Advice about the dead members in `awaited`, or empty."""
    stalled: str
    """For which dead members a change waits, and what to do; or empty."""


class Transfer(TypedDict):
    """A planned transfer."""

    heir: str
    """The receiver."""
    network: str
    """The network."""
    family: Family
    """The address family."""
    range: str
    """The addresses."""
    size: int
    """How many they are."""
    leases: int
    """Durable allocations in it."""


class Departure(Identity):
    """The plan or the progress of a leave."""

    state: Annotated[str, OneOf(("staying", "leaving", "left"))]
    """How far it is."""
    why: str
    """The obstacle, or the reason for which it waits."""
    obstacles: list[Allocation]
    """Allocations that prevent the leave."""
    addresses: int
    """How many it still owns."""
    ranges: int
    """How many ranges these are in."""
    gifts: list[Transfer]
    """The next transfers."""
    unacknowledged: dict[str, int]
    """Transfers that are not confirmed, by member."""
    unheard: list[str]
    """Members that do not know of the leave yet."""
