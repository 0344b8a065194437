"""
The internal routes that `weaveipam backup` uses.

`/v1/cluster/restore` recreates allocations from a backup on any member.

`/v1/cluster/replicas` lets a backup include a member that is down. Each member replicates its durable
allocations and sticky names to the electors (the voting members), so this route reads the copies there.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Sequence
from functools import partial

from aiohttp import web

from ring.ring import Peer
from weaveipam.client import responses
from weaveipam.config.file_formats import parse_body
from weaveipam.core.protocol.decisions import RecordPage
from weaveipam.core.protocol.requests import Ask, Reason, Refusal
from weaveipam.core.protocol.requests.membership import DecisionProgress, GetDecisionProgress
from weaveipam.core.protocol.requests.remote import (
    AskMembers,
    ClaimResults,
    Claims,
    GetReplicas,
    MemberResponses,
)
from weaveipam.core.protocol.wording import listed
from weaveipam.core.rules import RULES
from weaveipam.core.state.name_store import NameList, NameStore
from weaveipam.daemon.documents import allocation_document
from weaveipam.daemon.http import schema
from weaveipam.daemon.http.fields import Fields
from weaveipam.daemon.http.operations import routes_of
from weaveipam.daemon.http.replies import as_json, long_reply
from weaveipam.daemon.paging import yield_to_clients
from weaveipam.daemon.queries.members import PAGE, unanswered_members
from weaveipam.daemon.queries.refusals import NodeRefusalError, expect_response


def routes(ask: Ask) -> list[web.RouteDef]:
    """Returns the routes `/v1/cluster/restore` and `/v1/cluster/replicas`."""
    return routes_of(restore_allocations=partial(_restore, ask), list_replicas=partial(_list_replicas, ask))


async def _restore(ask: Ask, request: web.Request, params: Fields) -> web.Response:
    documents = schema.CLAIMS.fields(parse_body(await request.read()))["claims"]
    if documents and not params["node"]:
        params.reject("node", "specify the member that gets the allocations")
    claims = Claims(
        tuple(json.dumps(document).encode() for document in documents), params["dry_run"], params["release"]
    )
    names = (params["node"],) if params["node"] else ()
    replies = await expect_response(ask, AskMembers(claims, names, params["wait"]), MemberResponses)
    refused: list[responses.RefusedClaim] = [
        {"index": index, "type": refusal.reason, "detail": refusal.detail}
        for reply in replies.responses
        if isinstance(reply.response, ClaimResults)
        for index, refusal in enumerate(reply.response.refusals)
        if refusal is not None
    ]
    return as_json(responses.Restored(refused=refused, unanswered=unanswered_members(replies)))


async def _list_replicas(ask: Ask, _request: web.Request, params: Fields) -> web.StreamResponse:
    # Each holder may have missed some updates, so their copies are merged, in chunks to let other clients
    # run.
    node, merged = params["node"], NameStore()
    for _ in merged.merge(await _fetch_from_quorum(ask, node, params["wait"]), PAGE):
        await yield_to_clients()
    allocations = [record.kept for record in merged.snapshot().names if record.kept is not None]
    return long_reply(
        allocations,
        lambda chunk: [allocation_document(allocation, node=Peer(node, 0)) for allocation in chunk],
    )


async def _fetch_from_quorum(ask: Ask, node: str, wait_s: float) -> Sequence[NameList]:
    """
    Fetches the replicas of a member's records from a quorum of the members that hold them.

    Normally, that is a majority of the electors. But if the member is itself an elector and there is at most
    one other elector, its replicas may be on a member that is not an elector. Only the member itself knows
    which one that is, so every other member must then respond.

    Raises:
        NodeRefusalError: too few members have responded.
    """
    electors = (await expect_response(ask, GetDecisionProgress(), DecisionProgress)).electors
    holders, others = electors, [peer for peer in electors if peer.name != node]
    # True if the member is itself an elector, and at most one other elector exists.
    needs_all = len(others) < len(electors) and not others[1:]
    if needs_all:
        # Without a query, no member is contacted, so all of them are listed as `silent`.
        members = (await expect_response(ask, AskMembers(None), MemberResponses)).silent
        holders = tuple(member.peer for member in members if member.peer.name != node)
    lists = await asyncio.gather(*(_fetch_from_holder(ask, peer, node, wait_s) for peer in holders))
    copies = {
        peer: name_list for peer, name_list in zip(holders, lists, strict=True) if name_list is not None
    }
    if copies and (len(copies) == len(holders) if needs_all else RULES.is_majority(electors, copies)):
        return list(copies.values())
    missing = listed([peer.name for peer in holders if peer not in copies] or [node])
    detail = (
        f"too few of the members that store the replicas of {node} have responded. Start or upgrade {missing}"
    )
    raise NodeRefusalError(Refusal(Reason.NOT_READY, detail))


async def _fetch_from_holder(ask: Ask, holder: Peer, node: str, wait_s: float) -> NameList | None:
    """Fetches all pages from one replica holder. Returns None if it does not respond."""
    pages: list[RecordPage] = []
    while not pages or pages[-1].continues_after is not None:
        query = GetReplicas(node, pages[-1].continues_after if pages else None)
        replies = await ask(AskMembers(query, (holder.name,), wait_s))
        reply = replies.responses[0] if isinstance(replies, MemberResponses) and replies.responses else None
        if reply is None or reply.peer != holder or not isinstance(reply.response, RecordPage):
            return None
        pages.append(reply.response)
    return NameList(
        tuple(record for page in pages for record in page.names),
        tuple(record for page in pages for record in page.ended),
        min(page.listed for page in pages),
    )
