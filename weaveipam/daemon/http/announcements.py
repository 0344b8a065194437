"""
The `/v1/announcements` routes, which show the node that announces each Service address.

`weaveipam routes` long-polls the GET route to learn which addresses its node must announce. It uses the POST
route to report the node's *profile*, which describes its interfaces and probe results. The election itself
runs in `daemon/kubernetes/services`.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import NamedTuple, TypeAlias

from aiohttp import web

from weaveipam.client import responses
from weaveipam.client.documents import is_outage
from weaveipam.core.protocol.node_profile import NodeProfile, profile_from_document
from weaveipam.daemon.http.documents import without_version
from weaveipam.daemon.http.fields import Fields
from weaveipam.daemon.http.operations import routes_of
from weaveipam.daemon.http.replies import add_version
from weaveipam.errors import RequestError


class EncodedResponse(NamedTuple):
    """A serialized response, with the version that identifies its content."""

    version: str
    body: bytes
    outages: Sequence[responses.Announcement] | None = None
    """The Service addresses for which `is_outage` is true, or None if the addresses are unknown."""


PollAnnouncements: TypeAlias = Callable[[NodeProfile | None, str | None, float], Awaitable[EncodedResponse]]
"""
A function that long-polls the announcements.

It takes the node profile from `weaveipam routes` (None keeps the previous profile), the version that the
client already has, and a timeout in seconds. It returns when the version differs or the timeout expires.
"""
ANNOUNCEMENTS: web.AppKey[PollAnnouncements] = web.AppKey("announcements")
"""The application key for the source of announcements. If it is unset, the daemon reports no Services."""


def routes() -> list[web.RouteDef]:
    """Returns the GET and POST routes for `/v1/announcements`."""
    return routes_of(get_announcements=_get_announcements, report_node=_report_profile)


def encoded_response(
    name: str,
    addresses: Sequence[responses.Announcement] | None = None,
    members: str = "",
    why: str = "",
    in_use: Mapping[str, str] | None = None,
    watched: Sequence[responses.WatchedLink] = (),
    calico: Sequence[responses.CalicoDetection] = (),
) -> EncodedResponse:
    """
    Serializes a response to `/v1/announcements`. `responses.Announcements` describes the fields.

    `addresses` is None if the daemon does not know the Service addresses yet.
    """
    document: responses.Announcements = {
        "version": "",
        "name": name,
        "known": addresses is not None,
        "why": why,
        "members": members,
        "addresses": list(addresses or ()),
        "in_use": dict(in_use or {}),
        "watched": list(watched),
        "calico": list(calico),
    }
    text = json.dumps(without_version(document))
    outages = None if addresses is None else tuple(filter(is_outage, addresses))
    return EncodedResponse(*add_version(text), outages)


async def _get_announcements(request: web.Request, query: Fields) -> web.Response:
    wait_s, links = query["wait"], query["links"]
    return await _reply(request, None if links is None else NodeProfile(links), query["after"], wait_s)


async def _report_profile(request: web.Request, _query: Fields) -> web.Response:
    try:
        report = profile_from_document(json.loads(await request.read()))
    except (ValueError, RecursionError) as error:
        raise RequestError(f"the body is not a valid report from `weaveipam routes`: {error}") from None
    return await _reply(request, report, None, 0)


async def _reply(
    request: web.Request, report: NodeProfile | None, after: str | None, wait_s: float
) -> web.Response:
    response = await request.app.get(ANNOUNCEMENTS, without_kubernetes)(report, after, wait_s)
    return web.Response(body=response.body, content_type="application/json")


async def without_kubernetes(
    _profile: NodeProfile | None, after: str | None, wait_s: float
) -> EncodedResponse:
    """Reports no Services. This is the `PollAnnouncements` of a daemon that runs outside Kubernetes."""
    response = encoded_response(
        "", [], why="this daemon runs without --kubernetes, so it has no information about Services"
    )
    if after == response.version:
        await asyncio.sleep(wait_s)
    return response
