"""The answers about the allocations of one daemon."""

from typing import NotRequired, TypedDict

from weaveipam.client.answers.common import (
    Dns,
    Family,
    Route,
    Time,
)


class Address(TypedDict):
    """An address or a block of an allocation."""

    address: str
    """The address, or the first one of the block."""
    range: str
    """The address or block."""
    family: Family
    """The address family."""
    prefix_length: int
    """Of the subnet."""
    gateway: str | None
    """The gateway of the subnet."""
    pool: str
    """The name of the pool."""
    dns: NotRequired[Dns]
    """If the pool has name servers."""
    routes: NotRequired[list[Route]]
    """If the pool has routes."""
    vlan: NotRequired[int]
    """If the pool has a VLAN."""


class Allocation(TypedDict):
    """The addresses of a key."""

    key: str
    """The name of the allocation."""
    network: str
    """The network."""
    addresses: list[Address]
    """Its addresses or blocks."""
    name: str | None
    """The name that the addresses stay with."""
    cluster_key: bool
    """Whether the key is the same one at every daemon."""
    durable: bool
    """Whether it survives a power cut."""
    labels: dict[str, str]
    """As in the request."""
    ttl: int | None
    """Seconds. Null: for ever."""
    since: Time | None
    """When the key got the addresses, by the clock of its host. Null: not known."""
    expires_in: float | None
    """Seconds until it ends unless it is renewed. Null: never."""
    expires_at: Time | None
    """The same by the clock of the daemon's host."""
    node: NotRequired[str]
    """The daemon that has it. A daemon leaves it out for its own, except in `/v1/cluster`."""
    node_incarnation: NotRequired[str]
    """The number of its identity: 16 hexadecimal digits."""


class Released(TypedDict):
    """The allocations that were released."""

    released: list[Allocation]
    """Empty if the key had nothing."""


class Finding(TypedDict):
    """A key or an address, as this daemon knows it."""

    allocation: Allocation | None
    """Null if this daemon has none."""
    owner: str | None
    """The daemon that owns the address, or this daemon for a key. Null: none yet."""
    owner_incarnation: str | None
    """The number of its identity: 16 hexadecimal digits."""
    pool: str | None
    """The pool of the address."""


class AllocationChange(TypedDict):
    """A change. Renewals are no changes, so `expires_in` and `expires_at` are null."""

    network: str
    """The network."""
    key: str
    """The key."""
    allocation: Allocation | None
    """Null after a release."""


class AllocationChanges(TypedDict):
    """Changes of this daemon's allocations."""

    changes: list[AllocationChange]
    """Oldest first."""
    last: str
    """The position for your next request."""
    more: bool
    """Whether further changes are ready."""
