"""
The facts that can be observed from outside a cluster: requests, responses, and the daemons' reported state.

Checkers evaluate a run by these facts alone. Simulated clusters and clusters of real daemons produce the same
kinds of facts, so the same checkers work for both.

In every fact, `when` is the time in seconds since the start of the run, and `request_id` links a response to
its request. The descriptions use these terms:

- A *key* is the name under which a client requests an allocation, such as a container ID. A *cluster-wide*
  key can be requested at any daemon, and a *sticky name* keeps its addresses from one pod to the next.
- A *durable* allocation survives a reboot and the loss of its host, unlike that of a pod.
- A daemon's *identity* is its name plus an incarnation number, which changes when it loses its state.
- A *ring* is the map from the addresses of one network and IP family to their owners.
- A *decision* is a change that the electors (voting members) agree on by consensus.
- A released address is *cooling* until it may be allocated again.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Literal, NamedTuple, TypeAlias

from ring.address import Family, Range
from ring.ring import Peer, Run
from weaveipam.core.protocol.requests.allocation import Allocate
from weaveipam.core.protocol.requests.routing import RoutingView
from weaveipam.core.protocol.values import DEFAULT_NETWORK, Pool, RingId


@dataclass(frozen=True, slots=True)
class KeyRequested:
    """A client asked a daemon to allocate addresses to a key, or to release the key."""

    when: float
    request_id: int
    """The request number, which is unique in the run."""
    machine: str
    identity: Peer
    """The identity of the daemon on that machine."""
    key: str
    is_allocation: bool
    """True for an allocation, and False for a release."""
    durable: bool = False
    size: int = 1
    """The number of addresses in the requested aligned block."""
    body: Allocate | None = None
    """The complete request, or None if this is a release or the request is unknown."""
    node_labels: tuple[tuple[str, str], ...] = ()
    """The labels of the daemon's node, sorted."""
    network: str = DEFAULT_NETWORK


@dataclass(frozen=True, slots=True)
class KeyAllocated:
    """The response to a successful allocation (`KeyRequested`), with the addresses that the key now holds."""

    when: float
    request_id: int
    addresses: tuple[tuple[RingId, Range], ...]
    immediate: bool = True
    """Whether the daemon responded without waiting for anything but its disk."""
    free_before: int | None = None
    """
    The number of suitable free addresses that the daemon had when the request arrived, or None if unknown.
    """
    guaranteed_s: float | None = None
    """Seconds from the request for which the allocation is guaranteed without renewal, or None for no TTL."""


@dataclass(frozen=True, slots=True)
class KeyReleased:
    """The response to a successful release (`KeyRequested`), with the addresses that the key held, if any."""

    when: float
    request_id: int
    addresses: tuple[tuple[RingId, Range], ...]


@dataclass(frozen=True, slots=True)
class Refused:
    """The response to a `KeyRequested` or a `PoolChangeRequested` that the daemon rejected."""

    when: float
    request_id: int
    reason: str
    """A value of `weaveipam.core.protocol.requests.Reason`."""
    detail: str
    free_before: int | None = None
    """
    The number of suitable free addresses that the daemon had when the request arrived, or None if unknown.
    """


@dataclass(frozen=True, slots=True)
class Abandoned:
    """A request will get no response, because its client disconnected or its daemon exited."""

    when: float
    request_id: int
    by_client: bool = False
    """Whether the client went away first, so that it saw no failure."""


@dataclass(frozen=True, slots=True)
class PowerLost:
    """A machine lost power, which ended its pods and those of its allocations that were not durable."""

    when: float
    machine: str
    permanently: bool = False
    """Whether the clients of its durable allocations are gone too, so that those allocations may be lost."""
    lost: bool = True
    """Whether the machine itself will never return. This is meaningful only if `permanently` is set."""


@dataclass(frozen=True, slots=True)
class RecordsLost:
    """A daemon lost some or all of its records through a disk failure, but its pods are still running."""

    when: float
    machine: str
    older: bool = False
    """Whether a snapshot was restored, so that the daemon has outdated records."""
    isolated: bool = False
    """
    Whether no up-to-date member was reachable, so that the daemon may claim ranges that it no longer owns.
    """
    cause: str = ""
    """
    `damaged` for a salvaged store, `restored` for a snapshot that is marked as restored, otherwise empty.
    """
    calm_at: float | None = None
    """When the snapshot was taken, if no host or link had failed for a while before."""


@dataclass(frozen=True, slots=True)
class ReturnedAlone:
    """A host that was removed has booted from its old disk, and reaches no member."""

    when: float
    machine: str


@dataclass(frozen=True, slots=True)
class RecordsRecalled:
    """A daemon with a new identity has fetched the electors' replicas of its durable allocations."""

    when: float
    machine: str
    identity: Peer


@dataclass(frozen=True, slots=True)
class OwnershipReport:
    """The ranges that a serving daemon claims to own. This fact is reported whenever they change."""

    when: float
    machine: str
    identity: Peer
    ranges: Mapping[RingId, tuple[Range, ...]]
    decisions: int = 0
    """The number of the latest decision that the daemon knows."""
    generations: Mapping[tuple[RingId, Range], int] = field(default_factory=dict)
    """
    For each range, the number of the latest decision that assigned it an owner. A missing entry means 0.
    """


@dataclass(frozen=True, slots=True)
class ElectorsReport:
    """The electors according to one daemon. This fact is reported whenever it learns of a decision."""

    when: float
    machine: str
    identity: Peer
    decisions: int
    electors: tuple[Peer, ...]


@dataclass(frozen=True, slots=True)
class DaemonExited:
    """A daemon's process has exited, for any reason."""

    when: float
    machine: str


@dataclass(frozen=True, slots=True)
class RemovalRequested:
    """
    An operator requested the removal of some identities.

    From now on their stored records no longer count, but the allocations of their clients still do.
    """

    when: float
    identities: tuple[Peer, ...]


@dataclass(frozen=True, slots=True)
class Removed:
    """An operator was told that some identities have been removed, so their ranges have new owners."""

    when: float
    identities: tuple[Peer, ...]


@dataclass(frozen=True, slots=True)
class Departed:
    """A daemon has permanently left its cluster, and exited voluntarily."""

    when: float
    machine: str
    identity: Peer


@dataclass(frozen=True, slots=True)
class Moved:
    """A daemon transferred a key's allocation to the daemon on another machine."""

    when: float
    machine: str
    key: str
    to: str


@dataclass(frozen=True, slots=True)
class NameRequested:
    """A client asked a daemon to allocate or release a cluster-wide key or a shared address."""

    when: float
    request_id: int
    """The request number, which is unique in the run, or 0 if no `NameResult` will follow."""
    machine: str
    name: str
    """The sticky name."""
    key: str | None
    """The cluster-wide key or the key of one container, or None for all keys of the name."""
    body: Allocate | None = None
    """The allocation request, or None for a release."""
    remote: bool = False
    """Whether the daemon forwards the release to all members."""


@dataclass(frozen=True, slots=True)
class NameResult:
    """The result of a `NameRequested`. It is not reported for a release that could still reach a member."""

    when: float
    request_id: int
    addresses: tuple[tuple[RingId, Range], ...] = ()
    """The allocated addresses. Empty after a release, a rejection or a missing response."""
    durable: bool = False


RecordKind: TypeAlias = Literal["ordinary", "cluster", "sticky", "volatile"]
"""
The kind of a durable record: a durable key of one node, a durable cluster-wide key, or a sticky name.

A `volatile` key is not durable. It has no record, but an old disk that contains it can conflict with one.
"""


@dataclass(frozen=True, slots=True)
class RecordRequested:
    """A client asked a daemon to allocate or release a durable record. Each key has one request at a time."""

    when: float
    key: str
    """The key or the sticky name, which is unique in the run."""
    kind: RecordKind
    machine: str
    is_allocation: bool
    """True for an allocation, and False for a release."""
    ttl_s: int | None = None
    """The requested TTL, or None if the request keeps the current one."""


@dataclass(frozen=True, slots=True)
class RecordResult:
    """The result of a `RecordRequested`."""

    when: float
    key: str
    addresses: tuple[tuple[RingId, Range], ...] | None
    """The allocated addresses. Empty after a successful release, and None after a failure or no response."""
    holders: frozenset[str] = frozenset()
    """The machines whose daemons allocated or released the record, according to the response."""
    is_healthy: bool = False
    """Whether the cluster was healthy throughout the request, and had been for a while before it."""
    detail: str = ""
    """Why the request failed."""
    ttl_s: int | None = None
    """The TTL of the allocation in the response."""


class Holding(NamedTuple):
    """A durable allocation or a sticky name that a daemon lists."""

    machine: str
    key: str
    """The key, or the sticky name."""
    addresses: tuple[tuple[RingId, Range], ...]
    ttl_s: int | None = None
    is_reported: bool = False
    """Whether `check` reports that the key may have been released."""


@dataclass(frozen=True, slots=True)
class Replicated:
    """
    The cluster has been healthy for long enough to replicate every change up to the time `since`.

    A cluster is healthy if at least two daemons are serving, all members are running and connected, and every
    lost identity has been removed.
    """

    when: float
    since: float
    holdings: tuple[Holding, ...]
    """The durable allocations and sticky names that the daemons currently list."""


class Configuration(NamedTuple):
    """The cluster configuration that results from all decisions, according to one daemon."""

    decisions: int
    """The number of the latest decision."""
    electors: tuple[Peer, ...] = ()
    pools: tuple[Pool, ...] = ()
    networks: tuple[str, ...] = ()
    removed: tuple[Peer, ...] = ()
    closed: tuple[Peer, ...] = ()
    """The identities whose removal is decided, but whose addresses have not been freed yet."""


@dataclass(frozen=True, slots=True)
class View:
    """The state that one running daemon reports when it is queried."""

    identity: Peer
    serving: bool
    rings: Mapping[RingId, tuple[Run, ...]]
    free: Mapping[str, int]
    """The number of addresses that the daemon owns and that are neither in use nor cooling, by pool."""
    used: Mapping[str, int]
    """The number of addresses that the daemon owns and has allocated, by pool."""
    size: int
    """The number of allocatable addresses in all pools of the cluster."""
    unreachable: int
    """The number of allocatable addresses whose owner the daemon considers unreachable."""
    keys: frozenset[str]
    """The keys that have an allocation on this daemon."""
    alive: frozenset[str]
    """The names of the members that the daemon considers alive, including itself."""
    outgoing: int
    """The number of its grants that have not been acknowledged yet."""
    conflicts: tuple[str, ...]
    """Descriptions of the conflicts that the following fields count."""
    duplicates: int = 0
    """The number of duplicate IPs that the daemon knows about."""
    foreign: int = 0
    """The number of addresses that are in use on this daemon, but owned by other daemons."""
    unadopted: int = 0
    """
    The number of `foreign` addresses whose owners have not yet confirmed that they will not allocate them.
    """
    lent: int = 0
    """The number of its own addresses that it does not allocate, because they are in use on other daemons."""
    boot_reserves: int = 0
    """The number of contiguous ranges in its boot reserves."""
    withheld: int = 0
    """The number of its own addresses that are not free, not cooling, and not in use locally."""
    reserved: int = 0
    """The number of its own free addresses that are allocated only when a request specifies them."""
    pools: tuple[Pool, ...] | None = None
    """All pools, sorted by name. None means that they were not queried, and the initial pools apply."""
    cooling: frozenset[str] = frozenset()
    """The names of the pools in which the daemon has cooling addresses."""
    set_aside: frozenset[str] = frozenset()
    """The names of the pools in which it has free addresses in its boot reserve, or in quarantine."""
    profiles: Mapping[str, bytes] | None = None
    """
    The non-empty node profiles (the data that daemons publish about their hosts), by live member.

    None if the daemon's release has no profiles.
    """
    configuration: Configuration | None = None
    """The cluster configuration, or None if it was not queried or the daemon belongs to no cluster."""
    names: frozenset[tuple[str, str]] = frozenset()
    """The sticky names for which the daemon has addresses, as pairs of network and name."""
    durable: frozenset[tuple[tuple[tuple[RingId, Range], ...], str]] = frozenset()
    """The addresses and key of each durable allocation that has no TTL, excluding sticky names."""
    node_labels: tuple[tuple[str, str], ...] = ()
    """The labels of the daemon's node, sorted."""


@dataclass(frozen=True, slots=True)
class RecentUse:
    """How many names, and how many of their addresses, are in use or have only just become free."""

    names: int
    addresses: int


@dataclass(frozen=True, slots=True)
class Observed:
    """The state of all running daemons at one moment."""

    when: float
    views: Mapping[str, View]
    """The state of each daemon, by machine name."""
    settled: bool = False
    """Whether all faults have ended, and all remaining daemons are running and have had time to converge."""
    gone: frozenset[str] = frozenset()
    """The machines that are permanently lost."""
    reach: Mapping[str, frozenset[str]] = field(default_factory=dict)
    """
    For each machine, the machines that it could reach in both directions since the previous observation.
    """
    paused: frozenset[str] = frozenset()
    """The machines whose daemons are paused."""
    replicated: bool = False
    """
    Whether at least two daemons are running and connected, and have had time to replicate their records.
    """
    recent: RecentUse | None = None
    """What may still fragment the rings. It is known only in a run without faults."""


@dataclass(frozen=True, slots=True)
class RoutesObserved:
    """The routes of all daemons in a settled cluster, and where the addresses are in use."""

    when: float
    routes: Mapping[str, RoutingView]
    """The routes of each serving daemon, by machine name."""
    hosts: Mapping[str, str]
    """The host in the endpoint of each of those daemons."""
    holders: Mapping[tuple[Family, Range], frozenset[str]]
    """The machines at which a key has each address or block of the default network."""


@dataclass(frozen=True, slots=True)
class ClusterAdapted:
    """The running daemons have a quorum, and have had time to adapt to the members that are down."""

    when: float
    electors: tuple[Peer, ...]
    live: frozenset[Peer]
    """The identities of the running daemons."""
    new_electors: int
    """The number of electors that a new cluster of the live members would have."""
    unmarked: frozenset[Peer]
    """The members that are down, and neither removed nor marked as absent."""


@dataclass(frozen=True, slots=True)
class PoolChangeRequested:
    """
    An operator asked a daemon to change a pool.

    The result is `PoolChangeConfirmed`, `Refused` or `Abandoned`. After `Abandoned`, the change can still
    take effect.
    """

    when: float
    request_id: int
    """The request number, which is unique in the run."""
    name: str
    wanted: Pool | None
    """The new definition of the pool, or None to delete the pool."""
    only_adds: bool = False
    """Whether the request only creates a pool that is not nested, or only adds ranges to such a pool."""
    is_repeat: bool = False
    """Whether the operator believes that the pool already equals `wanted`. Such a request changes nothing."""


@dataclass(frozen=True, slots=True)
class PoolChangeConfirmed:
    """The response to a `PoolChangeRequested` whose change has been decided."""

    when: float
    request_id: int
    pool: Pool | None
    """The pool's new definition, or None if the pool was deleted."""


@dataclass(frozen=True, slots=True)
class QuorumConnected:
    """
    The start or end of a period in which every request must succeed promptly.

    During such a period, a quorum of the electors is connected, and the only fault is that some nodes are
    down. In addition, the pools have free addresses, and clients and operators make only valid requests.
    """

    when: float
    begins: bool = True
    """True at the start of such a period, and False at its end."""


@dataclass(frozen=True, slots=True)
class QuorumReachable:
    """
    The start or end of a period in which consensus must make progress, although the network may be slow.

    During such a period, a quorum of the electors is running, no packet is lost, and all pool changes are
    valid.
    """

    when: float
    round_trip_s: float = 0.0
    """The longest round-trip time, or 0 on a local network."""
    begins: bool = True
    """True at the start of such a period, and False at its end."""
    page_trips: int = 0
    """The additional round trips that a ballot may need in order to fetch name records page by page."""


@dataclass(frozen=True, slots=True)
class RunStarted:
    """The first fact of every run, with the pools that the cluster was configured with."""

    when: float
    pools: tuple[Pool, ...]


Fact: TypeAlias = (
    RunStarted
    | KeyRequested
    | KeyAllocated
    | KeyReleased
    | Refused
    | Abandoned
    | PowerLost
    | RecordsLost
    | ReturnedAlone
    | RecordsRecalled
    | OwnershipReport
    | ElectorsReport
    | DaemonExited
    | RemovalRequested
    | Removed
    | ClusterAdapted
    | PoolChangeRequested
    | PoolChangeConfirmed
    | QuorumConnected
    | QuorumReachable
    | Departed
    | Moved
    | NameRequested
    | NameResult
    | RecordRequested
    | RecordResult
    | Replicated
    | Observed
    | RoutesObserved
)
