"""Forwards queries to the members for the routes under `/v1/cluster`, and converts their responses."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime

from ring.ring import Peer
from weaveipam.client import responses
from weaveipam.core.protocol.requests import Ask
from weaveipam.core.protocol.requests.allocation import Allocations, GetAllocations, Released
from weaveipam.core.protocol.requests.remote import (
    AskMembers,
    MemberResponse,
    MemberResponses,
    Refused,
    SilentMember,
)
from weaveipam.core.protocol.values import Allocation, MemberState
from weaveipam.daemon.documents import allocation_document, identity
from weaveipam.daemon.queries.refusals import NodeRefusalError, expect_response

PAGE = 250
"""The number of allocations that a member sends per page."""
CONCURRENT_MEMBERS_MAX = 16
"""The number of members whose first page is requested concurrently."""


@dataclass(frozen=True, slots=True)
class MemberQueries:
    """Queries the members through this daemon's node."""

    ask: Ask

    async def choose_peers(
        self, node: str | None, *, everywhere: bool
    ) -> tuple[list[Peer], list[responses.SilentMember]]:
        """
        Returns the members to query, and the dead or departed members that may still have allocations.

        Args:
            node: The only member to query, or None.
            everywhere: Whether to query all members if `node` is None. Otherwise both lists are empty.
        """
        if node is not None:
            return [Peer(node, 0)], []  # members are addressed by name, so the incarnation is ignored
        if not everywhere:
            return [], []  # `fetch_pages` then queries the owners of the range
        # Without a query, no member is contacted, so all of them are listed as `silent`.
        members = (await self.ask_members(AskMembers(None))).silent
        reachable = [member.peer for member in members if member.state <= MemberState.SUSPECT]
        return reachable, [
            _silent_document(member) for member in members if member.state > MemberState.SUSPECT
        ]

    async def fetch_pages(
        self, peers: Sequence[Peer], query: GetAllocations, wait_s: float
    ) -> AsyncIterator[MemberResponses]:
        """
        Yields all pages of allocations from each member.

        If `peers` is empty, it queries the members that may have allocations in the query's range.
        """
        async for first in self._fetch_first_pages(peers, query, wait_s):
            yield first
            for response in first.responses:
                async for later in self._fetch_later_pages(response, query, wait_s):
                    yield later

    async def _fetch_first_pages(
        self, peers: Sequence[Peer], query: GetAllocations, wait_s: float
    ) -> AsyncIterator[MemberResponses]:
        """Yields each member's first page. The requests run concurrently, so that delays do not add up."""
        if len(peers) <= 1:  # with a single query, a refusal can be returned to the client as it is
            yield await self.ask_members(AskMembers(query, tuple(peer.name for peer in peers), wait_s))
            return
        for start in range(0, len(peers), CONCURRENT_MEMBERS_MAX):
            chunk = peers[start : start + CONCURRENT_MEMBERS_MAX]
            for page in await asyncio.gather(*(self._fetch_page(peer, query, wait_s) for peer in chunk)):
                yield page

    async def _fetch_later_pages(
        self, response: MemberResponse, query: GetAllocations, wait_s: float
    ) -> AsyncIterator[MemberResponses]:
        """Yields the pages that follow a member's first page."""
        while isinstance(response.response, Allocations) and response.response.more:
            replies = await self._fetch_page(
                response.peer, replace(query, after=response.response.cursor), wait_s
            )
            yield replies
            if not replies.responses:
                return
            response = replies.responses[0]

    async def _fetch_page(self, peer: Peer, query: GetAllocations, wait_s: float) -> MemberResponses:
        """Fetches one page from a member. A local refusal is returned as that member's response."""
        try:
            return await self.ask_members(AskMembers(query, (peer.name,), wait_s))
        except NodeRefusalError as error:
            refused = Refused(error.refusal.reason.value, error.refusal.detail)
            return MemberResponses((MemberResponse(peer, refused),), ())

    async def ask_members(self, request: AskMembers) -> MemberResponses:
        """Forwards a request to members. Raises NodeRefusalError."""
        return await expect_response(self.ask, request, MemberResponses)


def allocation_documents(
    response: MemberResponse, keep: Callable[[Allocation], bool] | None = None
) -> Iterator[responses.Allocation]:
    """Yields the allocations of a response that `keep` accepts, as JSON documents with the member's name."""
    now = datetime.now(UTC)
    match response.response:
        case Allocations(allocations, left_s):
            lifetimes = left_s or (None,) * len(allocations)
        case Released(allocations):
            lifetimes = (None,) * len(allocations)
        case _:
            return
    for allocation, lifetime_s in zip(allocations, lifetimes, strict=True):
        if keep is None or keep(allocation):
            yield allocation_document(allocation, lifetime_s, now, response.peer)


def unanswered_members(replies: MemberResponses) -> list[responses.SilentMember]:
    """Returns the members that did not respond, or that rejected the request."""
    refused: list[responses.SilentMember] = [
        {
            **identity(response.peer),
            "state": "alive",
            "seconds_in_state": None,
            "why": response.response.detail,
            "earlier": False,
            "closed": False,
            "advice": "",
        }
        for response in replies.responses
        if isinstance(response.response, Refused)
    ]
    return refused + [_silent_document(member) for member in replies.silent]


def _silent_document(member: SilentMember) -> responses.SilentMember:
    return {
        **identity(member.peer),
        "state": member.state.name.lower(),
        "seconds_in_state": round(member.since_s, 3),
        "why": "it did not answer",
        "earlier": member.earlier,
        "closed": member.closed,
        "advice": member.advice,
    }
