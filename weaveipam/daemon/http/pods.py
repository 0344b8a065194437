"""The internal routes through which `weaveipam grpc` and `weaveipam routes` learn about Kubernetes pods."""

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
ISOLATED_PODS: web.AppKey[Callable[[], dict[str, list[str]] | None]] = web.AppKey("isolated_pods")
"""The application key for `IsolatedPods.addresses`."""


def routes() -> list[web.RouteDef]:
    """Returns the routes below `/v1/pods`."""
    return routes_of(find_pods=_find, list_isolated_pods=_list_isolated)


async def _list_isolated(request: web.Request, _: Fields) -> web.Response:
    if (pods := request.app.get(ISOLATED_PODS, dict)()) is None:
        return await reply(Refusal(Reason.NOT_READY, "the daemon has not read the pods and policies yet"))
    return as_json(pods)


async def _find(request: web.Request, query: Fields) -> web.Response:
    address, namespaces = format_address(*query["address"]), query["namespaces"]
    if (find := request.app.get(FIND_PODS)) is None:
        return as_json([])
    try:
        return as_json(await find(address, namespaces, query["wait"]))
    except WeaveipamError as error:
        return await reply(Refusal(Reason.NOT_READY, f"the daemon cannot read the pods: {error}"))
