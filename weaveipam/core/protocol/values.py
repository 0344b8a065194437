"""
The value types that messages, requests and records share, such as pools and allocations.

These classes are encoded by reflection for the wire and the disk, so the order of their fields matters. Read
the rules in `codec` before you change them.

This module uses the following terms:

- A *ring* maps the addresses of one network and family to their owners, in ranges called *runs*.
- A *key* is the ID of an allocation.
- A *sticky name* reserves an allocation's addresses after their release, for the next request with that name.
  The name is *idle* while no container uses the addresses.
- A *name address* is a hidden address that represents a name in the ring. See `name_pools`.
- A *hold* reserves addresses while a backup is being restored. See `holds`.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from enum import IntEnum
from functools import lru_cache
from operator import attrgetter
from typing import Annotated, NamedTuple, TypeVar

from ring.address import Family, Range, meeting
from ring.limits import NAME_BYTES_MAX, Address, Between, PrefixLength, Size
from ring.ring import Peer, Run
from weaveipam.core.protocol.durable_default import is_durable_by_default
from weaveipam.core.protocol.field_flags import Flag
from weaveipam.core.protocol.keys import CLUSTER, idle_name_key, interface_of, shared_key

DEFAULT_NETWORK = "default"
"""The network that always exists."""

NAMES = Range(0x100 << 112, (0x100 << 112) + (1 << 64))
"""
The range of name addresses, which represent sticky names and cluster-wide keys in the ring.

It is 100::/64, the IPv6 discard prefix (RFC 6666), so no interface ever has such an address. As integers,
these addresses are also higher than any IPv4 address.
"""


class Endpoint(NamedTuple):
    """The host and port on which a peer listens, for both UDP and TCP."""

    host: Annotated[str, Between(1, NAME_BYTES_MAX)]
    """An IPv4 or IPv6 address, or a host name that the daemon resolves. At most 253 characters."""
    port: Annotated[int, Between(1, 65535)]

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


class RingId(NamedTuple):
    """The ID of a ring. Each network has one ring per address family."""

    network: str
    family: Family

    def __str__(self) -> str:
        return f"{self.network}/v{int(self.family)}"


shared_ring_id = lru_cache(1 << 12)(RingId)
"""Returns a `RingId` that is shared with earlier callers, for values that are kept for each allocation."""


def inside(family: Family, ranges: Iterable[Range | Run]) -> bool:
    """Returns whether all ranges lie within the address space of `family`."""
    return max(map(_STOP, ranges), default=0) <= family.size


_T = TypeVar("_T")
_STOP = attrgetter("stop")


def by_ring(pairs: Iterable[tuple[RingId, _T]]) -> dict[RingId, list[_T]]:
    """Groups values by their ring, preserving the order of both rings and values."""
    groups: dict[RingId, list[_T]] = {}
    for ring, value in pairs:
        groups.setdefault(ring, []).append(value)
    return groups


@dataclass(frozen=True, slots=True)
class Route:
    """A route that a client receives with its address."""

    destination: str
    """A CIDR."""
    gateway: str = ""
    """The next hop. If it is empty, the route uses the gateway of the allocated address."""


@dataclass(frozen=True, slots=True)
class Attributes:
    """The network settings that a client receives with its address. The daemon only passes them through."""

    nameservers: tuple[str, ...] = ()
    """The IP addresses of the DNS servers, in the order in which a resolver tries them."""
    domain: str = ""
    search: tuple[str, ...] = ()
    resolver_options: tuple[str, ...] = ()
    """The `options` of resolv.conf(5)."""
    routes: tuple[Route, ...] = ()
    vlan: Annotated[int, Between(1, 4094)] | None = None
    """The IEEE 802.1Q VLAN ID."""


NO_ATTRIBUTES = Attributes()


class RangeSettings(NamedTuple):
    """
    The settings that keep addresses of a range from being allocated, as the operator wrote them.

    Unlike the fields of `PoolRange` that are derived from them, these settings may overlap.
    """

    set_aside: bool | None
    """
    Whether the special addresses at the ends of the subnet are excluded.

    None stands for the default, in a range that contains neither the first nor the last address of its
    subnet.
    """
    exclude: tuple[Range, ...]
    """The `exclude` setting: sorted, disjoint, and within the range."""
    reserve: tuple[Range, ...]
    """The `reserve` setting: sorted, disjoint, and within the range."""
    default_gateway: bool
    """
    Whether the gateway was chosen by default, and not specified.

    If several ranges share a subnet, the flag is set on the range that contains the gateway.
    """


@dataclass(frozen=True, slots=True)
class PoolRange:
    """One address range of a pool, with the network settings for its addresses."""

    family: Family
    range: Range
    prefix_length: PrefixLength
    """The length of the on-link prefix. If it is unknown, this is 32 for IPv4 or 128 for IPv6."""
    gateway: Address | None = None
    """The gateway that clients receive with each address. It is never allocated."""
    excluded: tuple[Range, ...] = ()
    """The addresses that are never allocated, such as network, broadcast, anycast and gateway addresses."""
    reserved: tuple[Range, ...] = ()
    """
    The addresses that are allocated only to clients that request them specifically.

    They are sorted and disjoint, and do not overlap `excluded`.
    """
    attributes: Attributes = NO_ATTRIBUTES
    beyond_limit: tuple[Range, ...] = ()
    """The addresses in `excluded` that are there only because of the pool's `limit`."""
    written: Annotated[RangeSettings | None, Flag.UNHASHED] = field(default=None, compare=False)
    """
    The settings from which `excluded` and `reserved` were derived, or None if those fields imply them.

    This field never affects an allocation. COMPAT(0.1.0, stored): some stored copies of a pool lack it, so
    `==` ignores it. `is_identical` does compare it.
    """

    def is_consistent(self) -> bool:
        """Returns whether all addresses and the prefix length fit the address family."""
        written = () if self.written is None else (*self.written.exclude, *self.written.reserve)
        return (
            inside(self.family, (self.range, *self.excluded, *self.reserved, *self.beyond_limit, *written))
            and self.prefix_length <= self.family.bits
            and (self.gateway or 0) < self.family.size
        )


def is_default(part: PoolRange) -> bool:
    """
    Returns whether a range's gateway was chosen by default, and not specified by the operator.

    A default gateway is reserved, whereas a specified gateway is excluded.
    """
    if part.gateway is None:
        return False
    if part.written is not None:
        return part.written.default_gateway
    return bool(meeting(part.reserved, Range(part.gateway, part.gateway + 1)))


class Order(IntEnum):
    """The order in which the free addresses of a pool are allocated."""

    SPREAD = 0
    """Allocate the next free address that this daemon owns, without asking other members."""
    SEQUENTIAL = 1
    """Allocate the lowest free address in the whole pool, which requires asking the owners of lower ones."""


class Preallocation(NamedTuple):
    """An address of a pool that is reserved for a name."""

    name: str
    family: Family
    address: Address

    def is_consistent(self) -> bool:
        """Returns whether the address fits the address family."""
        return self.address < self.family.size


class NodeBlock(NamedTuple):
    """The size of each node's block in a pool, for one address family."""

    family: Family
    prefix_length: int
    gateway: bool = True
    """Whether the first usable address of each block is its node's gateway, and is never allocated."""

    def is_consistent(self) -> bool:
        """Returns whether the prefix length is valid for the address family."""
        return self.prefix_length <= self.family.bits


class BlockSize(NamedTuple):
    """The size of the blocks in which members transfer a pool's addresses, for one address family."""

    family: Family
    prefix_length: int


class MemberBlock(NamedTuple):
    """A member's block in a pool with `per_node`."""

    peer: Peer
    family: Family
    range: Range


class HeldBlock(NamedTuple):
    """The block that contained a node's allocations, according to a backup that is being restored."""

    node: str
    family: Family
    range: Range


NAME_CHARACTERS_MAX = 63
"""The maximum length of a pool or network name, which is that of a DNS label."""


@dataclass(frozen=True, slots=True)
class Pool:
    """
    A named set of address ranges in one network.

    A pool's name is unique in the cluster. Pools in the same network do not overlap, except that pools with a
    `kind` may be nested. The addresses of the inner pool then do not belong to the outer one.
    """

    name: str
    network: str
    ranges: tuple[PoolRange, ...]
    """At least one range. They are disjoint, and sorted by family and first address."""
    disabled: bool = False
    """Whether new allocations are rejected. Existing allocations remain."""
    labels: tuple[tuple[str, str], ...] = ()
    """The labels by which requests select pools, sorted by name."""
    order: Order = Order.SPREAD
    manual: bool = False
    """Whether the pool serves only the clients that specify it, or one of its addresses."""
    node_selector: str = ""
    """
    A label selector for the nodes that the pool serves, unless a request specifies the pool.

    Selectors are stored in the canonical form of `protocol.selectors`. An empty selector matches everything.
    """
    namespace_selector: str = ""
    """Like `node_selector`, but for the namespace of the requesting pod."""
    pod_selector: str = ""
    """Like `node_selector`, but for the requesting pod."""
    cooldown_s: int | None = None
    """The cooldown after a release in seconds, or None to use the daemon's setting."""
    limit: Size | None = None
    """The most addresses of each family that can be allocated. The remaining ones are in `excluded`."""
    node_limit: Size | None = None
    """The most addresses that a single daemon may allocate."""
    preallocations: tuple[Preallocation, ...] = ()
    """Sorted. There is at most one for each address, and one for each name and family."""
    kind: str = ""
    """
    The pool's purpose (a `protocol.nesting.PrefixKind`), which allows it to be nested with other pools.

    A pool with a kind consists of a single CIDR. If the kind is empty, the pool overlaps no other pool.
    """
    per_node: Annotated[tuple[NodeBlock, ...], Flag.UNHASHED] = ()
    """
    The size of each node's block, sorted, with at most one entry per family.

    A node allocates only from its own blocks. If this is empty, a node allocates any address that it owns.
    """
    block_size: Annotated[tuple[BlockSize, ...], Flag.UNHASHED] = ()
    """
    The size of the blocks that members transfer while free blocks remain, in the form of `per_node`.

    A member can own several such blocks. If this is empty, members transfer arbitrary ranges.
    """
    pod_cidr: Annotated[bool, Flag.UNHASHED] = False
    """Whether each node's block is its Kubernetes `podCIDR`. If so, `per_node` is not empty."""
    keeps_families: Annotated[bool, Flag.UNHASHED] = field(default=False, compare=False)
    """
    Whether this IPv6 pool must not turn the clients of existing IPv4 pools into dual-stack clients.

    COMPAT(0.1.0, stored): some stored copies of a pool lack this field, so `==` ignores it. See
    `state.families`.
    """
    held_blocks: Annotated[tuple[HeldBlock, ...], Flag.UNHASHED] = field(default=(), compare=False)
    """
    With `per_node`, the blocks that contain held addresses during a restore, sorted.

    A node prefers its own earlier block, and avoids those of other nodes, but this field never determines an
    owner. COMPAT(0.4.0, stored): that release has stored pools without the field, so `==` ignores it.
    """
    # The codec stores the remaining fields in labels. See `pool_labels`.
    services: str = ""
    """
    How nodes announce the addresses of a Service pool, or empty if this is not a Service pool.

    It is one of the choices of the setting `services`, or a mode of a later release.
    """
    service_selector: str = ""
    """In a Service pool, which has no `pod_selector`, the selector for the Services that it serves."""
    restricted: bool = False
    """Whether the selectors also apply to pods and Services that request the pool or its addresses."""
    masquerade: bool | None = None
    """Whether traffic from the pool's pods to other networks is masqueraded. If None, each node decides."""
    fast_failover: bool = False
    """Whether the addresses of Services fail over when their node has not responded for half a second."""
    announcer_selector: str = ""
    """The selector for the nodes that announce the addresses. If it is empty, `node_selector` applies."""
    announcer_interfaces: tuple[str, ...] = ()
    """Regular expressions for the whole names of the announcing interfaces. By default, all interfaces."""
    pods: bool = True
    """If False, pods get its addresses only on request, and the wildcard of `routes.pools` skips it."""
    preferred_announcers: str = ""
    """The selector for the nodes that announce the layer 2 addresses whenever one of them can."""
    rebalance: bool = True
    """Whether layer 2 addresses return to their home nodes."""

    @property
    def is_opt_in_for_pods(self) -> bool:
        """Whether pods never get an address from the pool unless they specify it."""
        return self.is_opt_in or not self.pods

    @property
    def is_opt_in(self) -> bool:
        """Whether pods and API clients never get an address from the pool unless they specify it."""
        return self.manual or bool(self.services)

    @property
    def holds_services(self) -> bool:
        """Whether the pool is for Services: it has `services`, or contains the ranges of ServiceGroups."""
        return bool(self.services) or MANAGED_BY_SERVICES in self.labels

    @property
    def holds_machines(self) -> bool:
        """Whether the controller has created this pool for the claims of Cluster API and Metal3."""
        return self.label(MANAGED_BY_LABEL) == "claims"

    @property
    def is_derived(self) -> bool:
        """Whether the controller derives the pool's ranges from NADs. See `NAD_NAMESPACE_LABEL`."""
        return self.manual and not self.services and bool(self.label(NAD_NAMESPACE_LABEL))

    def range_with(self, family: Family, address: int) -> PoolRange | None:
        """Returns the range that contains an address, even if it excludes the address, or None."""
        return next((part for part in self.ranges if part.family is family and address in part.range), None)

    def label(self, key: str) -> str:
        """Returns the value of a label, or an empty string if the pool does not have it."""
        return next((text for name, text in self.labels if name == key), "")


def is_identical(pools: Sequence[Pool | None], others: Sequence[Pool | None]) -> bool:
    """
    Returns whether two lists of pools are equal, even in the `written` settings that `==` ignores.

    Those settings can differ without any current effect, for example if `exclude` lists the gateway.
    """
    return len(pools) == len(others) and all(
        pool is other or (pool == other and _written(pool) == _written(other))
        for pool, other in zip(pools, others, strict=True)
    )


def _written(pool: Pool | None) -> list[RangeSettings | None]:
    return [] if pool is None else [part.written for part in pool.ranges]


@dataclass(frozen=True, slots=True)
class ClusterGenesis:
    """The initial state of a cluster. All members store it, and its hash is the cluster ID."""

    nonce: Annotated[bytes, Between(16, 16)]
    """16 random bytes, which make each cluster unique."""
    seeds: tuple[Peer, ...]
    """The daemons among which the addresses are initially divided, in this order. Sorted and not empty."""
    pools: tuple[Pool, ...]
    """The initial pools, if any, sorted by name."""
    by_majority: Annotated[bool, Flag.UNHASHED] = field(default=False, compare=False)
    """
    Whether the cluster starts with decision 1 already made, so that no decision must be unanimous.

    COMPAT(0.2.0, stored): it is False if one of the seeds ran that release or an earlier one.
    """


class GenesisBallot(NamedTuple):
    """COMPAT(0.1.0, stored): a ballot for choosing a `ClusterGenesis`. See `records.BirthVote`."""

    round: Annotated[int, Between(1, ROUND_MAX)]
    proposer: Peer


ROUND_MAX = 1 << 48
"""
A round number that is higher than that of any real ballot.

COMPAT(0.1.0, stored): it distinguishes a vote for a founder from the ballots that early builds stored.
"""


@dataclass(frozen=True, slots=True)
class Loan:
    """Addresses that a key uses at one daemon, although another daemon owns them."""

    ring: RingId
    range: Range
    key: str

    def is_consistent(self) -> bool:
        """Returns whether the range fits the ring's address family."""
        return inside(self.ring.family, (self.range,))


@dataclass(frozen=True, slots=True)
class RingRuns:
    """Runs together with the ID of their ring."""

    ring: RingId
    runs: tuple[Run, ...]

    def is_consistent(self) -> bool:
        """Returns whether the runs fit the ring's address family."""
        return inside(self.ring.family, self.runs)


@dataclass(frozen=True, slots=True)
class CoolingRange:
    """Addresses that were released recently, and are still in their cooldown."""

    ring: RingId
    range: Range

    def is_consistent(self) -> bool:
        """Returns whether the range fits the ring's address family."""
        return inside(self.ring.family, (self.range,))


class MemberState(IntEnum):
    """The state of a member. If two rumours are equally recent, the one with the higher state wins."""

    ALIVE = 0
    SUSPECT = 1
    DEAD = 2
    LEFT = 3


class Assigned(NamedTuple):
    """An address, or an aligned block, that is allocated to a key."""

    pool: str
    family: Family
    range: Range
    prefix_length: PrefixLength
    """The length of the on-link prefix."""
    gateway: Address | None
    attributes: Attributes = NO_ATTRIBUTES
    """The attributes that the pool range had at the time of the allocation."""

    def is_consistent(self) -> bool:
        """Returns whether the addresses and the prefix length fit the address family."""
        return (
            self.range.stop <= self.family.size
            and self.prefix_length <= self.family.bits
            and (self.gateway or 0) < self.family.size
        )


KEY_BYTES_MAX = 512
"""The maximum length of a key or name, in UTF-8 bytes."""
ADDRESSES_MAX = 16
"""The most addresses per key. A request for more is probably a mistake, and each address costs a search."""
LABELS_MAX = 64
"""The most labels per key."""
LABEL_BYTES_MAX = 512
"""The maximum length of a label's name or value, in bytes. Kubernetes allows 317 and 63 respectively."""
TTL_MAX_S = 10 * 366 * 24 * 3600
"""The longest time to live for an allocation, which is ten years. Anything longer is probably a mistake."""
STATEFUL_POD_LABEL = "weaveipam.io/stateful-pod"
"""
The only allocation label that survives a release.

Its value is `NAMESPACE/POD`. It marks a sticky name whose lifetime is tied to that pod's StatefulSet, or to
its virtual machine, if POD is a pattern for `keys.machine_in`.
"""
GUEST_LABEL = "weaveipam.io/held-for-vm"
"""
The label of a deleted pod's allocation that the guest of a migrated virtual machine may still use.

A repeated request can add it. Its value identifies the VM's instance, and when the pod was created.
"""
INTERFACE_LABEL = "weaveipam.io/interface"
"""The label in which an idle sticky name keeps `Allocation.interface`. The electors' replicas omit it."""
KEPT_FROM_LABEL = "weaveipam.io/kept-from"
"""The label that names the removed member that had a durable allocation. A repeated request deletes it."""
UNCONFIRMED = ("weaveipam.io/unconfirmed", "true")
"""The label and value of a durable allocation that may have been released. A repeated request deletes it."""
MANAGED_BY_LABEL = "weaveipam.io/managed-by"
"""The label by which a controller recognizes its own pool and allocations."""
MANAGED_BY_SERVICES = (MANAGED_BY_LABEL, "services")
"""The label and value that mark Service allocations, and the pool for the ranges of ServiceGroups."""
IDLE_LABEL = "weaveipam.io/idle"
"""
The label that confirms that an idle sticky name's `since` can be used to compute its idle time.

Without the label, `since` may be the start of the name's last use instead of its end, because 0.2.0 stored
that time and 0.3.0 preserved it. Every release drops this label when the name is used again.
"""
DIGEST_LABEL = "weaveipam.io/imported"
"""The pool label that identifies the entries which an import has reserved."""
NAD_NAMESPACE_LABEL = "weaveipam.io/nad-namespace"
"""
The label that marks a pool as derived from NetworkAttachmentDefinitions (NADs) in any namespace.

Its value only records the namespace of the first NAD.
"""


class Allocation(NamedTuple):
    """All addresses of one key. They are allocated and released together."""

    key: str
    network: str
    addresses: tuple[Assigned, ...]
    """At least one address, in the order of the request's `wants`."""
    durable: bool
    """Whether the allocation survives a crash of the host, and not just a crash of the daemon."""
    labels: tuple[tuple[str, str], ...] = ()
    """Sorted by name."""
    ttl_s: Annotated[int, Between(1, TTL_MAX_S)] | None = None
    """The seconds after which the allocation expires unless its request is repeated, or None for never."""
    name: str = ""
    """
    The sticky name for which the addresses stay reserved after a release, or empty.

    If it is set, the last entry of `addresses` is the name address (see `NAMES`).
    """
    since: int = 0
    """
    When the key received the addresses, as Unix time on the clock of its host.

    COMPAT(0.1.0, stored): 0 means unknown, because early builds of that release did not record the time.
    """
    changed: int = 0
    """
    When the TTL or the labels of a durable allocation last changed, as Unix time, or 0 if they never have.

    Every change raises it, whatever the clock says. In an allocation that is not durable, 1 means that it
    must stay so (see `predates_durable_default`).
    """

    @property
    def predates_durable_default(self) -> bool:
        """
        Whether the allocation is not durable only because an earlier release has made it.

        COMPAT(0.12.0, stored): up to that release, allocations were durable only on request. It rejects a
        record with a new field but preserves `changed`, so later releases mark their allocations there.
        """
        return not (self.durable or self.changed) and is_durable_by_default(self.key, self.ttl_s)

    def with_stated_durability(self) -> Allocation:
        """Marks a new allocation that is deliberately not durable, so that no restart makes it durable."""
        return self._replace(changed=1) if self.predates_durable_default else self

    @property
    def version(self) -> tuple[int, int, bool]:
        """A sort key by which the later of two states of a key's or name's addresses is greater."""
        return self.since, self.changed, self.durable

    @property
    def ranges(self) -> tuple[tuple[RingId, Range], ...]:
        """All ranges of the allocation, each with its ring."""
        return tuple((RingId(self.network, address.family), address.range) for address in self.addresses)

    @property
    def client_addresses(self) -> tuple[Assigned, ...]:
        """The addresses that clients see, which exclude the name address."""
        return self.addresses[:-1] if self.name else self.addresses

    @property
    def name_address(self) -> Assigned:
        """The hidden address that stands for the allocation's name. The allocation must have a name."""
        return self.addresses[-1]

    @property
    def name_place(self) -> tuple[RingId, Range]:
        """The ring and range of the last address, which is the name address if the allocation has a name."""
        address = self.addresses[-1]
        return shared_ring_id(self.network, address.family), address.range

    @property
    def cluster_wide(self) -> bool:
        """Whether the key is unique across the cluster. Its name is then released with the allocation."""
        return self.name.startswith(CLUSTER)

    @property
    def is_idle(self) -> bool:
        """Whether this is an idle sticky name: the addresses are reserved, but no container uses them."""
        return bool(self.name) and self.key == idle_name_key(self.name)

    def as_idle(self) -> Allocation:
        """Returns the allocation that reserves these addresses for their sticky name after a release."""
        labels = tuple(label for label in self.labels if label[0] == STATEFUL_POD_LABEL)
        changed = self.changed if self.durable else 0
        return self._replace(
            key=idle_name_key(self.name), durable=True, labels=labels, ttl_s=None, changed=changed
        )

    @property
    def interface(self) -> str:
        """The pod interface that used the addresses last, as `CNI-NETWORK/IFNAME`. Empty if unknown."""
        return interface_of(self.key) or dict(self.labels).get(INTERFACE_LABEL, "")

    def as_released(self) -> Allocation:
        """Works like `as_idle`, but also records the interface that has used the addresses."""
        idle = self.as_idle()
        if not self.interface:
            return idle
        return idle._replace(labels=tuple(sorted((*idle.labels, (INTERFACE_LABEL, self.interface)))))

    @property
    def lacks_idle_timestamp(self) -> bool:
        """Whether this is an idle name whose `since` may be the start of its last use. See `IDLE_LABEL`."""
        return self.is_idle and all(name != IDLE_LABEL for name, _ in self.labels)

    def idle_since(self, since: int) -> Allocation:
        """Returns a copy of this idle name whose idle time counts from the Unix time `since`."""
        return self._replace(since=since, labels=tuple(sorted({*self.labels, (IDLE_LABEL, "true")})))

    @property
    def shared(self) -> bool:
        """Whether all containers with this sticky name use the allocation at the same time."""
        return bool(self.name) and self.key == shared_key(self.name)
