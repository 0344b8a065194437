"""The answers about the state of one daemon."""

from typing import Annotated, Any, TypedDict

from weaveipam.client.answers.common import (
    DaemonState,
    Identity,
    OneOf,
    Place,
    Time,
)
from weaveipam.client.answers.pools import (
    Pool,
)


class Status(Identity, DaemonState):
    """The state of this daemon."""

    version: str
    """Its release."""
    ready: bool
    """Whether it can allocate."""
    pools: list[Pool]
    """All pools."""
    pending: int
    """Requests that wait for an answer."""
    outgoing: int
    """Transfers that the receiver has not confirmed."""
    conflicts: list[str]
    """Up to 100 sentences."""
    contested: int
    """Addresses that this daemon and another one both claim."""
    foreign: int
    """Addresses that are in use here, and that other daemons own."""
    unadopted: int
    """Those of `foreign` that their owner does not protect yet."""
    lent: int
    """Addresses of this daemon that are in use at other daemons."""
    twice: int
    """Addresses that two keys use."""
    closed: list[Identity]
    """Identities whose removal is decided, and that still own addresses."""
    sealed: bool
    """Whether all packets are encrypted."""


class Run(Place):
    """A range of addresses with one owner."""

    owner: str
    """The daemon that owns it."""
    owner_incarnation: str
    """The number of its identity: 16 hexadecimal digits."""
    generation: int
    """With `epoch`, the version of this statement."""
    epoch: int
    """With `generation`, the version of this statement."""
    author: str
    """The daemon that made the statement."""
    author_incarnation: str
    """The number of its identity: 16 hexadecimal digits."""


class Problem(TypedDict):
    """Something that needs attention."""

    kind: str
    """
    `not-ready`, `ring-unsound`, `owner-away`, `identity-left-over`, `accounts-wrong`, `not-voting`,
    `decisions-split`, `foreign-cluster`, `pod-gone`, `pod-unallocated`, `in-use-twice`, `foreign`,
    `foreign-unadopted`, `name-lost`, `allocation-lost`, `records-may-be-lost`, `store-cut`, `store-damaged`,
    `unreplicated`, `restore-unfinished`, `previous-allocations`, or a finding about the network, Kubernetes
    or NetBox. Later releases can have more.
    """
    detail: str
    """A sentence with the problem and its remedy."""


class Holder(TypedDict):
    """A key at a daemon."""

    key: str
    """The key with the address."""
    holder: str
    """The daemon that has the key."""
    holder_incarnation: str
    """The number of its identity: 16 hexadecimal digits."""


class ForeignAddresses(Place):
    """Addresses that a key uses here."""

    key: str
    """The key with the address."""
    owner: str
    """Their owner."""
    owner_incarnation: str
    """The number of its identity: 16 hexadecimal digits."""
    adopted: bool
    """Whether the owner protects them for the key."""


class LentAddresses(Place, Holder):
    """Addresses that a key uses at another daemon."""


class AddressesUsedTwice(Place):
    """Addresses that two keys use."""

    holders: list[Holder]
    """The two."""


class Conflicts(TypedDict):
    """Addresses that are in use away from their owner, or twice."""

    contested: list[dict[str, Any]]
    """Always empty. Version 0.1.0 listed addresses with two owners here."""
    foreign: list[ForeignAddresses]
    """In use here, and owned by other daemons."""
    lent: list[LentAddresses]
    """Owned by this daemon, and in use at others."""
    twice: list[AddressesUsedTwice]
    """In use by two keys."""


class Resolution(TypedDict):
    """The owner of a range."""

    detail: str
    """A sentence."""


class Event(TypedDict):
    """An event of this daemon."""

    id: int
    """It grows."""
    at: Time
    """By the clock of the host."""
    level: Annotated[str, OneOf(("info", "warning", "error"))]
    """Its importance."""
    event: str
    """Its name in the log."""
    text: str
    """A sentence."""


class Events(TypedDict):
    """The latest events."""

    events: list[Event]
    """Oldest first."""
    last: int
    """The position for your next request."""


class Health(TypedDict):
    """The daemon works."""

    status: str
    """`ok`."""


class Readiness(TypedDict):
    """The daemon can allocate."""

    ready: bool
    """True."""
    state: str
    """`forming`, `joining`, `syncing`, `ready`, `leaving` or `left`."""
