"""The response types for one daemon's allocations."""

from typing import NotRequired, TypedDict

from weaveipam.client.responses.common import (
    Dns,
    Family,
    Route,
    Time,
)


class Address(TypedDict):
    """An address or a block in an allocation."""

    address: str
    """The address, or the first address of the block."""
    range: str
    """The address or block."""
    family: Family
    """The address family."""
    prefix_length: int
    """The prefix length of the subnet."""
    gateway: str | None
    """The gateway of the subnet."""
    pool: str
    """The name of the pool."""
    dns: NotRequired[Dns]
    """The pool's DNS settings, if it has any."""
    routes: NotRequired[list[Route]]
    """The pool's routes, if it has any."""
    vlan: NotRequired[int]
    """The pool's VLAN ID, if it has one."""


class Allocation(TypedDict):
    """The addresses that are allocated to a key."""

    key: str
    """The ID of the allocation, chosen by the client."""
    network: str
    """The name of the network."""
    addresses: list[Address]
    """The allocated addresses or blocks."""
    name: str | None
    """The name for which the addresses are preallocated or kept (sticky), if any."""
    cluster_key: bool
    """Whether the key is cluster-wide, and so refers to the same allocation on every daemon."""
    durable: bool
    """Whether the allocation survives a power failure."""
    labels: dict[str, str]
    """The labels from the request."""
    ttl: int | None
    """The time to live in seconds, or null if the allocation never expires."""
    since: Time | None
    """When the addresses were allocated, by the clock of the daemon's host. Null if unknown."""
    expires_in: float | None
    """The seconds until the allocation expires unless it is renewed. Null if it never expires."""
    expires_at: Time | None
    """When the allocation expires, by the clock of the daemon's host. Null if it never expires."""
    node: NotRequired[str]
    """The daemon that holds the allocation. Omitted for local allocations, except under `/v1/cluster`."""
    node_incarnation: NotRequired[str]
    """The daemon's incarnation number, as 16 hexadecimal digits."""
    services: NotRequired[list[str]]
    """In a lookup or a history, the Services that use the addresses now, as `NAMESPACE/NAME`."""
    announced_by: NotRequired[list[str]]
    """With `services`, the nodes that announce the address. Omitted if this daemon does not know them."""


class Released(TypedDict):
    """The result of a release."""

    released: list[Allocation]
    """The released allocations. Empty if the key had none."""
    warnings: NotRequired[list[str]]
    """Warnings about containers that may still be using the released addresses. Omitted if there are none."""


class Finding(TypedDict):
    """The result of looking up a key or an address on this daemon."""

    allocation: Allocation | None
    """The matching allocation, or null if this daemon has none."""
    owner: str | None
    """The daemon that owns the address, or this daemon for a key. Null if there is no owner yet."""
    owner_incarnation: str | None
    """The daemon's incarnation number, as 16 hexadecimal digits."""
    pool: str | None
    """The pool that contains the address."""


class AllocationChange(TypedDict):
    """A change to an allocation. Renewals are not reported, so `expires_in` and `expires_at` are null."""

    network: str
    """The name of the network."""
    key: str
    """The key of the allocation."""
    allocation: Allocation | None
    """The allocation after the change, or null if it was released."""


class AllocationChanges(TypedDict):
    """Changes to this daemon's allocations."""

    changes: list[AllocationChange]
    """The changes, oldest first."""
    last: str
    """The position to pass as `after` in the next request."""
    more: bool
    """Whether more changes are available immediately."""
