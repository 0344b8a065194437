"""
Requests for the state of this daemon, the members, and the rings (the maps from addresses to owners).

`conflicts` explains foreign, lent and duplicate addresses.
"""

from __future__ import annotations

from dataclasses import dataclass

from ring.ring import Peer, Run
from weaveipam.core.protocol.decisions import Removal
from weaveipam.core.protocol.requests.pools import PoolPage, PoolUse
from weaveipam.core.protocol.values import Endpoint, MemberState, Pool, RingId


@dataclass(frozen=True, slots=True)
class GetStatus:
    """Requests the state of this daemon."""

    only_pools: tuple[str, ...] | None = None
    """
    If it is set, the response contains only these pools (if they exist), and omits conflicts and `closed`.

    The cost of the request then does not depend on the number of pools.
    """
    page: PoolPage | None = None
    """The page to return when all pools are listed."""


@dataclass(frozen=True, slots=True)
class GetMembers:
    """Lists the members that this daemon knows."""

    after: tuple[int, object] | None = None
    """The `revision` of an earlier response. If the changes since then are known, the response is partial."""


@dataclass(frozen=True, slots=True)
class GetRing:
    """Lists the runs of one ring, which are its address ranges with their owners."""

    ring: RingId


@dataclass(frozen=True, slots=True)
class Status:
    """The response to `GetStatus`."""

    peer: Peer
    ready: bool
    state: str
    """`forming`, `joining`, `syncing`, `ready`, `leaving` or `left`."""
    why_not_ready: str
    """One sentence, or empty if the daemon is ready."""
    cluster_id: str
    """16 hexadecimal digits, or empty while the daemon does not belong to a cluster."""
    members_alive: int
    members_total: int
    """The number of members. Like `members_alive`, it includes this daemon."""
    pools: tuple[PoolUse, ...]
    pending: int
    """The number of requests that are waiting."""
    outgoing: int
    """The number of grants that have not been acknowledged yet."""
    conflicts: tuple[str, ...]
    """Descriptions of up to 100 foreign or duplicate ranges, and of any conflicts with other clusters."""
    version: str
    sealed: bool = False
    """Whether the daemon sends and accepts only encrypted packets."""
    foreign: int = 0
    """The number of addresses that are in use at this daemon, but owned by other daemons."""
    unprotected: int = 0
    """The number of foreign addresses that their owners do not yet protect from being allocated again."""
    lent: int = 0
    """The number of this daemon's addresses that are in use at other daemons."""
    duplicates: int = 0
    """The number of addresses that two keys use at the same time."""
    closed: tuple[Peer, ...] = ()
    """The identities whose removal is decided, but that still own addresses, sorted."""
    disk_confirmed: bool = True
    """The opposite of `Readiness.may_be_outdated`."""
    is_in_minority: bool = False
    """Whether the disk is unconfirmed because only unconfirmed members, and no majority, have responded."""


@dataclass(frozen=True, slots=True)
class MemberView:
    """A member, as seen by this daemon."""

    peer: Peer
    endpoint: Endpoint
    state: MemberState
    seconds_in_state: float
    owned: int
    """The number of addresses that the member owns, in all rings."""
    is_self: bool
    removed: bool = False
    """Whether the member has been removed from the cluster."""
    closed: bool = False
    """Whether the member's removal is decided, but its addresses are not reclaimed yet."""
    profile: bytes = b""
    """The member's description of its host, or empty if it is unknown."""
    is_in_gossip: bool = True
    """
    False for a member that is known only from stored state, and that partial lists therefore omit.

    It counts as dead since this daemon started. Its endpoint has an empty host if the two have never met.
    """


@dataclass(frozen=True, slots=True)
class MemberList:
    """The response to `GetMembers`, sorted by name and incarnation."""

    members: tuple[MemberView, ...]
    removed: tuple[Removal, ...] = ()
    """The decided removals, including those of members that gossip has forgotten."""
    revision: tuple[int, object] | None = None
    """An opaque value for `GetMembers.after`."""
    is_partial: bool = False
    """Whether `members` has only those whose entry or profile has changed. Their `owned` is 0."""


@dataclass(frozen=True, slots=True)
class GetServicePools:
    """Lists the pools for Kubernetes Services, without counting their addresses."""

    with_groups: bool = False
    """Whether to include the pool that contains the ranges of PureLB ServiceGroups."""


@dataclass(frozen=True, slots=True)
class ServicePools:
    """The response to `GetServicePools`."""

    pools: tuple[Pool, ...]
    labels: tuple[tuple[str, str], ...]
    """This node's labels, sorted. The node selectors of the pools are matched against them."""
    electors: tuple[Peer, ...] = ()
    """The voting members, which withdraw the ranges that are no longer for Services."""


@dataclass(frozen=True, slots=True)
class RingView:
    """The response to `GetRing`, with the ring's runs (if any) in ascending order."""

    ring: RingId
    runs: tuple[Run, ...]


@dataclass(frozen=True, slots=True)
class GetFormationStatus:
    """Requests this daemon's progress in forming or joining a cluster. It is cheap enough for polling."""


@dataclass(frozen=True, slots=True)
class UnformedPeer:
    """Another daemon that belongs to no cluster, and is only configured to join one."""

    peer: Peer
    endpoint: Endpoint
    at: float
    """When the daemon last responded, on the clock of `FormationStatus.now`."""


@dataclass(frozen=True, slots=True)
class FormationStatus:
    """The response to `GetFormationStatus`."""

    now: float
    """The current time, in seconds on the node's monotonic clock."""
    peer: Peer
    endpoint: Endpoint
    cluster_id: str
    """16 hexadecimal digits, or empty while the daemon does not belong to a cluster."""
    others_alive: int
    """The number of other members that this daemon considers alive."""
    unformed_peers: tuple[UnformedPeer, ...]
    """The unformed daemons that have responded, sorted by name. Empty once this daemon is in a cluster."""
    checked_at: float = 0.0
    """When a cluster-wide `check` last queried this daemon's problems and keys, or 0 if none has."""
    is_listening: bool = False
    """Whether the daemon forms no cluster yet, because an existing one may still contact it."""
    undecrypted_from: Endpoint | None = None
    """The source of the last packet that the daemon could not decrypt while it lacked its cluster's key."""
