"""
What an observer can know of a cluster: the requests of clients, the answers, and what daemons show.

Checkers judge these facts and nothing else; simulated clusters and clusters of real daemons state the same
ones.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Literal, NamedTuple, TypeAlias

from ring.address import Range
from ring.ring import Peer, Run
from weaveipam.core.protocol.requests.allocation import Allocate
from weaveipam.core.protocol.values import DEFAULT_NETWORK, Pool, RingId


@dataclass(frozen=True, slots=True)
class Asked:
    """A client asked a daemon to allocate something to a key, or to release what the key holds."""

    when: float
    """Seconds since the beginning, as in every fact."""
    request: int
    """Number of the request, unique in the run."""
    machine: str
    life: Peer
    """The daemon's identity at that machine."""
    key: str
    give: bool
    """False: release."""
    durable: bool = False
    size: int = 1
    """Size of the aligned block that was requested."""
    wish: Allocate | None = None
    """The whole request; None: a release, or unknown."""
    node_labels: tuple[tuple[str, str], ...] = ()
    """Labels of the daemon's node; sorted."""
    network: str = DEFAULT_NETWORK


@dataclass(frozen=True, slots=True)
class Given:
    """The answer to an `Asked` that allocates: what the key holds from now on."""

    when: float
    request: int
    addresses: tuple[tuple[RingId, Range], ...]
    immediate: bool = True
    """Whether the daemon answered without waiting for anything but its disk."""
    free_before: int | None = None
    """Free addresses that the daemon showed for the request when it arrived; None: unknown."""
    held_s: float | None = None
    """Seconds since the request for which the key surely holds it without renewal; None: no limit."""


@dataclass(frozen=True, slots=True)
class Taken:
    """The answer to an `Asked` that releases: what the key held; may be nothing."""

    when: float
    request: int
    addresses: tuple[tuple[RingId, Range], ...]


@dataclass(frozen=True, slots=True)
class Refused:
    """The answer to an `Asked` that changed nothing."""

    when: float
    request: int
    reason: str
    """As `weaveipam.core.protocol.requests.Reason`."""
    detail: str
    free_before: int | None = None
    """As in `Given`."""


@dataclass(frozen=True, slots=True)
class Vanished:
    """The client of a request is gone, or the daemon that it asked: there will be no answer."""

    when: float
    request: int


@dataclass(frozen=True, slots=True)
class Emptied:
    """A machine lost power: its pods are gone, and the keys of allocations that were not durable."""

    when: float
    machine: str
    for_good: bool = False
    """Whether the machine is lost for good, so that the keys of durable allocations are gone too."""
    lost: bool = True
    """With `for_good`: whether its daemon is lost too. If not, only the pods are."""


@dataclass(frozen=True, slots=True)
class Forgot:
    """A machine's disk was lost or replaced: its daemon lost some or all records, but its pods still run."""

    when: float
    machine: str
    older: bool = False
    """Whether a snapshot was restored, so that the daemon has old records."""
    apart: bool = False
    """Whether no up-to-date member could be reached: the daemon may treat its old ranges as its own."""
    cause: str = ""
    """`damaged` for a salvaged store, `restored` for a snapshot that is marked as restored, or else empty."""


@dataclass(frozen=True, slots=True)
class Owns:
    """The ranges that a serving daemon shows as its own, stated whenever they change."""

    when: float
    machine: str
    life: Peer
    ranges: Mapping[RingId, tuple[Range, ...]]
    decisions: int = 0
    """The number of the last decision that it knows."""
    generations: Mapping[tuple[RingId, Range], int] = field(default_factory=dict)
    """For each of the ranges, the number of the last decision that named an owner for it. Default: 0."""


@dataclass(frozen=True, slots=True)
class Elected:
    """The electors that a daemon shows, stated whenever it learns a decision."""

    when: float
    machine: str
    life: Peer
    decisions: int
    electors: tuple[Peer, ...]


@dataclass(frozen=True, slots=True)
class Down:
    """A daemon no longer runs, for whatever reason."""

    when: float
    machine: str


@dataclass(frozen=True, slots=True)
class Condemned:
    """An operator declares identities removed: their records no longer count, their allocations do."""

    when: float
    lives: tuple[Peer, ...]


@dataclass(frozen=True, slots=True)
class Removed:
    """An operator was told that identities are removed: their ranges have other owners."""

    when: float
    lives: tuple[Peer, ...]


@dataclass(frozen=True, slots=True)
class Departed:
    """A daemon has left its cluster for good, and exited by itself."""

    when: float
    machine: str
    life: Peer


@dataclass(frozen=True, slots=True)
class Moved:
    """A key's allocation moved to another machine: its daemon transferred it."""

    when: float
    machine: str
    key: str
    to: str


@dataclass(frozen=True, slots=True)
class NameAsked:
    """A client asked a daemon to allocate or release a cluster-wide key, or a shared address."""

    when: float
    request: int
    """Number of the request, unique in the run. 0: no fact answers it."""
    machine: str
    name: str
    """The sticky name."""
    key: str | None
    """The cluster-wide key, or the key of one container. None: all keys of the name."""
    wish: Allocate | None = None
    """None: a release."""
    remote: bool = False
    """Whether the daemon passes the release on to all members."""


@dataclass(frozen=True, slots=True)
class NameAnswered:
    """The end of a `NameAsked`. A release has none while a member may still get it."""

    when: float
    request: int
    addresses: tuple[tuple[RingId, Range], ...] = ()
    """Empty: a release, a refusal, or no answer."""
    durable: bool = False


RecordKind: TypeAlias = Literal["ordinary", "cluster", "sticky"]
"""A durable key of one node, a durable cluster-wide key, or a sticky name."""


@dataclass(frozen=True, slots=True)
class RecordAsked:
    """A client asked a daemon to allocate or release a durable record. Each key has one request at a time."""

    when: float
    key: str
    """The key or the sticky name, which is unique in the run."""
    kind: RecordKind
    machine: str
    give: bool
    """False: release."""


@dataclass(frozen=True, slots=True)
class RecordAnswered:
    """The end of a `RecordAsked`."""

    when: float
    key: str
    addresses: tuple[tuple[RingId, Range], ...] | None
    """Empty: the release succeeded. None: the request failed, or got no response."""
    holders: frozenset[str] = frozenset()
    """The machines whose daemons allocated or released the record, according to the response."""
    is_healthy: bool = False
    """Whether the cluster was healthy throughout the request, and had been for a while before it."""
    detail: str = ""
    """Why the request failed."""


class Holding(NamedTuple):
    """A durable allocation or a sticky name that a daemon lists."""

    machine: str
    key: str
    """The key, or the sticky name."""
    addresses: tuple[tuple[RingId, Range], ...]


@dataclass(frozen=True, slots=True)
class Replicated:
    """
    The cluster has been healthy for long enough to replicate everything that happened until `since`.

    Healthy means that two or more daemons serve, all members run and are connected, and every identity that
    was lost has been removed.
    """

    when: float
    since: float
    holdings: tuple[Holding, ...]
    """What all daemons list now."""


class Configuration(NamedTuple):
    """The result of all decisions, as a daemon shows it."""

    decisions: int
    """The number of the last one."""
    electors: tuple[Peer, ...] = ()
    pools: tuple[Pool, ...] = ()
    networks: tuple[str, ...] = ()
    removed: tuple[Peer, ...] = ()
    closed: tuple[Peer, ...] = ()


@dataclass(frozen=True, slots=True)
class View:
    """What one running daemon shows when it is asked."""

    life: Peer
    serving: bool
    rings: Mapping[RingId, tuple[Run, ...]]
    free: Mapping[str, int]
    """Addresses by pool that it owns and that are neither used nor cooling."""
    used: Mapping[str, int]
    """Addresses by pool that it owns and has allocated."""
    size: int
    """Allocatable addresses in all pools of the whole cluster."""
    unreachable: int
    """Of those, addresses whose owner it considers unreachable."""
    keys: frozenset[str]
    """Keys that hold something there."""
    alive: frozenset[str]
    """Names of the members that it considers alive, itself included."""
    outgoing: int
    """Grants that are not acknowledged yet."""
    conflicts: tuple[str, ...]
    """Sentences that describe the conflicts counted below."""
    twice: int = 0
    """Addresses that two keys hold, as far as it knows."""
    foreign: int = 0
    """Addresses in use there that other daemons own."""
    unadopted: int = 0
    """Of those, addresses whose owners have not confirmed that they reserve them."""
    lent: int = 0
    """Its own addresses that it reserves for users at other daemons."""
    withheld: int = 0
    """Its own addresses that are neither free, nor cooling, nor in use there."""
    reserved: int = 0
    """Its own free addresses that are reserved for requests for exactly that address."""
    pools: tuple[Pool, ...] | None = None
    """All pools, by name; None: it was not asked, and they are those of the beginning."""
    cooling: frozenset[str] = frozenset()
    """Names of pools of which it has cooling addresses."""
    profiles: Mapping[str, bytes] | None = None
    """Those of the members that it considers alive, unless they are empty. None: its release has none."""
    configuration: Configuration | None = None
    """None: it was not asked, or belongs to no cluster."""
    names: frozenset[tuple[str, str]] = frozenset()
    """The sticky names for which it has addresses, each after its network."""
    durable: frozenset[tuple[tuple[tuple[RingId, Range], ...], str]] = frozenset()
    """The addresses and keys of its durable allocations without a TTL, except those of sticky names."""


@dataclass(frozen=True, slots=True)
class Observed:
    """What every running daemon shows at one moment."""

    when: float
    views: Mapping[str, View]
    """By machine."""
    settled: bool = False
    """Whether all faults are over, all remaining daemons run, and they have had time to agree."""
    gone: frozenset[str] = frozenset()
    """Machines that will not come back."""
    reach: Mapping[str, frozenset[str]] = field(default_factory=dict)
    """By machine: those with which it could exchange packets both ways since the previous observation."""
    paused: frozenset[str] = frozenset()
    """Machines whose daemon is stopped for a while."""
    replicated: bool = False
    """Whether two or more daemons run, are connected, and have had time to replicate their records."""


@dataclass(frozen=True, slots=True)
class Quiet:
    """The running daemons have a quorum, and have had time to adapt to the members that are down."""

    when: float
    electors: tuple[Peer, ...]
    live: frozenset[Peer]
    new_electors: int
    """The number of electors that a new cluster of the live members would have."""
    unmarked: frozenset[Peer]
    """The members that are down, and neither removed nor marked as absent."""


@dataclass(frozen=True, slots=True)
class Changing:
    """
    An operator asked a daemon to change a pool.

    `Changed` or `Refused` answers it; after `Vanished` the change may still be made.
    """

    when: float
    request: int
    """Number of the request, unique in the run."""
    name: str
    wanted: Pool | None
    """The new definition of the pool; None: delete the pool of that name."""
    only_adds: bool = False
    """Whether it creates a pool that is not nested, or only adds ranges to one."""
    is_repeat: bool = False
    """Whether the operator believes that the pool is `wanted` already. Such a request changes nothing."""


@dataclass(frozen=True, slots=True)
class Changed:
    """The answer to a `Changing`: the change is decided."""

    when: float
    request: int
    pool: Pool | None
    """The pool's definition now; None: it was deleted."""


@dataclass(frozen=True, slots=True)
class Connected:
    """
    From now on most electors are connected, and nothing fails but nodes that are away.

    Pools have room, and clients and operators ask only for what is possible.
    """

    when: float
    holds: bool = True
    """False: this ends now."""


@dataclass(frozen=True, slots=True)
class Reachable:
    """From now on most electors run, and no packet is lost. Operators ask only for what is possible."""

    when: float
    round_trip_s: float = 0.0
    """The longest round trip, if it is more than that of a local network."""
    holds: bool = True
    """False: this ends now."""


@dataclass(frozen=True, slots=True)
class Began:
    """The first fact: the pools with which the cluster was configured."""

    when: float
    pools: tuple[Pool, ...]


Fact: TypeAlias = (
    Began
    | Asked
    | Given
    | Taken
    | Refused
    | Vanished
    | Emptied
    | Forgot
    | Owns
    | Elected
    | Down
    | Condemned
    | Removed
    | Quiet
    | Changing
    | Changed
    | Connected
    | Reachable
    | Departed
    | Moved
    | NameAsked
    | NameAnswered
    | RecordAsked
    | RecordAnswered
    | Replicated
    | Observed
)
