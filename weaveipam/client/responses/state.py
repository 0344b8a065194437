"""
The response types for the state of one daemon.

Each address is owned by one daemon, which is normally also the daemon that allocates it. An address that is
in use on another daemon is *foreign* there, and *lent* from its owner's point of view.
"""

from typing import Annotated, NotRequired, TypedDict

from weaveipam.client.responses.common import (
    DaemonState,
    Identity,
    OneOf,
    Place,
    Time,
)
from weaveipam.client.responses.pools import (
    Pool,
)


class Status(Identity, DaemonState):
    """The state of this daemon."""

    version: str
    """The daemon's weaveipam version."""
    ready: bool
    """Whether the daemon can allocate addresses."""
    pools: list[Pool]
    """All pools."""
    pending: int
    """The number of pending requests."""
    outgoing: int
    """The number of transfers that their receivers have not acknowledged yet."""
    conflicts: list[str]
    """Human-readable descriptions of up to 100 conflicts."""
    foreign: int
    """The number of addresses that are in use here, but are owned by other daemons."""
    unadopted: int
    """The number of `foreign` addresses whose owner has not yet recorded that they are in use here."""
    lent: int
    """The number of this daemon's addresses that are in use on other daemons."""
    twice: int
    """The number of duplicate IPs, which are allocated to two keys."""
    closed: list[Identity]
    """Identities whose removal is decided, and that still own addresses."""
    sealed: bool
    """Whether all packets are encrypted."""
    disk_confirmed: bool
    """False after a boot until the disk is confirmed. Meanwhile only containers get new addresses."""


class Run(Place):
    """A range of addresses with a single owner."""

    owner: str
    """The daemon that owns the range."""
    owner_incarnation: str
    """The daemon's incarnation number, as 16 hexadecimal digits."""
    generation: int
    """The first part of the ownership record's version."""
    epoch: int
    """The second part of the ownership record's version."""
    author: str
    """The daemon that wrote this ownership record."""
    author_incarnation: str
    """The daemon's incarnation number, as 16 hexadecimal digits."""


class FindingReference(TypedDict):
    """Refers to the findings of a kind."""

    kind: str
    """The kind of the findings."""
    subject: str
    """Their subject, or empty for any."""


class Problem(TypedDict):
    """A finding: a problem that needs the operator's attention."""

    kind: str
    """One of the kinds in the manual's reference of findings. Later releases may add kinds."""
    severity: Annotated[str, OneOf(("critical", "warning", "info"))]
    """`critical` if clients are not served, or if addresses may be duplicated or lost."""
    subject: str
    """The pool, address, setting or object that the problem is about. It may be empty."""
    summary: str
    """What is wrong. It can quote users' text."""
    steps: list[str]
    """Explanations, and the steps that fix the problem. Commands can be in backticks."""
    causes: list[FindingReference]
    """The findings that would explain this one. It is omitted while one of them is reported."""
    pools: list[str]
    """The pools that it concerns."""
    services: list[str]
    """The Services that it concerns, as `NAMESPACE/NAME`."""
    pods: list[str]
    """The pods that it concerns, as `NAMESPACE/NAME`."""
    addresses: list[str]
    """The addresses that it concerns."""
    detail: str
    """A human-readable description of the problem and its fix."""


class Holder(TypedDict):
    """A key and the daemon that holds it."""

    key: str
    """The key that uses the addresses."""
    holder: str
    """The daemon that holds the key."""
    holder_incarnation: str
    """The daemon's incarnation number, as 16 hexadecimal digits."""


class ForeignAddresses(Place):
    """Addresses that a key on this daemon uses, but that another daemon owns."""

    key: str
    """The key that uses the addresses."""
    owner: str
    """The daemon that owns the addresses."""
    owner_incarnation: str
    """The daemon's incarnation number, as 16 hexadecimal digits."""
    adopted: bool
    """Whether the owner has recorded that the key uses the addresses, and so will not allocate them."""


class LentAddresses(Place, Holder):
    """Addresses that this daemon owns, but that a key on another daemon uses."""


class AddressesUsedTwice(Place):
    """Duplicate IPs, which are allocated to two keys."""

    holders: list[Holder]
    """The two keys."""


class Conflicts(TypedDict):
    """Duplicate IPs, and addresses that are in use on a daemon other than their owner."""

    foreign: list[ForeignAddresses]
    """Addresses that are in use here, but are owned by other daemons."""
    lent: list[LentAddresses]
    """Addresses that this daemon owns, but that are in use on other daemons."""
    twice: list[AddressesUsedTwice]
    """Addresses that are allocated to two keys."""


class Event(TypedDict):
    """An event of this daemon."""

    id: int
    """The event's ID. Later events have higher IDs."""
    at: Time
    """When the event occurred, by the clock of the daemon's host."""
    level: Annotated[str, OneOf(("info", "warning", "error"))]
    """The severity."""
    event: str
    """The event's name in the log."""
    text: str
    """A human-readable description."""
    trace: NotRequired[str]
    """For `task-failed`, the traceback."""


class Events(TypedDict):
    """The latest events."""

    events: list[Event]
    """The events, oldest first."""
    last: int
    """The position to pass as `after` in the next request."""


class Health(TypedDict):
    """The response of a healthy daemon."""

    status: str
    """Always `ok`."""


class Readiness(TypedDict):
    """The response of a daemon that can allocate addresses."""

    ready: bool
    """Always true."""
    state: str
    """`forming`, `joining`, `syncing`, `ready`, `leaving` or `left`."""
