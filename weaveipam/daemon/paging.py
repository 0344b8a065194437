"""
Fetches large responses from the node page by page, so that other clients are served in between.

The combined response is not an atomic snapshot. But it contains every pool or allocation that existed for the
whole time between the first and the last page.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence
from dataclasses import replace
from itertools import chain
from typing import TypeVar

from ring.ring import Peer
from weaveipam.core.protocol.requests import Ask, Request, Response
from weaveipam.core.protocol.requests.allocation import Allocations, GetAllocations
from weaveipam.core.protocol.requests.pools import GetPools, PoolList, PoolPage
from weaveipam.core.protocol.requests.remote import (
    AskMembers,
    GetReport,
    MemberReport,
    MemberResponse,
    MemberResponses,
)
from weaveipam.core.protocol.requests.status import GetStatus, Status

T = TypeVar("T")

POOLS = 200
ALLOCATIONS = 2000
"""The number of pools or allocations per page. The node takes about 10 ms to produce a page."""
TURNS = 8
"""Enough event loop iterations to accept a new connection, read its request, and respond to it."""


async def yield_to_clients() -> None:
    """Yields to the event loop for long enough to serve clients that have connected in the meantime."""
    for _ in range(TURNS):
        await asyncio.sleep(0)


async def in_chunks(items: Sequence[T], size: int) -> AsyncIterator[Sequence[T]]:
    """Yields `items` in chunks of `size`, and lets other clients be served between chunks."""
    for start in range(0, len(items), size):
        if start:
            await yield_to_clients()
        yield items[start : start + size]


async def ask_in_pages(ask: Ask, request: Request) -> Response:
    """
    Sends a request to the node like `ask`, but fetches potentially large responses in pages.

    If the node rejects the request for any page, that refusal is returned.
    """
    match request:
        case GetStatus(only_pools=None) | GetPools(only=None):
            return await _fetch_pools(ask, request)
        case GetAllocations(limit=None):
            return await _fetch_allocations(ask, request)
        case GetReport():
            return await _fetch_report(ask, request)
        case AskMembers(GetReport() as query):
            return await _fetch_member_reports(ask, request, query)
        case _:
            return await ask(request)


async def _fetch_pools(ask: Ask, request: GetStatus | GetPools) -> Response:
    first = await ask(replace(request, page=PoolPage("", POOLS)))
    if not isinstance(first, Status | PoolList):
        return first
    pages = [first.pools]
    while len(pages[-1]) == POOLS:
        await yield_to_clients()
        page = await ask(GetPools(page=PoolPage(pages[-1][-1].pool.name, POOLS)))
        if not isinstance(page, PoolList):
            return page
        pages.append(page.pools)
    return replace(first, pools=tuple(chain(*pages)))


async def _fetch_allocations(ask: Ask, request: GetAllocations) -> Response:
    pages: list[Allocations] = []
    while isinstance(page := await ask(replace(request, limit=ALLOCATIONS)), Allocations):
        if not (pages or page.more):
            return page
        pages.append(page)
        if not page.more:
            allocations = chain.from_iterable(part.allocations for part in pages)
            left_s = chain.from_iterable(
                part.expires_in_s or (None,) * len(part.allocations) for part in pages
            )
            return replace(page, allocations=tuple(allocations), expires_in_s=tuple(left_s))
        request = replace(request, after=page.cursor)
        await yield_to_clients()
    return page


async def _fetch_report(ask: Ask, query: GetReport) -> Response:
    pages: list[MemberReport] = []
    after = ""
    while isinstance(page := await ask(_next_page_query(query, after)), MemberReport):
        pages.append(page)
        if not page.last_pool:
            return _merge_pages(pages)
        after = page.last_pool
        await yield_to_clients()
    return page


async def _fetch_member_reports(ask: Ask, request: AskMembers, query: GetReport) -> Response:
    """
    Fetches all pages of each member's report.

    A member that stops responding before its last page is listed as unreachable, and its other pages are
    dropped.
    """
    pages: dict[Peer, list[MemberReport]] = {}
    finished_responses: list[MemberResponse] = []
    silent = {}
    # The members to query next, by the pool after which their next page starts. For the first page, an empty
    # list means all members.
    names_by_cursor = {"": [*request.names]}
    while names_by_cursor:
        names = names_by_cursor.pop(after := min(names_by_cursor))
        replies = await ask(replace(request, request=_next_page_query(query, after), names=tuple(names)))
        if not isinstance(replies, MemberResponses):
            return replies
        silent.update({member.peer: member for member in replies.silent})
        for response in replies.responses:
            peer, page = response.peer, response.response
            if not isinstance(page, MemberReport):
                finished_responses.append(response)
            elif after and peer not in pages:
                # The member has taken a new identity, so start again from its first page.
                names_by_cursor.setdefault("", []).append(peer.name)
            elif page.last_pool > after:
                pages.setdefault(peer, []).append(page)
                names_by_cursor.setdefault(page.last_pool, []).append(peer.name)
            else:
                finished_responses.append(MemberResponse(peer, _merge_pages([*pages.pop(peer, ()), page])))
        await yield_to_clients()
    finished_responses.sort(key=lambda response: response.peer)
    return MemberResponses(tuple(finished_responses), tuple(silent[peer] for peer in sorted(silent)))


def _next_page_query(query: GetReport, pool: str) -> GetReport:
    """Returns the query for the page that follows `pool`. Only the first page starts an inspection."""
    return replace(query, page=PoolPage(pool, POOLS), inspection=None if pool else query.inspection)


def _merge_pages(pages: Sequence[MemberReport]) -> MemberReport:
    """Merges the pages of a report into the first page."""
    counts = tuple(count for page in pages for count in page.counts)
    problems = dict.fromkeys(problem for page in pages for problem in page.problems)
    return replace(pages[0], counts=counts, problems=tuple(problems), last_pool="")
