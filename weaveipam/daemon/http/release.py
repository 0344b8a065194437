"""
The routes that release allocations.

A cluster-wide key or an idle sticky name can be on any member. If this daemon does not have a key, it
therefore asks the owner of the key's name address (see `weaveipam.client.names`). If that owner does not
respond, the request fails, provided that the key is known to be cluster-wide. For any other key it succeeds,
because an isolated daemon must be able to repeat the release of an ordinary key.
"""

from __future__ import annotations

from dataclasses import dataclass

from aiohttp import web

from ring.address import Family
from weaveipam.client import responses
from weaveipam.client.documents import MEMBERS_WAIT_S
from weaveipam.client.names import name_address_of
from weaveipam.client.silent_members import advice_for, names_of
from weaveipam.core.protocol.keys import IDLE_NAME_PREFIX, LOCAL_PREFIXES, cluster_name
from weaveipam.core.protocol.refusals import Cause
from weaveipam.core.protocol.requests import Ask, Reason, Refusal
from weaveipam.core.protocol.requests.allocation import Allocations, GetAllocations, Lookup, Release, Released
from weaveipam.core.protocol.requests.remote import AskMembers, MemberResponses
from weaveipam.core.protocol.values import Allocation
from weaveipam.daemon.documents import allocation_document
from weaveipam.daemon.http import schema
from weaveipam.daemon.http.fields import Fields
from weaveipam.daemon.http.operations import routes_of
from weaveipam.daemon.http.replies import released_reply
from weaveipam.daemon.queries.members import allocation_documents, unanswered_members
from weaveipam.daemon.queries.refusals import NodeRefusalError, expect_response


def routes(ask: Ask) -> list[web.RouteDef]:
    """Returns the `DELETE` routes of allocations and of cluster-wide keys."""
    handlers = _Handlers(ask)
    return routes_of(
        release_address=handlers.release,
        release=handlers.release,
        release_address_at_member=handlers.release_at_member,
        release_at_member=handlers.release_at_member,
        release_anywhere=handlers.release_anywhere,
    )


@dataclass(frozen=True, slots=True)
class _Handlers:
    ask: Ask

    async def release(self, request: web.Request, params: Fields) -> web.Response:
        """Releases an address or a key on this daemon, or else the cluster-wide key or idle name."""
        release = _requested_release(request, params)
        released = await self._release_here(release)
        if not released and _may_be_elsewhere(release):
            released = (await self._release_at_owner(release, MEMBERS_WAIT_S))["released"]
        return await released_reply(request, responses.Released(released=released))

    async def release_at_member(self, request: web.Request, params: Fields) -> web.Response:
        """Releases an allocation on one member. It fails if another member holds the cluster-wide key."""
        release = _requested_release(request, params)
        document = await self._release_at((params["node"],), release, params["wait"])
        if not document["released"] and not document["unanswered"] and _may_be_elsewhere(release):
            replies = await self.ask(_search(release, _name_address(release), params["wait"]))
            if isinstance(replies, MemberResponses) and (holders := _holders(replies, release)):
                detail = f"{holders[0]} has key {release.key}. Release it there, or specify no node."
                raise NodeRefusalError(Refusal(Reason.NOT_OWNER, detail))
        return await released_reply(request, document)

    async def release_anywhere(self, request: web.Request, params: Fields) -> web.Response:
        """Releases a key on this daemon, or else on the member that has its address or its name."""
        by_key = schema.release_request(request.match_info["key"], None, params.get("network"))
        release = Release(by_key.key, params["address"], by_key.network)
        if released := await self._release_here(release):
            document = responses.ClusterReleased(released=released, unanswered=[])
        elif release.address is None:
            document = await self._release_at_owner(release, params["wait"])
        else:
            search = _search(release, release.address, params["wait"])
            replies = await expect_response(self.ask, search, MemberResponses)
            document = await self._release_at_holders(replies, release, params["wait"])
        return await released_reply(request, document)

    async def _release_here(self, release: Release) -> list[responses.Allocation]:
        """Releases an allocation on this daemon. A key that lacks the specified address is not an error."""
        try:
            released = await expect_response(self.ask, release, Released)
        except NodeRefusalError as error:
            if None in (release.key, release.address) or error.refusal.reason is not Reason.NOT_FOUND:
                raise
            return []
        return [*map(allocation_document, released.allocations)]

    async def _release_at_owner(self, release: Release, wait_s: float) -> responses.ClusterReleased:
        """
        Releases a cluster-wide key or an idle name on the member that owns its name address.

        Raises:
            NodeRefusalError: the key is known to be cluster-wide, and may still be allocated.
        """
        address = _name_address(release)
        replies = await self.ask(_search(release, address, wait_s))
        if isinstance(replies, Refusal):  # this daemon has not joined a cluster, or has left it
            if await self._is_cluster_wide(release):
                raise NodeRefusalError(replies)
            return {"released": [], "unanswered": []}
        assert isinstance(replies, MemberResponses)
        if _idle_name(release):
            document = await self._release_name(replies, release, wait_s)
        else:
            exact = Release(release.key, address, release.network)
            document = await self._release_at_holders(replies, exact, wait_s)
        if document["released"] or not document["unanswered"]:
            return document
        if _holders(replies, release) or await self._is_cluster_wide(release):
            raise NodeRefusalError(_why_unreleased(release, document["unanswered"]))
        return document

    async def _release_name(
        self, replies: MemberResponses, release: Release, wait_s: float
    ) -> responses.ClusterReleased:
        """Releases an idle name on the members that replied to a search. Fails if the name is in use."""
        name = _idle_name(release)
        for node, allocation in _found(replies):
            if allocation.name == name and not allocation.is_idle:
                detail = f"key {allocation.key} at {node} is using name {name}. Release that key first."
                raise NodeRefusalError(Refusal(Reason.IN_USE, detail))
        # The owner gets the request even if it has no such name, because the electors may not have stored an
        # earlier release yet.
        nodes = tuple(member.peer.name for member in replies.responses)
        document = await self._release_at(nodes, release, wait_s)
        document["unanswered"] += unanswered_members(MemberResponses((), replies.silent))
        return document

    async def _release_at_holders(
        self, replies: MemberResponses, release: Release, wait_s: float
    ) -> responses.ClusterReleased:
        """Releases a key on the members that have listed it in their replies to a search."""
        if holders := _holders(replies, release):
            return await self._release_at(holders, release, wait_s)
        return {"released": [], "unanswered": unanswered_members(replies)}

    async def _release_at(
        self, nodes: tuple[str, ...], release: Release, wait_s: float
    ) -> responses.ClusterReleased:
        replies = await expect_response(self.ask, AskMembers(release, nodes, wait_s), MemberResponses)
        released = [document for response in replies.responses for document in allocation_documents(response)]
        return {"released": released, "unanswered": unanswered_members(replies)}

    async def _is_cluster_wide(self, release: Release) -> bool:
        """Returns whether this daemon knows, without asking a member, that a key is not local to it."""
        if _idle_name(release):
            return True
        response = await self.ask(Lookup(key=release.key, network=release.network))
        return isinstance(response, Refusal) and response.cause is Cause.CLUSTER_KEY


def _requested_release(request: web.Request, params: Fields) -> Release:
    return schema.release_request(request.match_info.get("key"), params.get("address"), params.get("network"))


def _may_be_elsewhere(release: Release) -> bool:
    """Returns whether a release specifies a key that can be cluster-wide, or the key of an idle name."""
    return release.key is not None and not release.key.startswith(LOCAL_PREFIXES)


def _idle_name(release: Release) -> str:
    """Returns the sticky name whose key a release specifies, or "" for any other key."""
    key = release.key or ""
    return key.removeprefix(IDLE_NAME_PREFIX) if key.startswith(IDLE_NAME_PREFIX) else ""


def _name_address(release: Release) -> tuple[Family, int]:
    return name_address_of(_idle_name(release) or cluster_name(release.key or ""))


def _search(release: Release, address: tuple[Family, int], wait_s: float) -> AskMembers:
    """Returns the request that asks the owner of an address for its allocation."""
    return AskMembers(GetAllocations(address=address, network=release.network), wait_s=wait_s)


def _found(replies: MemberResponses) -> list[tuple[str, Allocation]]:
    """Returns the allocations in the replies to a search, each with the name of its member."""
    return [
        (member.peer.name, allocation)
        for member in replies.responses
        if isinstance(member.response, Allocations)
        for allocation in member.response.allocations
    ]


def _holders(replies: MemberResponses, release: Release) -> tuple[str, ...]:
    return tuple(node for node, allocation in _found(replies) if allocation.key == release.key)


def _why_unreleased(release: Release, unanswered: list[responses.SilentMember]) -> Refusal:
    detail = (
        f"no response from {names_of(unanswered)}, so key {release.key} may still be allocated. "
        f"Try again later, or {advice_for(unanswered)}"
    )
    return Refusal(Reason.NOT_READY, detail)
