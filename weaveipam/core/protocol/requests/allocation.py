"""
Requests to allocate, release and look up addresses.

A client identifies each allocation by a *key* of its choice. The key is local to one daemon, unless the
request makes it *cluster-wide*. A request can also give a *sticky name*, for which the addresses stay
reserved after the key is released. A *durable* allocation survives a power failure, and is replicated to
other daemons.
"""

from __future__ import annotations

from dataclasses import dataclass
from operator import attrgetter
from typing import NamedTuple

from ring.address import Family, Range
from ring.limits import Address
from ring.ring import Peer
from weaveipam.core.protocol.values import DEFAULT_NETWORK, Allocation, Assigned, RingId

_HOST_BITS_MIN = 2
"""The fewest host bits that leave room for a gateway between a subnet's first and last address."""


@dataclass(frozen=True, slots=True)
class Gateways:
    """
    The gateways of a client's network that the pools do not know, and that must not be allocated.

    A CNI network configuration can specify a gateway, and a plugin such as `bridge` uses the first address of
    the subnet. Pools know about neither, so each request states which gateways its network uses.
    """

    network: str = ""
    """The name of the client's network, which is part of the keys that reserve its gateways."""
    named: tuple[tuple[Family, int], ...] = ()
    """The gateway addresses that the network configuration specifies."""
    first: bool = False
    """Whether the first address of a subnet is a gateway, unless the pool specifies another."""


NO_GATEWAYS = Gateways()
"""The value for clients that have no gateways, or whose pools specify them."""


def first_host_address(family: Family, address: int, prefix_length: int) -> int | None:
    """Returns the first host address in the subnet of `address`, or None if a gateway would not fit."""
    host_bits = family.bits - prefix_length
    if host_bits < _HOST_BITS_MIN:
        return None
    return (address >> host_bits << host_bits) + 1


@dataclass(frozen=True, slots=True)
class Want:
    """One item of an `Allocate` request: a single address or an aligned block."""

    family: Family | None = None
    """The address family. None means IPv4 if the pools have it, and otherwise IPv6."""
    pools: tuple[str, ...] = ()
    """The pools to try in order, even if they do not select the client. By default, the pools that do."""
    within: tuple[Range, ...] = ()
    """The ranges to allocate from, which requires `family`. By default, any address in the pools."""
    prefix_length: int | None = None
    """The size of the block, or None for a single address."""
    selector: str = ""
    """A label selector for the pools, if `pools` is empty. Matching pools are tried in order of name."""
    index: int | None = None
    """
    The position of the wanted address in the first pool.

    It is counted from 0 across all ranges of the pool, including excluded addresses.
    """
    fallback: bool = False
    """Whether to fall back to the pools that select the client when the specified pools are full."""
    kind: str = ""
    """
    The purpose (a `protocol.nesting.PrefixKind`), which determines the kinds of pools that are eligible.

    If it is empty, an address can come from any pool but an aggregate, and a block from any pool but a
    network or loopback pool.
    """
    ranged: bool = False
    """
    Whether `within` is a range to choose from, even if it contains only one address.

    Otherwise a single address is a request for exactly that address, and a refusal names the key that uses
    it.
    """
    shared: bool = False
    """Whether all nodes allocate from `within`. Otherwise this node takes the whole range for itself."""
    local_first: bool = False
    """Whether to try those `pools` first that select this node. It suits a list that all nodes share."""


@dataclass(frozen=True, slots=True)
class Subject:
    """The pod that requests an address. The selectors of pools are matched against these values."""

    namespace: str = ""
    name: str = ""
    """The name of the pod."""
    labels: tuple[tuple[str, str], ...] | None = None
    """All labels of the pod, sorted by name, or None if they are unknown."""
    namespace_labels: tuple[tuple[str, str], ...] | None = None
    """All labels of the namespace, sorted by name, or None if they are unknown."""
    is_container: bool = False
    """Whether a container runtime asks through CNI. Outside Kubernetes, it may send no name."""


NOBODY = Subject()
"""The subject for an unknown client. Pools with a namespace or pod selector do not serve it."""


class Routable(NamedTuple):
    """The pools that `weaveipam routes` will route as soon as it has seen them."""

    names: tuple[str, ...] = ()
    """The `pools` setting of `weaveipam routes`, in which `*` stands for all pools with a gateway."""
    rejected: tuple[str, ...] = ()
    """The pools that `weaveipam routes` has seen, but cannot route."""

    def includes(self, pool: str, *, has_gateway: bool) -> bool:
        """Returns whether a pool in the default network is routed, or will be soon."""
        return pool not in self.rejected and (pool in self.names or (has_gateway and "*" in self.names))


NOTHING_ROUTABLE = Routable()


class PoolChoice(NamedTuple):
    """The fields of `Allocate` that select pools and addresses. Equal choices have the same candidates."""

    network: str
    wants: tuple[Want, ...]
    name: str
    subject: Subject
    other_families: bool
    other_pools: tuple[str, ...] | None
    routed: tuple[tuple[Family, Range], ...]
    routable: Routable


_choice_of = attrgetter(*PoolChoice._fields)


@dataclass(frozen=True, slots=True)
class Allocate:
    """
    Allocates all `wants` to a key, atomically.

    The request is idempotent: a key that already has an allocation gets the same response again.
    """

    key: str
    """The ID of the allocation, which has 1 to 512 bytes in UTF-8."""
    network: str = DEFAULT_NETWORK
    wants: tuple[Want, ...] = ()
    """Up to 16 addresses or blocks. By default, one address of each of the network's default families."""
    durable: bool = False
    labels: tuple[tuple[str, str], ...] = ()
    wait_s: float = 8.0
    """How many seconds the request may wait for addresses from other members, or for the cluster to form."""
    name: str = ""
    """The name under which pools may have pre-allocated addresses, or empty. It need not be unique."""
    sticky: bool = False
    """
    Whether the addresses stay reserved after a release, for the name or, without a name, for the key.

    The next request with that name gets the same addresses, at any daemon.
    """
    subject: Subject = NOBODY
    ttl_s: int | None = None
    """
    The seconds (1 to `values.TTL_MAX_S`) after which the allocation expires unless it is requested again.

    Each request restarts the timer. None keeps the TTL of an existing allocation, and means that a new
    allocation never expires.

    The daemon measures the time on its monotonic clock while it is serving. The timer also restarts when the
    daemon restarts, and when a leaving daemon transfers the allocation. An allocation can therefore expire
    late, but never early.
    """
    sticky_name: str = ""
    """The name for which sticky addresses stay reserved, if it differs from `name`. Keys can share a name."""
    exchange: bool = False
    """
    Whether to replace the addresses that are reserved for the name if the request wants different ones.

    Otherwise such a request is rejected as a conflict.
    """
    gateways: Gateways = NO_GATEWAYS
    """The gateways of the client's network. They are no longer allocated, but existing allocations remain."""
    other_families: bool = False
    """Whether to also allocate an address of each remaining family, from `other_pools`."""
    other_pools: tuple[str, ...] | None = None
    """The pools for `other_families`. None means the pools in `wants`, and empty means the default pools."""
    dry_run: bool = False
    """Whether to only report what a new key would get now, without reserving anything."""
    boot: str = ""
    """For a pod, the ID of the host's current boot, which the pod cannot outlive. Empty for other clients."""
    shared: bool = False
    """Whether all containers with this sticky name use its addresses at the same time."""
    cluster_wide: bool = False
    """
    Whether the key refers to the same allocation at every daemon in the cluster.

    If another daemon already has an allocation for the key, the response contains that allocation.
    """
    at: int = 0
    """The Unix time of the request, for `Allocation.since`. It is only stored and displayed."""
    routed: tuple[tuple[Family, Range], ...] = ()
    """
    The ranges that have routes. If it is empty, all addresses count as routed.

    A pool that selects the client is skipped if it has no routed addresses, unless that would skip all pools.
    """
    routable: Routable = NOTHING_ROUTABLE
    """
    The pools that count as routed if they have selectors, even though `routed` does not cover them yet.

    The caller then waits until their routes exist.
    """
    packed: bool = True
    """
    Whether a pod pool keeps this address close to the node's others, so that the node needs few routes.

    Packing reuses released addresses sooner. Clients that need no routes between nodes therefore disable it,
    and get the address that has been idle longest, because their neighbours may remember its MAC address.
    """
    restoring: bool = False
    """Whether this restores a backup. If so, holds (see `holds`), `disabled` and `node_limit` are ignored."""

    @property
    def choice(self) -> PoolChoice:
        """The fields of this request that select pools and addresses."""
        return PoolChoice._make(_choice_of(self))


@dataclass(frozen=True, slots=True)
class Release:
    """
    Releases the allocation of a key or an address. Releasing it twice is not an error.

    If both are given, the request is rejected as not found unless the key has that address at this daemon.
    """

    key: str | None = None
    address: tuple[Family, Address] | None = None
    network: str = DEFAULT_NETWORK


@dataclass(frozen=True, slots=True)
class Collect:
    """Collects garbage by releasing all keys that start with `prefix` and are not in `keep`."""

    prefix: str
    keep: tuple[str, ...]
    network: str | None = DEFAULT_NETWORK
    """The network to clean up, or None for all networks."""
    boot: str = ""
    """The ID of the host's current boot. If set, only pod allocations from earlier boots are released."""


@dataclass(frozen=True, slots=True)
class Lookup:
    """Looks up the allocation of a key or an address. Exactly one of the two must be given."""

    key: str | None = None
    address: tuple[Family, int] | None = None
    network: str = DEFAULT_NETWORK


@dataclass(frozen=True, slots=True)
class GetAllocations:
    """
    Lists this daemon's allocations, sorted by network and key. Each field that is set is a filter.

    Long lists are paginated. While `Allocations.more` is set, repeat the request with `after`.
    """

    pool: str | None = None
    network: str | None = None
    key: str | None = None
    """
    Selects the allocation of this key, or the allocation that the container with this key shares.

    If there is none and the key has the form `NAMESPACE/POD`, it selects that pod's allocations.
    """
    address: tuple[Family, Address] | None = None
    """Selects the allocation that contains this address. `network` then defaults to `default`."""
    labels: tuple[tuple[str, str], ...] = ()
    """Selects the allocations that have all of these labels, such as `namespace` and `pod`."""
    after: tuple[str, str] | None = None
    """The `Allocations.cursor` of the previous page."""
    limit: int | None = None
    """The most allocations per page, or None for no limit."""
    within: tuple[Family, Range] | None = None
    """Selects the allocations with an address in this range. `network` then defaults to `default`."""
    text: str = ""
    """
    Selects the allocations that `search.text_filter` accepts. Even an empty page can then have `more` set.

    COMPAT(0.13.0, running): that release ignores the field, so the asker filters the response too.
    """
    prefix: str = ""
    """Selects the keys that start with this text. Only local clients set it."""

    @property
    def place(self) -> tuple[RingId, Range] | None:
        """The ring and range that `address` or `within` specifies, or None if neither is set."""
        if self.address is not None:
            family, address = self.address
            addresses = Range(address, address + 1)
        elif self.within is not None:
            family, addresses = self.within
        else:
            return None
        return RingId(self.network or DEFAULT_NETWORK, family), addresses


@dataclass(frozen=True, slots=True)
class Allocated:
    """The response to `Allocate`."""

    allocation: Allocation
    expires_in_s: float | None = None
    """The seconds until the allocation expires unless it is requested again, or None if it has no TTL."""
    node: Peer | None = None
    """The daemon that has the allocation of a cluster-wide key, or None for this daemon."""
    lost: tuple[Assigned, ...] = ()
    """The addresses that the sticky name used to have, and has lost."""


@dataclass(frozen=True, slots=True)
class Released:
    """The response to `Release` and `Collect`."""

    allocations: tuple[Allocation, ...]
    """The allocations that were released, if any."""


@dataclass(frozen=True, slots=True)
class LookupResult:
    """
    The response to `Lookup`.

    The request is rejected instead if the key has no allocation at this daemon, or the address is in no pool.
    """

    allocation: Allocation | None
    """The allocation, or None if the address is not allocated at this daemon."""
    owner: Peer | None
    """The owner of the address, or None if it has no owner yet. For a key, the owner is this daemon."""
    pool: str | None
    expires_in_s: float | None = None
    """The seconds until the allocation expires, or None if it has no TTL."""


@dataclass(frozen=True, slots=True)
class Allocations:
    """The response to `GetAllocations`, sorted by network and key."""

    allocations: tuple[Allocation, ...]
    expires_in_s: tuple[float | None, ...] = ()
    """For each allocation, the seconds until it expires, or None. Empty if no allocation has a TTL."""
    more: bool = False
    """Whether there is another page."""
    elsewhere: tuple[Peer, ...] = ()
    """In a search by address, the other members that may know more, because they own or use the address."""
    searched_to: tuple[str, str] | None = None
    """The network and key at which a search for text has paused, so that it does not delay other clients."""

    @property
    def cursor(self) -> tuple[str, str]:
        """The value of `GetAllocations.after` for the next page. Valid only if `more` is set."""
        return self.searched_to or (self.allocations[-1].network, self.allocations[-1].key)
