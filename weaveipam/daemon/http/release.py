"""
The route `DELETE /v1/cluster/keys/{key}`, which releases an allocation on whichever member holds it.

It tries this daemon first, and only then searches the other members.
"""

from __future__ import annotations

from functools import partial

from aiohttp import web

from weaveipam.client import responses
from weaveipam.client.names import name_address_of
from weaveipam.core.protocol.keys import cluster_name
from weaveipam.core.protocol.requests import Ask, Reason, Refusal
from weaveipam.core.protocol.requests.allocation import Allocations, GetAllocations, Release, Released
from weaveipam.core.protocol.requests.remote import AskMembers, MemberResponses
from weaveipam.daemon.http import schema
from weaveipam.daemon.http.cluster import released_document
from weaveipam.daemon.http.documents import allocation_document
from weaveipam.daemon.http.fields import Fields
from weaveipam.daemon.http.operations import routes_of
from weaveipam.daemon.http.replies import NodeRefusalError, expect_response, released_reply


def routes(ask: Ask) -> list[web.RouteDef]:
    """Returns the route `/v1/cluster/keys/{key}`."""
    return routes_of(release_anywhere=partial(_handle, ask))


async def _handle(ask: Ask, request: web.Request, params: Fields) -> web.Response:
    by_key = schema.release_request(request.match_info["key"], None, params.get("network"))
    release = Release(by_key.key, params["address"], by_key.network)
    try:
        local = (await expect_response(ask, release, Released)).allocations
    except NodeRefusalError as error:
        if release.address is None or error.refusal.reason is not Reason.NOT_FOUND:
            raise
        local = ()
    if local:
        return await released_reply(
            request, responses.ClusterReleased(released=[*map(allocation_document, local)], unanswered=[])
        )
    return await released_reply(request, await _release_elsewhere(ask, release, params["wait"]))


async def _release_elsewhere(ask: Ask, release: Release, wait_s: float) -> responses.ClusterReleased:
    """Finds the member that holds the allocation, by address or cluster-wide key, and releases it there."""
    address = release.address or name_address_of(cluster_name(release.key or ""))
    query = GetAllocations(address=address, network=release.network)
    replies = await ask(AskMembers(query, wait_s=wait_s))
    if not isinstance(replies, MemberResponses):  # this daemon has not joined a cluster, or has left it
        if release.address is not None and isinstance(replies, Refusal):
            raise NodeRefusalError(replies)
        replies = MemberResponses((), ())
    holders = tuple(
        member.peer.name
        for member in replies.responses
        if isinstance(member.response, Allocations)
        if any(allocation.key == release.key for allocation in member.response.allocations)
    )
    if not holders:
        return {**released_document(replies), "released": []}
    exact = Release(release.key, address, release.network)
    return released_document(await expect_response(ask, AskMembers(exact, holders, wait_s), MemberResponses))
