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
from functools import partial
from ipaddress import ip_address
from typing import TypeAlias

from aiohttp import web

from weaveipam.client.responses import AnnouncementPreview
from weaveipam.config.pools import parse_pool
from weaveipam.core.protocol.node_profile import NodeProfile, profile_from_document
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.values import Pool
from weaveipam.daemon.http.events import refuse_when_stopping
from weaveipam.daemon.http.fields import Fields
from weaveipam.daemon.http.operations import routes_of
from weaveipam.daemon.http.replies import as_json, reply
from weaveipam.daemon.kubernetes.services.announcement_table import AnnouncementTable, Summary
from weaveipam.errors import RequestError, WeaveipamError
from weaveipam.system.tasks import first_of

PollAnnouncements: TypeAlias = Callable[[NodeProfile | None, str | None, float, str | None], Awaitable[bytes]]
"""
A function that long-polls the announcements, and returns the body of the response.

It takes the node profile from `weaveipam routes` (None keeps the previous profile), the version that the
client already has, a timeout in seconds, and the argument for `AnnouncementTable.encode`. It returns when the
version differs or the timeout expires.
"""
ANNOUNCEMENTS: web.AppKey[PollAnnouncements] = web.AppKey("announcements")
"""The application key for the source of announcements. If it is unset, the daemon reports no Services."""
Preview: TypeAlias = Callable[
    [Sequence[Pool], Mapping[str, str], Mapping[str, Sequence[str]] | None],
    Awaitable[list[AnnouncementPreview]],
]
"""Predicts the announcements. `daemon/kubernetes/services/preview.py` describes the arguments."""
PREVIEW: web.AppKey[Preview | None] = web.AppKey("preview")
_WITHOUT_KUBERNETES = "this daemon runs without --kubernetes, so it has no information about Services"


class _ReportParser:
    """Parses reports. Each lists all addresses that the node holds, so only the difference is parsed."""

    def __init__(self) -> None:
        self._latest: tuple[bytes | None, NodeProfile] = None, NodeProfile()
        self._texts: frozenset[str] = frozenset()
        """The held addresses of the `_latest` report, as they were written."""

    def parse(self, body: bytes) -> NodeProfile:
        """Returns the profile in a report, or raises ValueError."""
        if body == self._latest[0]:
            return self._latest[1]
        document = json.loads(body)
        try:
            texts = frozenset(document.get("held", ()))
        except (AttributeError, TypeError) as error:
            raise ValueError(str(error)) from None
        report = profile_from_document(document | {"held": texts - self._texts})
        kept = self._latest[1].local.held.difference(map(ip_address, self._texts - texts))
        self._latest, self._texts = (body, report.with_local(held=kept | report.local.held)), texts
        return self._latest[1]


def routes() -> list[web.RouteDef]:
    """Returns the routes under `/v1/announcements`."""
    return routes_of(
        get_announcements=_get_announcements,
        report_node=partial(_report_profile, _ReportParser()),
        preview_announcements=_preview,
    )


async def _get_announcements(request: web.Request, query: Fields) -> web.Response:
    """Long-polls the announcements. The poll ends when the daemon stops, so that it cannot delay the exit."""
    polling = _reply(request, None, query["after"], query["wait"], query["since"])
    return await first_of(polling, refuse_when_stopping(request))


async def _report_profile(parser: _ReportParser, request: web.Request, query: Fields) -> web.Response:
    try:
        report = parser.parse(await request.read())
    except (ValueError, RecursionError) as error:
        raise RequestError(f"the body is not a valid report from `weaveipam routes`: {error}") from None
    return await _reply(request, report, None, 0, query["since"])


async def _preview(request: web.Request, _query: Fields) -> web.Response:
    try:
        document = json.loads(await request.read())
        pools = [parse_pool(dict(table)) for table in document["pools"]]
        speakers = {service: str(node) for service, node in dict(document["speakers"]).items()}
        if (addresses := document.get("addresses")) is not None:
            addresses = {name: [str(ip_address(it)) for it in ips] for name, ips in dict(addresses).items()}
    except (ValueError, TypeError, KeyError, RecursionError) as error:
        raise RequestError(f"the body must have valid `pools`, `speakers` and `addresses`: {error}") from None
    if (preview := request.app.get(PREVIEW)) is None:
        return await reply(Refusal(Reason.NOT_FOUND, _WITHOUT_KUBERNETES))
    try:
        return as_json(await preview(pools, speakers, addresses))
    except WeaveipamError as error:
        return await reply(Refusal(Reason.NOT_READY, f"the daemon cannot read the Services: {error}"))


async def _reply(
    request: web.Request, report: NodeProfile | None, after: str | None, wait_s: float, since: str | None
) -> web.Response:
    body = await request.app.get(ANNOUNCEMENTS, _without_kubernetes)(report, after, wait_s, since)
    return web.Response(body=body, content_type="application/json")


async def _without_kubernetes(
    _profile: NodeProfile | None, after: str | None, wait_s: float, since: str | None
) -> bytes:
    """Reports no Services. This is the `PollAnnouncements` of a daemon that runs outside Kubernetes."""
    table = AnnouncementTable(Summary("", known=True, why=_WITHOUT_KUBERNETES))
    if after == table.version:
        await asyncio.sleep(wait_s)
    return table.encode(since)
