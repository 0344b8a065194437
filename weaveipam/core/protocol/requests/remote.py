"""Requests to other members, for a client that asks any daemon about the whole cluster."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Annotated, TypeAlias

from ring.address import Family, Range
from ring.limits import Between, Count
from ring.ring import Peer
from weaveipam.core.protocol.decisions import RecordPage
from weaveipam.core.protocol.marks import Sentence, Since
from weaveipam.core.protocol.requests.allocation import Allocations, GetAllocations, Release, Released
from weaveipam.core.protocol.requests.conflicts import Problem
from weaveipam.core.protocol.requests.history import GetHistory, History
from weaveipam.core.protocol.requests.network import Inspection, NodeNetwork
from weaveipam.core.protocol.requests.pools import PoolPage
from weaveipam.core.protocol.values import Endpoint, MemberState, RingId


@dataclass(frozen=True, slots=True)
class GetReport:
    """Asks how a member is, and how full its part of the pools is."""

    check: bool = False
    """Whether to look for problems as well, as `GetCheck` does."""
    all_pools: bool = False
    """Whether to count pools as well of which it owns nothing."""
    inspection: Inspection | None = None
    """Asks for the state of the network as well. Repeat the request while the answer says `inspecting`."""
    page: Annotated[PoolPage | None, Since(4)] = None
    """The pools to count and to check. Problems of no single pool are in the first page."""


@dataclass(frozen=True, slots=True)
class PoolCount:
    """The addresses of a pool that one member owns, in one family."""

    pool: str
    family: Family
    size: Count
    """Addresses of the whole cluster that can be allocated."""
    owned: Count
    """Addresses of `size` that the member owns."""
    used: Count
    """Addresses of `owned` that are allocated."""
    cooling: Count
    """Addresses of `owned` that were released and are cooling down."""
    free: Count
    """Addresses of `owned` that any request can get."""
    reserved: Count = 0
    """Addresses of `size` that only requests for exactly this address, or in its name, can get."""
    refill_below: int = 0
    """With fewer free addresses, the member asks others for more. 0: it never does."""


@dataclass(frozen=True, slots=True)
class MemberReport:
    """Answers `GetReport`."""

    version: str
    """The release that the member runs."""
    state: str
    """As in `Status`."""
    why_not_ready: Sentence
    counts: tuple[PoolCount, ...]
    """Sorted by pool and family."""
    keys: tuple[str, ...] = ()
    """Ids of the keys that it accepts, the one in use first. Empty: packets are not encrypted."""
    options: tuple[tuple[str, str], ...] = ()
    """Options that all members should have in common."""
    problems: tuple[Problem, ...] = ()
    network: NodeNetwork | None = None
    """None if it was not requested."""
    inspecting: bool = False
    """Whether the inspection is under way. Findings are then those from before it."""
    last_pool: Annotated[str, Since(4)] = ""
    """The end of this page, if more may follow."""


@dataclass(frozen=True, slots=True)
class GetReplicas:
    """Asks an elector or a standby for the records that it stores of another member, as a `RecordPage`."""

    node: str
    after: tuple[RingId, Range] | None = None
    """`RecordPage.continues_after` of the previous page."""


@dataclass(frozen=True, slots=True)
class Claims:
    """Asks a member to restore allocations. Without any, it only shows that the member is able to."""

    bodies: tuple[Annotated[bytes, Between(1, 1 << 24)], ...]
    """The JSON of each request, as for `POST /v1/allocations`."""
    dry_run: bool = False
    release: bool = False
    """Whether to release each key afterwards, which leaves its sticky name idle."""


@dataclass(frozen=True, slots=True)
class ClaimResults:
    """Answers `Claims`."""

    refusals: tuple[Refused | None, ...]
    """One entry for each claim; None if it has succeeded."""


@dataclass(frozen=True, slots=True)
class ClaimsWanted:
    """Notifies the daemon that a member has sent `Claims`. Respond with `ClaimsDone`."""

    claims: Claims
    sender: Peer
    number: int
    asker: Endpoint | None
    """None: this daemon is the sender."""


@dataclass(frozen=True, slots=True)
class ClaimsDone:
    """The results for a `ClaimsWanted`, which the node passes on. Its answer is the same results."""

    wanted: ClaimsWanted
    results: ClaimResults


QuickRequest: TypeAlias = GetAllocations | Release | GetReport | GetReplicas
"""Requests of members that a node answers from its memory."""
MemberRequest: TypeAlias = QuickRequest | GetHistory | Claims
"""The requests that one member can send to another one."""
MemberReply: TypeAlias = (
    "Allocations | Released | MemberReport | History | RecordPage | ClaimResults | Refused"
)
"""The answers to a `MemberRequest`."""


@dataclass(frozen=True, slots=True)
class AskMembers:
    """
    Sends one request to several members, and answers it here if this daemon is among them.

    `MemberResponses` answers it, once all of them have answered or `wait_s` is over.
    """

    request: MemberRequest | None
    """None: ask nothing, and list the members as silent."""
    names: tuple[str, ...] = ()
    """
    The members to ask.

    Empty: those that can know the answer. For an address these are its owner, and the daemon where it is in
    use if that is another one. For everything else these are all members.
    """
    wait_s: float = 2.0


@dataclass(frozen=True, slots=True)
class Refused:
    """A member refuses the request, or cannot answer it."""

    reason: str
    """The value of a `Reason`. A later release may have others."""
    detail: Sentence


@dataclass(frozen=True, slots=True)
class MemberResponse:
    """The answer of one member."""

    peer: Peer
    response: MemberReply


@dataclass(frozen=True, slots=True)
class SilentMember:
    """A member that may know more, and has not answered."""

    peer: Peer
    state: MemberState
    since_s: float
    """Seconds since this daemon sees it in this state. 0: not known, as for an earlier identity."""
    earlier: bool = False
    """Whether its daemon has a later identity, and so may run."""
    closed: bool = False
    """Whether its removal is decided, and its addresses are not freed yet."""
    advice: str = ""
    """Advice about all the silent members of the answer. Empty if this one seems to run."""


@dataclass(frozen=True, slots=True)
class MemberResponses:
    """Answers `AskMembers`."""

    responses: tuple[MemberResponse, ...]
    """Sorted by peer."""
    silent: tuple[SilentMember, ...]
    """Sorted by peer. Empty: the answer is complete."""
