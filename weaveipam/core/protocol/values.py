"""Values that messages, requests and records have in common."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from enum import IntEnum
from typing import Annotated, NamedTuple, TypeVar

from ring.address import Family, Range, meeting
from ring.limits import NAME_BYTES_MAX, Address, Between, PrefixLength, Size
from ring.ring import Peer, Run
from weaveipam.core.protocol.keys import CLUSTER, kept_key, shared_key
from weaveipam.core.protocol.marks import Mark

DEFAULT_NETWORK = "default"
"""The network that always exists."""

NAMES = Range(0x100 << 112, (0x100 << 112) + (1 << 64))
"""
100::/64, IPv6's discard prefix (RFC 6666).

A pool of it has addresses that stand for names, not for interfaces.

No interface ever has such an address, and no IPv4 address is as high.
"""


class Endpoint(NamedTuple):
    """Where a peer listens, for datagrams and streams."""

    host: Annotated[str, Between(1, NAME_BYTES_MAX)]
    """A numeric IPv4 or IPv6 address, or a name that the daemon resolves; at most 253 characters."""
    port: Annotated[int, Between(1, 65535)]

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


class RingId(NamedTuple):
    """The name of a ring. Each network has one for each address family."""

    network: str
    family: Family

    def __str__(self) -> str:
        return f"{self.network}/v{int(self.family)}"


def inside(family: Family, ranges: Iterable[Range | Run]) -> bool:
    """Whether all of the ranges are addresses of the family."""
    size = family.size
    return all(addresses.stop <= size for addresses in ranges)


_T = TypeVar("_T")


def by_ring(pairs: Iterable[tuple[RingId, _T]]) -> dict[RingId, list[_T]]:
    """Group values by their ring. Rings and values keep their order."""
    found: dict[RingId, list[_T]] = {}
    for ring, value in pairs:
        found.setdefault(ring, []).append(value)
    return found


@dataclass(frozen=True, slots=True)
class Route:
    """A route that a client gets with an address."""

    destination: str
    """A CIDR."""
    gateway: str = ""
    """An address. Empty: the gateway of the allocated address."""


@dataclass(frozen=True, slots=True)
class Attributes:
    """Network settings that a client gets with an address and its gateway. The daemon passes them on."""

    nameservers: tuple[str, ...] = ()
    """Addresses, in the order in which a resolver uses them."""
    domain: str = ""
    search: tuple[str, ...] = ()
    resolver_options: tuple[str, ...] = ()
    """As in resolv.conf(5)."""
    routes: tuple[Route, ...] = ()
    vlan: Annotated[int, Between(1, 4094)] | None = None
    """1 to 4094 (IEEE 802.1Q)."""


NO_ATTRIBUTES = Attributes()


class Written(NamedTuple):
    """The settings that keep addresses of a range out, as the operator wrote them. They may overlap."""

    set_aside: bool | None
    """None: the default, in a range that does not have the first or last address of its link."""
    exclude: tuple[Range, ...]
    """Sorted, disjoint, and inside the range. So is `reserve`."""
    reserve: tuple[Range, ...]
    default_gateway: bool
    """Whether the gateway is the default one. Of several ranges on a link, that which contains it says so."""


@dataclass(frozen=True, slots=True)
class PoolRange:
    """A range of a pool, with the settings of its addresses."""

    family: Family
    range: Range
    prefix_length: PrefixLength
    """Length of the on-link prefix. All bits of the family if it is not known."""
    gateway: Address | None = None
    """Clients get it with each address. It is never allocated."""
    excluded: tuple[Range, ...] = ()
    """Never allocated: reserved network, broadcast, anycast and gateway addresses."""
    reserved: tuple[Range, ...] = ()
    """
    Allocated only to clients that ask for exactly this address; sorted, disjoint, and apart from `excluded`.
    """
    attributes: Attributes = NO_ATTRIBUTES
    beyond_limit: tuple[Range, ...] = ()
    """The addresses of `excluded` that are excluded only because of the pool's limit."""
    written: Annotated[Written | None, Mark.UNHASHED] = field(default=None, compare=False)
    """
    The settings from which `excluded` and `reserved` follow. None: these two show all of them.

    It affects no allocation. COMPAT(0.1.0, stored): some copies lack it, so `==` ignores it, unlike
    `is_identical`.
    """

    def is_consistent(self) -> bool:
        """Whether its addresses and its prefix length are of its family."""
        written = () if self.written is None else (*self.written.exclude, *self.written.reserve)
        return (
            inside(self.family, (self.range, *self.excluded, *self.reserved, *self.beyond_limit, *written))
            and self.prefix_length <= self.family.bits
            and (self.gateway or 0) < self.family.size
        )


def is_default(part: PoolRange) -> bool:
    """Whether a range has the default gateway. That one is reserved, while a named one is excluded."""
    if part.gateway is None:
        return False
    if part.written is not None:
        return part.written.default_gateway
    return bool(meeting(part.reserved, Range(part.gateway, part.gateway + 1)))


SERVICES_LABEL = "weaveipam.io/services"
"""
The label of a pool for Kubernetes Services. Its value says how nodes announce the addresses.

Such a pool is `manual`, which keeps pods out of it. Its `pod_selector` selects Services.
"""
MASQUERADE_LABEL = "weaveipam.io/masquerade"
"""`true` or `false`: whether packets of a pool's pods to other networks get the address of their node."""
ANNOUNCERS_LABEL = "weaveipam.io/announcer-selector"
"""For `text_labels`: a canonical selector for the nodes that announce the addresses of a pool."""
INTERFACES_LABEL = "weaveipam.io/announcer-interfaces"
"""For `text_labels`: regular expressions for the whole names of their interfaces, separated by spaces."""
FAST_LABEL = "weaveipam.io/fast-failover"
"""`true`: half a second of silence is enough to take a pool's addresses from their node."""
RESTRICTED_LABEL = "weaveipam.io/restricted"
"""`true`: the selectors of a pool also apply to pods and Services that request the pool or its addresses."""
BY_NAME_LABEL = "weaveipam.io/pool"
"""A Service that requests a pool counts as having this label, so selecting it ends automatic assignment."""
_DIGITS = 62
"""In the value of one label."""


def is_setting(key: str) -> bool:
    """Whether a label stores a setting of a pool. Daemons that predate the setting preserve it."""
    is_text = key.rpartition(".")[0] in {ANNOUNCERS_LABEL, INTERFACES_LABEL}
    return is_text or key in {SERVICES_LABEL, MASQUERADE_LABEL, FAST_LABEL, RESTRICTED_LABEL}


def text_labels(key: str, text: str) -> dict[str, str]:
    """
    Stores any text in the labels `KEY.0`, `KEY.1` and so on, as hexadecimal digits.

    COMPAT(0.1.0, stored): the encoding dates from controllers that accepted only valid label values.

    >>> text_labels("k", "a=b")
    {'k.0': '613d62'}
    """
    digits = text.encode().hex()
    return {f"{key}.{at // _DIGITS}": digits[at : at + _DIGITS] for at in range(0, len(digits), _DIGITS)}


class Order(IntEnum):
    """The order in which the free addresses of a pool are allocated."""

    SPREAD = 0
    """The next free address that the daemon owns. It asks no peer."""
    SEQUENTIAL = 1
    """The lowest free address of the whole pool. The daemon asks the owners of lower addresses."""


class Preallocation(NamedTuple):
    """An address of a pool that is reserved for a name."""

    name: str
    family: Family
    address: Address

    def is_consistent(self) -> bool:
        """Whether its address is of its family."""
        return self.address < self.family.size


class NodeBlock(NamedTuple):
    """The size of the block that each node has of a pool, in one family."""

    family: Family
    prefix_length: int
    gateway: bool = True
    """Whether the first usable address of each block is the gateway of its node, and is not allocated."""

    def is_consistent(self) -> bool:
        """Whether its family has such a prefix length."""
        return self.prefix_length <= self.family.bits


class BlockSize(NamedTuple):
    """The size of the blocks in which members exchange the addresses of a pool, in one family."""

    family: Family
    prefix_length: int


class MemberBlock(NamedTuple):
    """The block that a member has of a pool with `per_node`."""

    peer: Peer
    family: Family
    range: Range


class HeldBlock(NamedTuple):
    """The block in which a node had its keys, according to a backup that is being restored."""

    node: str
    family: Family
    range: Range


NAME_CHARACTERS_MAX = 63
"""Characters in the name of a pool or network, as in a DNS label."""


@dataclass(frozen=True, slots=True)
class Pool:
    """
    A named set of address ranges in one network.

    Its name is unique in the cluster. Its ranges do not overlap with those of other pools of the network,
    with one exception: pools with a `kind` may contain each other. The addresses of the inner pool then do
    not belong to the outer one.
    """

    name: str
    network: str
    ranges: tuple[PoolRange, ...]
    """At least one; sorted by family and start, disjoint."""
    disabled: bool = False
    """Whether nothing new is allocated from it. Existing allocations stay."""
    labels: tuple[tuple[str, str], ...] = ()
    """Labels by which requests select pools; sorted by name."""
    order: Order = Order.SPREAD
    manual: bool = False
    """Whether it is used only by requests that name or select it."""
    node_selector: str = ""
    """
    A canonical label selector: the pool serves only these nodes, unless a request names it. Empty: all.

    See `protocol.selectors` for this and the next two.
    """
    namespace_selector: str = ""
    """The same for the namespaces of pods."""
    pod_selector: str = ""
    """The same for pods."""
    cooldown_s: int | None = None
    """Whole seconds of cooldown after a release. None: the daemon's setting."""
    limit: Size | None = None
    """Addresses of each family that are allocated at most. The others are in `excluded`."""
    node_limit: Size | None = None
    """Addresses that one daemon allocates at most."""
    preallocations: tuple[Preallocation, ...] = ()
    """Sorted. At most one for each name and family, and for each address."""
    kind: str = ""
    """
    Its purpose, a `protocol.nesting.PrefixKind`, if pools may contain each other.

    Empty: it overlaps with no other pool.

    A pool with a kind has one range, which is a CIDR.
    """
    per_node: Annotated[tuple[NodeBlock, ...], Mark.UNHASHED] = ()
    """
    The sizes of the blocks that each node has; sorted, at most one a family.

    A node allocates only from its blocks.

    Empty: a node allocates all addresses that it owns.
    """
    block_size: Annotated[tuple[BlockSize, ...], Mark.UNHASHED] = ()
    """
    The sizes of the blocks in which members exchange addresses while there are free ones; as `per_node`.

    A member can have several. Empty: members exchange any ranges.
    """
    pod_cidr: Annotated[bool, Mark.UNHASHED] = False
    """Whether the block of each node is its `podCIDR` in Kubernetes. `per_node` is not empty then."""
    keeps_families: Annotated[bool, Mark.UNHASHED] = field(default=False, compare=False)
    """
    Whether it was created as an IPv6 pool that gives no second address to clients of IPv4 pools.

    COMPAT(0.1.0, stored): some copies lack it, so `==` ignores it; see `state.families`.
    """
    held_blocks: Annotated[tuple[HeldBlock, ...], Mark.UNHASHED] = field(default=(), compare=False)
    """
    With `per_node`: the blocks that nodes prefer, and other nodes avoid. Each has held addresses. Sorted.

    COMPAT(0.4.0, running): it drops this field, so `==` ignores it. It never determines an owner.
    """

    @property
    def services(self) -> str:
        """The value of its `SERVICES_LABEL`. Empty: it is no pool for Services."""
        return self.label(SERVICES_LABEL)

    @property
    def holds_services(self) -> bool:
        """Whether it exists for Services: it has `services`, or contains the ranges of ServiceGroups."""
        return bool(self.services) or OF_SERVICES in self.labels

    @property
    def masquerade(self) -> bool | None:
        """The value of its `MASQUERADE_LABEL`. None: each node's configuration decides."""
        return {"true": True, "false": False}.get(self.label(MASQUERADE_LABEL))

    @property
    def announcer_selector(self) -> str:
        """The text of its `ANNOUNCERS_LABEL`. Empty: `node_selector` chooses the announcers."""
        return self._text(ANNOUNCERS_LABEL)

    @property
    def announcer_interfaces(self) -> tuple[str, ...]:
        """The expressions in its `INTERFACES_LABEL`. Empty: all interfaces."""
        return tuple(self._text(INTERFACES_LABEL).split())

    @property
    def fast_failover(self) -> bool:
        """The value of its `FAST_LABEL`."""
        return self.label(FAST_LABEL) == "true"

    @property
    def restricted(self) -> bool:
        """The value of its `RESTRICTED_LABEL`."""
        return self.label(RESTRICTED_LABEL) == "true"

    @property
    def is_derived(self) -> bool:
        """Whether the controller derives its ranges from NADs; see `NAD_NAMESPACE_LABEL`."""
        return self.manual and not self.services and bool(self.label(NAD_NAMESPACE_LABEL))

    def label(self, key: str) -> str:
        """The value of a label; empty if the pool does not have it."""
        return next((text for name, text in self.labels if name == key), "")

    def _text(self, key: str) -> str:
        """The reverse of `text_labels`; empty if the labels are damaged."""
        labels = dict(self.labels)
        digits = "".join(labels.get(f"{key}.{number}", "") for number in range(len(labels)))
        try:
            return bytes.fromhex(digits).decode()
        except ValueError:
            return ""


def is_identical(pools: Sequence[Pool | None], others: Sequence[Pool | None]) -> bool:
    """Whether pools are equal, also in settings that have no effect now, such as an excluded gateway."""
    return len(pools) == len(others) and all(
        pool is other or (pool == other and _written(pool) == _written(other))
        for pool, other in zip(pools, others, strict=True)
    )


def _written(pool: Pool | None) -> list[Written | None]:
    return [] if pool is None else [part.written for part in pool.ranges]


@dataclass(frozen=True, slots=True)
class ClusterGenesis:
    """The first state of a cluster. All members store it, and its hash is the cluster id."""

    nonce: Annotated[bytes, Between(16, 16)]
    """16 random bytes, so that no two clusters are equal."""
    seeds: tuple[Peer, ...]
    """The daemons that share the addresses at first, in this order; sorted, not empty."""
    pools: tuple[Pool, ...]
    """Sorted by name; may be empty."""
    by_majority: Annotated[bool, Mark.UNHASHED] = field(default=False, compare=False)
    """
    Whether the cluster begins with decision 1 made, so that no decision needs all members.

    COMPAT(0.2.0, stored): it is False if that release or an earlier one was among the seeds.
    """


class GenesisBallot(NamedTuple):
    """COMPAT(0.1.0, stored): a ballot about a `ClusterGenesis`; see `records.BirthVote`."""

    round: Annotated[int, Between(1, ROUND_MAX)]
    """1 to `ROUND_MAX`."""
    proposer: Peer


ROUND_MAX = 1 << 48
"""
Higher than any real round.

COMPAT(0.1.0, stored): it distinguishes a vote for a founder from the ballots that early builds stored.
"""


@dataclass(frozen=True, slots=True)
class Loan:
    """Addresses that a key uses at one daemon, and another daemon owns."""

    ring: RingId
    range: Range
    key: str

    def is_consistent(self) -> bool:
        """Whether its addresses are of its family."""
        return inside(self.ring.family, (self.range,))


@dataclass(frozen=True, slots=True)
class RingRuns:
    """Runs of one ring."""

    ring: RingId
    runs: tuple[Run, ...]

    def is_consistent(self) -> bool:
        """Whether its addresses are of its family."""
        return inside(self.ring.family, self.runs)


@dataclass(frozen=True, slots=True)
class CoolingRange:
    """Addresses that were released recently."""

    ring: RingId
    range: Range

    def is_consistent(self) -> bool:
        """Whether its addresses are of its family."""
        return inside(self.ring.family, (self.range,))


class MemberState(IntEnum):
    """The state of a member. Of two equally new rumours the higher state supersedes."""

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
    """Length of the on-link prefix."""
    gateway: Address | None
    attributes: Attributes = NO_ATTRIBUTES
    """Those of the pool's range at the time of the allocation."""

    def is_consistent(self) -> bool:
        """Whether its addresses and its prefix length are of its family."""
        return (
            self.range.stop <= self.family.size
            and self.prefix_length <= self.family.bits
            and (self.gateway or 0) < self.family.size
        )


KEY_BYTES_MAX = 512
"""Bytes of a key or name, in UTF-8."""
ADDRESSES_MAX = 16
"""Addresses of one key. More are a mistake, and each costs a search."""
LABELS_MAX = 64
"""Labels of one key."""
LABEL_BYTES_MAX = 512
"""Bytes of a label's name, and of its value. Kubernetes allows 317 and 63."""
TTL_MAX_S = 10 * 366 * 24 * 3600
"""Longest time to live of an allocation: ten years. More is a mistake."""
STATEFUL_POD_LABEL = "weaveipam.io/stateful-pod"
"""The only label that survives a release: `NAMESPACE/POD`, if the name ends with the pod's StatefulSet."""
KEPT_FROM_LABEL = "weaveipam.io/kept-from"
"""The name of the removed member that had a durable allocation. A repeated request deletes the label."""
MANAGED_BY_LABEL = "weaveipam.io/managed-by"
"""The label by which a controller recognises its pool and its allocations."""
OF_SERVICES = (MANAGED_BY_LABEL, "services")
"""The label of the allocations of Services, and of the pool for the ranges of ServiceGroups."""
IDLE_LABEL = "weaveipam.io/idle"
"""
Marks an idle name whose `since` is not earlier than the end of its last use.

Release 0.2.0 left `since` at the start of the last use, and 0.3.0 kept such dates. Every release drops this
label when the name is used again.
"""
DIGEST_LABEL = "weaveipam.io/imported"
"""The pool label that identifies the entries which an import has reserved."""
NAD_NAMESPACE_LABEL = "weaveipam.io/nad-namespace"
"""
Marks a pool that is derived from NetworkAttachmentDefinitions (NADs) of any namespace.

The value only records the namespace of the first NAD.
"""


class Allocation(NamedTuple):
    """All addresses of one key. They are allocated and released together."""

    key: str
    network: str
    addresses: tuple[Assigned, ...]
    """At least one, in the order of the request's `wants`."""
    durable: bool
    """Whether it survives a crash of the host, or only one of the daemon."""
    labels: tuple[tuple[str, str], ...] = ()
    """Sorted by name."""
    ttl_s: Annotated[int, Between(1, TTL_MAX_S)] | None = None
    """Whole seconds, 1 to `TTL_MAX_S`, after which it ends unless the key asks again. None: no limit."""
    name: str = ""
    """
    The sticky name for which the addresses stay reserved after a release.

    The last address then stands for the name.
    """
    since: int = 0
    """
    When the key got the addresses: seconds since 1970, by the clock of its host.

    COMPAT(0.1.0, stored): zero means unknown, because its early builds did not record it.
    """

    @property
    def ranges(self) -> tuple[tuple[RingId, Range], ...]:
        """All its addresses, each with its ring."""
        return tuple((RingId(self.network, address.family), address.range) for address in self.addresses)

    @property
    def given(self) -> tuple[Assigned, ...]:
        """The addresses that clients see: without the one that stands for the name."""
        return self.addresses[:-1] if self.name else self.addresses

    @property
    def name_place(self) -> tuple[RingId, Range]:
        """The ring and the address that stand for its name. Only for an allocation with a name."""
        address = self.addresses[-1]
        return RingId(self.network, address.family), address.range

    @property
    def cluster_wide(self) -> bool:
        """Whether its key is unique in the cluster. Then the name ends with the allocation."""
        return self.name.startswith(CLUSTER)

    @property
    def waits(self) -> bool:
        """Whether no container uses it: it is reserved for a sticky name."""
        return bool(self.name) and self.key == kept_key(self.name)

    def as_kept(self) -> Allocation:
        """The allocation that reserves its addresses for its sticky name after a release."""
        labels = tuple(label for label in self.labels if label[0] == STATEFUL_POD_LABEL)
        return self._replace(key=kept_key(self.name), durable=True, labels=labels, ttl_s=None)

    @property
    def lacks_idle_date(self) -> bool:
        """Whether it is an idle name whose `since` may be the start of its last use; see `IDLE_LABEL`."""
        return self.waits and all(name != IDLE_LABEL for name, _ in self.labels)

    def idle_since(self, since: int) -> Allocation:
        """This idle name, with its idle time counted from `since`, in seconds since 1970."""
        return self._replace(since=since, labels=tuple(sorted({*self.labels, (IDLE_LABEL, "true")})))

    @property
    def shared(self) -> bool:
        """Whether all containers with its sticky name use it together."""
        return bool(self.name) and self.key == shared_key(self.name)
