"""
Forwards a client's request to other members, for example to find or release allocations, or get reports.

The daemon that receives the client's request is the *asker*, and tracks the request as an *inquiry*. It sends
the request to the members that may have relevant data, and retransmits it until they reply. It responds to
the client when all reachable members have replied, or when the client's deadline expires. The response also
lists the *silent* members, which have not replied, so that the client can see that it is incomplete.

Sticky names and cluster-wide keys are looked up by their hidden *name address* (see `protocol.name_pools`).
Such a lookup can succeed even if the owner of that address is silent. If the name is unused, a consensus
decision reassigns it to a reachable member (see `replication.name_claims`), and the new owner replies.

Any member may release the addresses of any other member. Members trust each other, because they all have the
cluster's encryption keys.
"""

from __future__ import annotations

import math
from collections import OrderedDict
from collections.abc import Callable, Collection, Iterable
from dataclasses import dataclass, field
from functools import partial
from random import Random
from typing import TypeAlias

from ring.address import Family, Range
from ring.ring import Peer
from weaveipam.core.gossip.members import Members
from weaveipam.core.protocol.decisions import RecordPage
from weaveipam.core.protocol.effects import Notify, Reply, SendMessage, Step
from weaveipam.core.protocol.messages import Header
from weaveipam.core.protocol.messages.remote import RemoteMessage, RemoteRequest, RemoteResponse
from weaveipam.core.protocol.refusals import Cause
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.requests.allocation import Allocations, GetAllocations, Release, Released
from weaveipam.core.protocol.requests.history import GetHistory, History, HistoryRead, ReadHistory
from weaveipam.core.protocol.requests.pledges import GetPledge, Pledge
from weaveipam.core.protocol.requests.remote import (
    AskMembers,
    ClaimResults,
    Claims,
    ClaimsDone,
    ClaimsRequested,
    GetReplicas,
    GetReport,
    MemberReply,
    MemberReport,
    MemberRequest,
    MemberResponse,
    MemberResponses,
    QuickRequest,
    Refused,
    SilentMember,
)
from weaveipam.core.protocol.values import NAMES, Endpoint, MemberState
from weaveipam.core.protocol.wording import did_you_mean
from weaveipam.core.replication.name_claims import NameClaims
from weaveipam.core.replication.name_releases import NameReleases
from weaveipam.core.requests.allocation_list import present_entries
from weaveipam.core.retry import Retry
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.membership_view import as_identity, is_present
from weaveipam.core.state.name_store import Place

REPEAT_S = 0.25
"""Seconds until an unacknowledged request is retransmitted. The interval doubles each time."""
NAME_CHECK_S = 0.05
"""Seconds between checks whether a decision has reassigned the names of a silent owner."""
CACHED_REPLIES_MAX = 1024
"""How many replies to releases, and to batches of claims, are cached in case of a retransmission."""
LOCAL_REQUEST_ID = -1
"""The request ID under which this daemon serves its own share of a forwarded request. No client has it."""

LocalHandler: TypeAlias = Callable[[int, QuickRequest, float], list[Step]]
"""A function that serves a request immediately. Its steps include a `Reply` with the given request ID."""


@dataclass(slots=True)
class _Inquiry:
    """A client's request that is waiting for replies from members."""

    request_id: int
    request: MemberRequest
    deadline: float
    follows_referrals: bool
    """Whether to also query the members that replies refer to. False if the client specified the members."""
    responses: list[MemberResponse] = field(default_factory=list)
    awaiting_reply: dict[int, Peer] = field(default_factory=dict)
    """The members that have been queried and have not replied yet, by request number."""
    asked: set[Peer] = field(default_factory=set)
    retry: Retry = field(default_factory=lambda: Retry(REPEAT_S))
    name_check_at: float = math.inf
    """For a lookup of names, when to check their silent owners next."""
    awaits_decision: bool = False
    """Whether a decision may still reassign the names of a silent owner."""
    owners: set[Peer] = field(default_factory=set)
    """The owners of the names at the last check."""

    @property
    def awaits_unreachable(self) -> bool:
        """
        Whether to keep waiting for members that seem dead.

        Claims can keep a slow member so busy that it is briefly declared dead, which must not end a restore.
        """
        return self.awaits_decision or (isinstance(self.request, Claims) and bool(self.request.bodies))


class RemoteRequests:
    """
    The component that queries other members for this daemon's clients, and serves their queries in turn.

    Args:
        members: All members known through gossip.
        local: The state of this node.
        names: Determines whether the names of a silent member are in use.
        releases: Delays the responses to releases of sticky names.
        rng: The source of request numbers.
        serve_locally: Serves a request as if a local client had sent it.
    """

    def __init__(
        self,
        members: Members,
        local: LocalState,
        names: NameClaims,
        releases: NameReleases,
        rng: Random,
        serve_locally: LocalHandler,
    ) -> None:
        self._members = members
        self._local = local
        self._names = names
        self._releases = releases
        self._rng = rng
        self._serve_locally = serve_locally
        self._inquiries: dict[int, _Inquiry] = {}
        """The inquiries in progress, by the client's request ID."""
        self._released: OrderedDict[tuple[Peer, int], RemoteResponse] = OrderedDict()
        """The replies to recent releases, by sender and request number."""
        self._claimed: OrderedDict[tuple[Peer, int], RemoteResponse | None] = OrderedDict()
        """The replies to recent batches of claims, by sender and request number. None while in progress."""

    # Requests from this daemon's clients

    def ask(self, request_id: int, request: AskMembers, now: float) -> list[Step]:
        """Sends a client's request to the members that it specifies, or else to all relevant members."""
        targets = (
            self._members_named(request.names) if request.names else self._relevant_members(request.request)
        )
        if isinstance(targets, Refusal):
            return [Reply(request_id, targets)]
        if request.request is None:
            return [Reply(request_id, MemberResponses((), self._describe_silent(targets, now)))]
        inquiry = _Inquiry(
            request_id, request.request, now + request.wait_s, follows_referrals=not request.names
        )
        self._inquiries[request_id] = inquiry
        steps = self._send(inquiry, targets, now)
        if inquiry.follows_referrals and _names_in(inquiry.request) is not None:
            inquiry.name_check_at = now + REPEAT_S
            if not all(map(self._is_present, inquiry.awaiting_reply.values())):
                steps += self._check_name_owners(inquiry, now)
        return [*steps, *self._finish(inquiry, now)]

    def _receive(self, sender: Peer, response: RemoteResponse, now: float) -> list[Step]:
        """Handles a member's reply. Late and duplicate replies are ignored."""
        inquiry = next(
            (inquiry for inquiry in self._inquiries.values() if response.request in inquiry.awaiting_reply),
            None,
        )
        if inquiry is None or inquiry.awaiting_reply[response.request] != sender:
            return []
        del inquiry.awaiting_reply[response.request]
        content: MemberReply | None = (
            response.refused or response.replicas or response.claims or response.pledge
        )
        content = content or response.allocations or response.released or response.report or response.history
        if content is None:
            content = Refused(Reason.INVALID.value, f"{sender.name} runs another release. Upgrade it.")
        return [*self._add(inquiry, sender, content, now), *self._finish(inquiry, now)]

    def cancel(self, request_id: int) -> None:
        """Abandons a request whose client has disconnected."""
        self._inquiries.pop(request_id, None)

    @property
    def wake_at(self) -> float:
        """When `wake` is next due, in seconds on the monotonic clock."""
        if not self._inquiries:
            return math.inf
        return min(
            min(inquiry.deadline, inquiry.retry.at, inquiry.name_check_at)
            for inquiry in self._inquiries.values()
        )

    def wake(self, now: float) -> list[Step]:
        """Retransmits unacknowledged requests, and responds to the clients whose deadline has passed."""
        steps: list[Step] = []
        for inquiry in list(self._inquiries.values()):
            if inquiry.name_check_at <= now < inquiry.deadline:
                steps += self._check_name_owners(inquiry, now)
            if inquiry.retry.at <= now < inquiry.deadline:
                inquiry.retry.again(now)
                for number, peer in inquiry.awaiting_reply.items():
                    steps += self._send_request(number, peer, inquiry.request)
            steps += self._finish(inquiry, now)
        return steps

    def hear(self, header: Header, message: RemoteMessage, now: float) -> list[Step]:
        """Handles a request or a reply from another member."""
        if isinstance(message, RemoteRequest):
            return self._serve(header, message, now)
        return self._receive(header.sender, message, now)

    def deliver_history(self, read: HistoryRead, now: float) -> list[Step]:
        """Delivers the allocation history to the member that requested it, which may be this one."""
        return self._deliver(_wrap_reply(read.effect.number, read.history), read.effect.asker, now)

    def finish_claims(self, done: ClaimsDone, now: float) -> list[Step]:
        """Delivers the results of a batch of claims to the member that sent it, which may be this one."""
        requested = done.wanted
        response = _wrap_reply(requested.number, done.results)
        if (requested.sender, requested.number) in self._claimed:
            self._claimed[requested.sender, requested.number] = response
        return self._deliver(response, requested.asker, now)

    def _deliver(self, response: RemoteResponse, asker: Endpoint | None, now: float) -> list[Step]:
        if asker is None:
            return self._receive(self._local.me, response, now)
        return [SendMessage(asker, response)]

    # Requests from other members

    def _serve(self, header: Header, message: RemoteRequest, now: float) -> list[Step]:
        """Serves another member's request. A retransmitted release gets the original reply again."""
        cached = self._released.get((header.sender, message.request))
        if cached is not None:
            return self._reply(header, message, cached, now)
        if message.history is not None:
            return [self._read_history(message.history, message.request, header.endpoint)]
        if message.claims is not None:
            return self._claim(
                ClaimsRequested(message.claims, header.sender, message.request, header.endpoint)
            )
        request = (
            message.replicas or message.allocations or message.release or message.report or message.pledge
        )
        if request is None:
            refused = Refused(
                Reason.INVALID.value, f"{self._local.me.name} has an earlier release. Upgrade it."
            )
            return [SendMessage(header.endpoint, RemoteResponse(message.request, refused))]
        steps, content = self._perform_locally(request, now)
        response = _wrap_reply(message.request, content)
        if message.release is not None:
            self._released[header.sender, message.request] = response
            if len(self._released) > CACHED_REPLIES_MAX:
                self._released.popitem(last=False)
        return [*steps, *self._reply(header, message, response, now)]

    def _claim(self, requested: ClaimsRequested) -> list[Step]:
        """Asks the daemon to perform a batch of claims, only once even if the request is retransmitted."""
        key = requested.sender, requested.number
        if key in self._claimed:
            response = self._claimed[key]
            return [SendMessage(requested.asker, response)] if requested.asker and response else []
        self._claimed[key] = None
        if len(self._claimed) > CACHED_REPLIES_MAX:
            self._claimed.popitem(last=False)
        return [Notify(requested)]

    def _reply(
        self, header: Header, message: RemoteRequest, response: RemoteResponse, now: float
    ) -> list[Step]:
        """Sends a reply, which first waits for the electors if it reports the release of a sticky name."""

        def refuse(refusal: Refusal) -> SendMessage:
            return SendMessage(
                header.endpoint, _wrap_reply(message.request, Refused(refusal.reason.value, refusal.detail))
            )

        send = SendMessage(header.endpoint, response)
        if message.release is None or response.released is None:
            return [send]
        return self._releases.respond(message.release, response.released, send, refuse, now)

    # Helpers

    def _members_named(self, names: Iterable[str]) -> list[Peer] | Refusal:
        """Returns the identities of the members with the given names, or a `Refusal` if a name is unknown."""
        peers: list[Peer] = []
        for name in dict.fromkeys(names):
            member = self._members.get(name)
            if member is None:
                member_names = [peer.name for peer in self._members.identities()]
                suggestion = did_you_mean(name, member_names)
                detail = f"there is no member {name}.{suggestion} To list them: weaveipam members"
                return Refusal(Reason.NOT_FOUND, detail, Cause.UNKNOWN_MEMBER, name)
            peers.append(member.peer)
        return peers

    def _relevant_members(self, request: MemberRequest | None) -> list[Peer]:
        """Returns the members to query: this daemon, and the requested addresses' owners or else all."""
        me = self._local.me
        removed = self._local.trust.is_removed
        if isinstance(request, GetAllocations) and request.place is not None:
            ring, addresses = request.place
            runs = list(self._local.rings[ring].within(addresses))
            donors = {peer for peer in map(self._local.current_holder, runs) if not removed(peer)}
            return [me, *sorted({*donors, *(run.owner for run in runs)} - {me})]
        candidates = {*self._members.identities(), *self._local.rings.owners}
        return [me, *sorted(peer for peer in candidates if peer != me and not removed(peer))]

    def _check_name_owners(self, inquiry: _Inquiry, now: float) -> list[Step]:
        """Requests a decision that reassigns the unused names of silent owners, and queries the new ones."""
        steps: list[Step] = []
        owners = self._relevant_members(inquiry.request)
        if inquiry.awaits_decision and set(owners) != inquiry.owners:
            inquiry.responses, inquiry.awaiting_reply, inquiry.asked = [], {}, set()
            steps += self._send(inquiry, owners, now)
        are_pending = [self._names.seek(place, now) for place in self._names_at_silent_owners(inquiry)]
        inquiry.owners, inquiry.awaits_decision, inquiry.name_check_at = (
            set(owners),
            any(are_pending),
            now + NAME_CHECK_S,
        )
        return steps

    def _names_at_silent_owners(self, inquiry: _Inquiry) -> list[Place]:
        """
        Returns one name address for each silent owner that may hold unused names in the requested range.

        For a range of names, the address is taken from the middle of a run of several addresses. The decision
        then takes that whole run.
        """
        place = _names_in(inquiry.request)
        assert place is not None, "only requests for names are sought"
        ring, addresses = place
        silent, name_by_owner = set(inquiry.awaiting_reply.values()), {}
        for run in self._local.rings[ring].within(addresses):
            holder, middle = self._local.current_holder(run), (run.start + run.stop) // 2
            may_be_unused = run.size > 1 and not self._is_present(holder)
            if holder in silent and (addresses.size == 1 or may_be_unused):
                name_by_owner[holder] = (ring, Range(middle, middle + 1))
        return list(name_by_owner.values())

    def _send(self, inquiry: _Inquiry, targets: Iterable[Peer], now: float) -> list[Step]:
        steps: list[Step] = []
        for peer in targets:
            if peer in inquiry.asked:
                continue
            inquiry.asked.add(peer)
            if peer == self._local.me and not isinstance(inquiry.request, GetHistory | Claims):
                done, content = self._perform_locally(inquiry.request, now)
                steps += [*done, *self._add(inquiry, peer, content, now)]
                continue
            number = self._rng.getrandbits(63)
            inquiry.awaiting_reply[number] = peer
            steps += self._send_request(number, peer, inquiry.request)
        inquiry.retry.start(now)
        return steps

    def _send_request(self, number: int, peer: Peer, request: MemberRequest) -> list[Step]:
        """Returns the steps that send a request to one member, or nothing if the member seems unreachable."""
        member = as_identity(peer, self._members)
        if member is None or not member.present:
            return []
        if peer == self._local.me and isinstance(request, GetHistory):
            return [self._read_history(request, number, None)]
        if peer == self._local.me and isinstance(request, Claims):
            return self._claim(ClaimsRequested(request, peer, number, None))
        return [SendMessage(member.endpoint, _wrap_request(number, request))]

    def _read_history(self, query: GetHistory, number: int, asker: Endpoint | None) -> ReadHistory:
        return ReadHistory(query, present_entries(self._local.allocations, query), number, asker)

    def _is_present(self, peer: Peer) -> bool:
        return is_present(peer, self._members)

    def _add(self, inquiry: _Inquiry, peer: Peer, content: MemberReply, now: float) -> list[Step]:
        """Records a member's reply, and queries any further members that the reply refers to."""
        inquiry.responses.append(MemberResponse(peer, content))
        if not (inquiry.follows_referrals and isinstance(content, Allocations)):
            return []
        others = [other for other in content.elsewhere if other not in inquiry.asked]
        return self._send(inquiry, others, now) if others else []

    def _finish(self, inquiry: _Inquiry, now: float) -> list[Step]:
        """Responds to the client at its deadline, or once no member is worth waiting for."""
        if now < inquiry.deadline and any(
            inquiry.awaits_unreachable or self._is_present(peer) for peer in inquiry.awaiting_reply.values()
        ):
            return []
        if self._inquiries.pop(inquiry.request_id, None) is None:
            return []
        silent = self._describe_silent(inquiry.awaiting_reply.values(), now)
        responses = tuple(sorted(inquiry.responses, key=lambda response: response.peer))
        reply = Reply(inquiry.request_id, MemberResponses(responses, silent))
        local_response = next(
            (response.response for response in responses if response.peer == self._local.me), None
        )
        if isinstance(inquiry.request, Release) and isinstance(local_response, Released):
            return self._releases.respond(
                inquiry.request, local_response, reply, partial(Reply, reply.request_id), now
            )
        return [reply]

    def _describe_silent(self, peers: Collection[Peer], now: float) -> tuple[SilentMember, ...]:
        unreachable = {peer for peer in peers if not self._is_present(peer)}
        advice = self._local.advise(unreachable) if unreachable else ""
        return tuple(
            self._describe_member(peer, advice if peer in unreachable else "", now) for peer in sorted(peers)
        )

    def _describe_member(self, peer: Peer, advice: str, now: float) -> SilentMember:
        member = self._members.get(peer.name)
        since = member.since if member is not None and member.peer == peer else now
        state = self._members.state_of(peer)
        return SilentMember(
            peer,
            MemberState.DEAD if state is None else state,
            max(0.0, now - since),
            earlier=member is not None and member.peer > peer,
            closed=self._local.trust.is_closed(peer),
            advice=advice,
        )

    def _perform_locally(self, request: QuickRequest, now: float) -> tuple[list[Step], MemberReply]:
        """Performs a request on this daemon, and returns its steps without the `Reply`, and the response."""
        steps = self._serve_locally(LOCAL_REQUEST_ID, request, now)
        response = next(
            step.response for step in steps if isinstance(step, Reply) and step.request_id == LOCAL_REQUEST_ID
        )
        others = [
            step for step in steps if not (isinstance(step, Reply) and step.request_id == LOCAL_REQUEST_ID)
        ]
        match response:
            case Allocations() | Released() | MemberReport() | RecordPage() | Pledge():
                return others, response
            case Refusal(reason, detail):
                return others, Refused(reason.value, detail)
            case _:
                raise AssertionError(f"{response} answers no request of a member")


def _names_in(request: MemberRequest) -> Place | None:
    """Returns the ring and range that a request asks for if they are all name addresses, or else None."""
    place = request.place if isinstance(request, GetAllocations) else None
    return place if place is not None and place[0].family is Family.V6 and NAMES.covers(place[1]) else None


def _wrap_request(number: int, request: MemberRequest) -> RemoteRequest:
    match request:
        case GetAllocations():
            return RemoteRequest(number, allocations=request)
        case Release():
            return RemoteRequest(number, release=request)
        case GetReport():
            return RemoteRequest(number, report=request)
        case GetHistory():
            return RemoteRequest(number, history=request)
        case GetReplicas():
            return RemoteRequest(number, replicas=request)
        case Claims():
            return RemoteRequest(number, claims=request)
        case GetPledge():
            return RemoteRequest(number, pledge=request)


def _wrap_reply(number: int, content: MemberReply) -> RemoteResponse:
    match content:
        case Allocations():
            return RemoteResponse(number, allocations=content)
        case Released():
            return RemoteResponse(number, released=content)
        case MemberReport():
            return RemoteResponse(number, report=content)
        case History():
            return RemoteResponse(number, history=content)
        case RecordPage():
            return RemoteResponse(number, replicas=content)
        case ClaimResults():
            return RemoteResponse(number, claims=content)
        case Pledge():
            return RemoteResponse(number, pledge=content)
        case Refused():
            return RemoteResponse(number, refused=content)
