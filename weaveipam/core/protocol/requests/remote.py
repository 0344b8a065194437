"""
Requests that a daemon forwards to other members, so that any daemon can serve cluster-wide queries.

`AskMembers` sends one `MemberRequest` to several members, and collects their responses. A member that does
not respond is listed as *silent*. A *claim* allocates specific addresses to a key, and is used to restore a
backup on the member that had those addresses.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Annotated, TypeAlias

from ring.address import Family, Range
from ring.limits import Between, Count
from ring.ring import Peer
from weaveipam.core.protocol.decisions import RecordPage
from weaveipam.core.protocol.field_flags import Sentence
from weaveipam.core.protocol.findings import Problem
from weaveipam.core.protocol.requests.allocation import Allocations, GetAllocations, Release, Released
from weaveipam.core.protocol.requests.history import GetHistory, History
from weaveipam.core.protocol.requests.network import Inspection, NodeNetwork
from weaveipam.core.protocol.requests.pledges import GetPledge, Pledge
from weaveipam.core.protocol.requests.pools import PoolPage
from weaveipam.core.protocol.values import Endpoint, MemberState, RingId


@dataclass(frozen=True, slots=True)
class GetReport:
    """Requests a member's state, and the usage of its share of the pools."""

    check: bool = False
    """Whether to also check for problems, as `GetCheck` does."""
    all_pools: bool = False
    """Whether to also count the pools in which the member owns nothing."""
    inspection: Inspection | None = None
    """Also requests a network inspection. Repeat the request while the response has `inspecting` set."""
    page: PoolPage | None = None
    """The page of pools to count and check. Problems that concern no pool are on the first page."""
    pools: tuple[str, ...] | None = None
    """
    The only pools to count and check, instead of `page`. Unknown names are ignored.

    COMPAT(0.13.0, running): that release ignores the field, so its report covers other pools too.
    """


@dataclass(frozen=True, slots=True)
class PoolCount:
    """The usage of one member's share of a pool in one address family, counted in addresses."""

    pool: str
    family: Family
    size: Count
    """The allocatable addresses in the whole cluster."""
    owned: Count
    """The part of `size` that the member owns."""
    used: Count
    """The part of `owned` that is allocated."""
    cooling: Count
    """The part of `owned` that was released and is cooling down."""
    free: Count
    """The part of `owned` that any request can get."""
    reserved: Count = 0
    """The part of `size` that is reserved for requests with that specific address, or with its name."""
    refill_below: int = 0
    """The number of free addresses below which the member requests more, or 0 if it never does."""


@dataclass(frozen=True, slots=True)
class MemberReport:
    """The response to `GetReport`."""

    version: str
    """The release that the member runs."""
    state: str
    """The member's `Status.state`."""
    why_not_ready: Sentence
    counts: tuple[PoolCount, ...]
    """Sorted by pool and family."""
    keys: tuple[str, ...] = ()
    """The IDs of the member's encryption keys, with the sending key first. `plain` means no encryption."""
    options: tuple[tuple[str, str], ...] = ()
    """The names and values of the options that should be the same on all members."""
    problems: tuple[Problem, ...] = ()
    network: NodeNetwork | None = None
    """The state of the member's network, or None if no inspection was requested."""
    inspecting: bool = False
    """Whether the inspection is still in progress. If so, the findings are those from before it started."""
    last_pool: str = ""
    """The name of the last pool on this page, if more pages may follow."""


@dataclass(frozen=True, slots=True)
class GetReplicas:
    """Requests a `RecordPage` of the replicas that a member stores for the allocations of `node`."""

    node: str
    after: tuple[RingId, Range] | None = None
    """The `continues_after` of the previous page."""


@dataclass(frozen=True, slots=True)
class Claims:
    """Asks a member to restore allocations. An empty request only tests whether the member supports this."""

    bodies: tuple[Annotated[bytes, Between(1, 1 << 24)], ...]
    """The JSON body of each request, in the format of `POST /v1/allocations`."""
    dry_run: bool = False
    release: bool = False
    """Whether to release each key afterwards, so that only its sticky name reserves the addresses."""


@dataclass(frozen=True, slots=True)
class ClaimResults:
    """The response to `Claims`."""

    refusals: tuple[Refused | None, ...]
    """For each claim, why it was rejected, or None if it succeeded."""


@dataclass(frozen=True, slots=True)
class ClaimsRequested:
    """Notifies the daemon that a member has sent `Claims`. The daemon responds with `ClaimsDone`."""

    claims: Claims
    sender: Peer
    number: int
    """The ID of the `RemoteRequest`."""
    asker: Endpoint | None
    """The endpoint of the member that asked, or None if this daemon asked."""


@dataclass(frozen=True, slots=True)
class ClaimsDone:
    """The results of a `ClaimsRequested`, which the node forwards to the asker and echoes as its response."""

    wanted: ClaimsRequested
    results: ClaimResults


QuickRequest: TypeAlias = GetAllocations | Release | GetReport | GetReplicas | GetPledge
"""The member requests that a node can serve from memory."""
MemberRequest: TypeAlias = QuickRequest | GetHistory | Claims
"""The requests that one member can send to another."""
MemberReply: TypeAlias = (
    "Allocations | Released | MemberReport | History | RecordPage | ClaimResults | Pledge | Refused"
)
"""The responses to a `MemberRequest`."""


@dataclass(frozen=True, slots=True)
class AskMembers:
    """
    Sends a request to several members. If this daemon is among them, it handles the request locally.

    The response is `MemberResponses`, once all members have responded or `wait_s` has elapsed.
    """

    request: MemberRequest | None
    """The request to send. If it is None, nothing is sent, and all the members are listed as silent."""
    names: tuple[str, ...] = ()
    """
    The members to ask.

    By default, these are the members that can have a result. For a request about an address, they are its
    owner and the daemon at which it is in use. For any other request, they are all members.
    """
    wait_s: float = 2.0


@dataclass(frozen=True, slots=True)
class Refused:
    """A member's error response: it has rejected the request, or cannot serve it."""

    reason: str
    """The value of a `Reason`. It is a string because a later release may add values."""
    detail: Sentence


@dataclass(frozen=True, slots=True)
class MemberResponse:
    """The response of one member."""

    peer: Peer
    response: MemberReply


@dataclass(frozen=True, slots=True)
class SilentMember:
    """A member that has not responded, so the results may be incomplete."""

    peer: Peer
    state: MemberState
    since_s: float
    """
    How many seconds this daemon has seen the member in this state.

    It is 0 if that is unknown, as for an earlier identity.
    """
    earlier: bool = False
    """Whether the member's daemon has a newer identity, and so may be running."""
    closed: bool = False
    """Whether the member's removal is decided, but its addresses are not reclaimed yet."""
    advice: str = ""
    """Advice about all silent members in the response. Empty if this member appears to be running."""


@dataclass(frozen=True, slots=True)
class MemberResponses:
    """The response to `AskMembers`."""

    responses: tuple[MemberResponse, ...]
    """Sorted by peer."""
    silent: tuple[SilentMember, ...]
    """The members that have not responded, sorted by peer. If there are none, the results are complete."""
