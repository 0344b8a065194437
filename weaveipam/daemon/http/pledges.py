"""The internal route through which the Service controller collects the members' pledges for its ledger."""

from __future__ import annotations

from functools import partial

from aiohttp import web

from ring.address import format_range
from weaveipam.client import responses
from weaveipam.config.file_formats import parse_body
from weaveipam.core.protocol.requests import Ask
from weaveipam.core.protocol.requests.pledges import GetPledge, Pledge
from weaveipam.core.protocol.requests.remote import AskMembers, MemberResponses
from weaveipam.core.protocol.values import DEFAULT_NETWORK
from weaveipam.daemon.documents import identity
from weaveipam.daemon.http import schema
from weaveipam.daemon.http.fields import Fields
from weaveipam.daemon.http.operations import routes_of
from weaveipam.daemon.http.replies import as_json
from weaveipam.daemon.queries.refusals import expect_response


def routes(ask: Ask) -> list[web.RouteDef]:
    """Returns the route `/v1/cluster/pledges`."""
    return routes_of(collect_pledges=partial(_collect, ask))


async def _collect(ask: Ask, request: web.Request, params: Fields) -> web.Response:
    names = schema.PLEDGERS.fields(parse_body(await request.read()))["names"]
    # A member that is behind could pledge a range which has lost `services` since, and then allocate from it.
    query = GetPledge((await expect_response(ask, GetPledge(), Pledge)).number)
    replies = await expect_response(ask, AskMembers(query, names, params["wait"]), MemberResponses)
    return as_json(
        [
            responses.Pledge(**identity(reply.peer), ranges=_ranges_of(pledge), shared=[*pledge.shared])
            for reply in replies.responses
            if isinstance(pledge := reply.response, Pledge)
        ]
    )


def _ranges_of(pledge: Pledge) -> list[str]:
    """Returns the pledged ranges of the default network, from which Services get their addresses."""
    return [
        format_range(part.ring.family, addresses)
        for part in pledge.ranges
        if part.ring.network == DEFAULT_NETWORK
        for addresses in part.ranges
    ]
