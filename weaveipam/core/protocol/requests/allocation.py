"""Requests to allocate, release and look up addresses."""

from __future__ import annotations

from dataclasses import dataclass
from operator import attrgetter
from typing import NamedTuple

from ring.address import Family, Range
from ring.limits import Address
from ring.ring import Peer
from weaveipam.core.protocol.values import DEFAULT_NETWORK, Allocation, Assigned, RingId

_HOST_BITS_MIN = 2
"""A smaller link has no room for a gateway besides its first and last address."""


@dataclass(frozen=True, slots=True)
class Gateways:
    """
    Gateways of a client's network that no pool names. No client gets them.

    A network configuration names a gateway, or a CNI plugin such as bridge takes the first address of the
    link. Pools know neither, so each request says what its network uses.
    """

    network: str = ""
    """The network's name, which is part of the keys that reserve its gateways."""
    named: tuple[tuple[Family, int], ...] = ()
    first: bool = False
    """Whether the first address of a link is a gateway, if the pool names none."""


NO_GATEWAYS = Gateways()
"""For clients without gateways, or whose pools name them."""


def first_of_link(family: Family, address: int, prefix_length: int) -> int | None:
    """The first host address of an address's link. None: the link is too small for a gateway."""
    host_bits = family.bits - prefix_length
    if host_bits < _HOST_BITS_MIN:
        return None
    return (address >> host_bits << host_bits) + 1


@dataclass(frozen=True, slots=True)
class Want:
    """A request for one address, or for one aligned block."""

    family: Family | None = None
    """None: IPv4 if the pools have it, else IPv6."""
    pools: tuple[str, ...] = ()
    """Tried in this order, even if they do not select the client. Empty: the pools that select it."""
    within: tuple[Range, ...] = ()
    """Only these addresses; needs `family`. Empty: anywhere in the pools."""
    prefix_length: int | None = None
    """The size of the block. None: a single address."""
    selector: str = ""
    """A label selector for pools, if `pools` is empty. They are tried in the order of their names."""
    index: int | None = None
    """
    The position of the wanted address in the first pool: from 0 over all its ranges, excluded addresses too.
    """
    fallback: bool = False
    """Whether to use the pools that select the client once the named pools are full."""
    kind: str = ""
    """
    The purpose, a `protocol.nesting.PrefixKind`. It determines from which kinds of pools the address comes.

    Empty: any purpose. An address then comes from no aggregate, and a block from no network or loopback
    pool.
    """
    ranged: bool = False
    """
    Whether `within` is a range to choose from, even if it has a single address.

    If not, a single address means exactly this address, and a refusal names the key that uses it.
    """
    shared: bool = False
    """Whether all nodes allocate from `within`. If not, this node collects it as its own subnet."""
    local_first: bool = False
    """Whether to try those of `pools` first that select this node, because all nodes send the same list."""


@dataclass(frozen=True, slots=True)
class Subject:
    """The pod that asks. Pools select pods by these values."""

    namespace: str = ""
    name: str = ""
    """The name of the pod."""
    labels: tuple[tuple[str, str], ...] | None = None
    """All labels of the pod, sorted by name. None: not known."""
    namespace_labels: tuple[tuple[str, str], ...] | None = None
    """All labels of the namespace, sorted by name. None: not known."""


NOBODY = Subject()
"""An unknown client. Pools with a selector for namespaces or pods do not serve it."""


class Routable(NamedTuple):
    """The pools that `weaveipam routes` will route as soon as it has seen them."""

    names: tuple[str, ...] = ()
    """Its setting `pools`. `*` stands for all pools with a gateway."""
    rejected: tuple[str, ...] = ()
    """The pools that it has seen, and cannot route."""

    def includes(self, pool: str, *, has_gateway: bool) -> bool:
        """Whether a pool of the default network is, or will be, routed."""
        return pool not in self.rejected and (pool in self.names or (has_gateway and "*" in self.names))


NOTHING_ROUTABLE = Routable()


class PoolChoice(NamedTuple):
    """The fields of `Allocate` that choose pools and addresses. Equal choices have the same candidates."""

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
    """Allocates all `wants` to a key, or none. A key that has an allocation gets the same answer again."""

    key: str
    """1 to 512 characters."""
    network: str = DEFAULT_NETWORK
    wants: tuple[Want, ...] = ()
    """At most 16. Empty: one address of each default family of the network."""
    durable: bool = False
    labels: tuple[tuple[str, str], ...] = ()
    wait_s: float = 8.0
    """Seconds that the request may wait for addresses from peers, or for the cluster to form."""
    name: str = ""
    """The name for which pools keep pre-allocated addresses. It need not be unique. Empty: none."""
    sticky: bool = False
    """
    Whether the addresses stay reserved for the name, or for the key if there is no name, after a release.

    The next request with this name gets the same addresses, at any daemon.
    """
    subject: Subject = NOBODY
    ttl_s: int | None = None
    """
    Whole seconds, 1 to `values.TTL_MAX_S`, after which the allocation ends unless the key asks again.

    Each request starts the time anew. None: as before, and without limit for a new allocation. The daemon
    counts by its monotonic clock while it serves, and starts anew after a restart and after a transfer from a
    daemon that leaves. So an allocation may end late, but never early.
    """
    sticky_name: str = ""
    """The name for which sticky addresses stay reserved, if not `name`. One name may have several keys."""
    exchange: bool = False
    """
    Whether other addresses replace those that are reserved for the name.

    If not, a difference is a conflict.
    """
    gateways: Gateways = NO_GATEWAYS
    """Gateways of the client's network. From now on no client gets them, unless it has one already."""
    other_families: bool = False
    """Whether to allocate an address of each other family too, from `other_pools`."""
    other_pools: tuple[str, ...] | None = None
    """None: the pools that `wants` name. Empty: as for a request that names none."""
    dry_run: bool = False
    """Whether only to say what a new key would get now. Nothing is reserved."""
    boot: str = ""
    """For a pod, the boot of the host: the pod does not outlive it. Empty: the client is no pod."""
    shared: bool = False
    """Whether all containers with this sticky name use its addresses at the same time."""
    cluster_wide: bool = False
    """
    Whether the key is the same one at every daemon of the cluster.

    If another daemon has an allocation for it, `Allocated` answers with that one.
    """
    at: int = 0
    """The time of the request, as in `Allocation.since`. It is only stored and shown."""
    routed: tuple[tuple[Family, Range], ...] = ()
    """
    The addresses that have routes. Empty: all.

    Of the pools that select the client, those without such addresses are passed over, unless none remains.
    """
    routable: Routable = NOTHING_ROUTABLE
    """Such pools are not passed over if they have selectors. The caller then waits for their routes."""
    shared_pools: frozenset[str] | None = None
    """The pools for Services in which other clients than Services may get new addresses. None: all."""
    restoring: bool = False
    """Whether it restores an earlier allocation, so that holds, `disabled` and `node_limit` do not apply."""

    @property
    def choice(self) -> PoolChoice:
        """Its fields that choose pools and addresses."""
        return PoolChoice._make(_choice_of(self))


@dataclass(frozen=True, slots=True)
class Release:
    """
    Releases the addresses of a key, or an address. Releasing twice is no error.

    With both, it is refused as not found unless the key has the address here.
    """

    key: str | None = None
    address: tuple[Family, Address] | None = None
    network: str = DEFAULT_NETWORK


@dataclass(frozen=True, slots=True)
class Collect:
    """Garbage collection: releases all keys that start with `prefix` and are not in `keep`."""

    prefix: str
    keep: tuple[str, ...]
    network: str | None = DEFAULT_NETWORK
    """None: all networks."""
    boot: str = ""
    """The present boot of the host. If given, only addresses that pods got in earlier boots are released."""


@dataclass(frozen=True, slots=True)
class Lookup:
    """Finds the allocation of a key, or of an address; exactly one is given."""

    key: str | None = None
    address: tuple[Family, int] | None = None
    network: str = DEFAULT_NETWORK


@dataclass(frozen=True, slots=True)
class GetAllocations:
    """
    Lists allocations of this daemon, sorted by network and key. Fields that are set limit the list.

    Lists of many allocations have pages: ask again with `after`, as long as `Allocations.more` is set.
    """

    pool: str | None = None
    network: str | None = None
    key: str | None = None
    """
    The allocation of this key, or the one that a container with this key shares.

    If there is none, and the key is `NAMESPACE/POD`: the allocations of this pod.
    """
    address: tuple[Family, Address] | None = None
    """The allocation that contains it. The network is then `default`, if it is not set."""
    labels: tuple[tuple[str, str], ...] = ()
    """All of them, such as `namespace` and `pod`."""
    after: tuple[str, str] | None = None
    """Network and key of the last allocation of the page before."""
    limit: int | None = None
    """Allocations of one page. None: all."""
    within: tuple[Family, Range] | None = None
    """Those with an address in this range. The network is then `default`, if it is not set."""

    @property
    def place(self) -> tuple[RingId, Range] | None:
        """The ring and the range of `address` or `within`. None: neither is set."""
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
    """Answers `Allocate`."""

    allocation: Allocation
    expires_in_s: float | None = None
    """Seconds until the allocation ends unless the key asks again. None: it has no limit."""
    node: Peer | None = None
    """The daemon that has the allocation of a key that is `cluster_wide`. None: this one."""
    lost: tuple[Assigned, ...] = ()
    """The addresses that the sticky name had before, and does not have any more."""


@dataclass(frozen=True, slots=True)
class Released:
    """Answers `Release` and `Collect`."""

    allocations: tuple[Allocation, ...]
    """The allocations that were released; may be empty."""


@dataclass(frozen=True, slots=True)
class LookupResult:
    """Answers `Lookup`. A key without an allocation here, and an address of no pool, are refused instead."""

    allocation: Allocation | None
    """None: the address is not allocated here."""
    owner: Peer | None
    """The owner of the address. For a key, this daemon. None: the address has no owner yet."""
    pool: str | None
    expires_in_s: float | None = None
    """As in `Allocated`."""


@dataclass(frozen=True, slots=True)
class Allocations:
    """Answers `GetAllocations`; sorted by network and key."""

    allocations: tuple[Allocation, ...]
    expires_in_s: tuple[float | None, ...] = ()
    """One entry for each allocation, as in `Allocated`. Empty: none of them ends."""
    more: bool = False
    """Whether there is another page."""
    elsewhere: tuple[Peer, ...] = ()
    """For an address: other members that may know more, as they own it or have it in use."""
