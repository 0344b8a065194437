"""The internal route through which `weaveipam grpc` learns about Kubernetes pods."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection
from typing import TypeAlias

from aiohttp import web

from ring.address import format_address
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.daemon.http.fields import Fields
from weaveipam.daemon.http.operations import routes_of
from weaveipam.daemon.http.replies import as_json, reply
from weaveipam.errors import WeaveipamError

FindPods: TypeAlias = Callable[[str, Collection[str], float], Awaitable[list[str]]]
FIND_PODS: web.AppKey[FindPods | None] = web.AppKey("find_pods")
"""The application key for `PodLocator.find`, which only a daemon on Kubernetes has."""


def routes() -> list[web.RouteDef]:
    """Returns the route `/v1/pods`."""
    return routes_of(find_pods=_find)


async def _find(request: web.Request, query: Fields) -> web.Response:
    address, namespaces = format_address(*query["address"]), query["namespaces"]
    if (find := request.app.get(FIND_PODS)) is None:
        return as_json([])
    try:
        return as_json(await find(address, namespaces, query["wait"]))
    except WeaveipamError as error:
        return await reply(Refusal(Reason.NOT_READY, f"the daemon cannot read the pods: {error}"))
