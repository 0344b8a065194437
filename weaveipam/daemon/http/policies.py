"""The internal route through which `weaveipam routes` follows the rules for NetworkPolicies."""

from __future__ import annotations

import asyncio

from aiohttp import web

from weaveipam.daemon.http.events import refuse_when_stopping
from weaveipam.daemon.http.fields import Fields
from weaveipam.daemon.http.operations import routes_of
from weaveipam.daemon.http.replies import as_json
from weaveipam.daemon.kubernetes.policies.feed import RuleFeed, empty_update
from weaveipam.system.tasks import first_of

_WITHOUT_KUBERNETES = "none"
"""The only version of a daemon that runs without `--kubernetes`."""


def routes(feed: RuleFeed | None) -> list[web.RouteDef]:
    """Returns the route `/v1/policies/updates`, which only the Unix socket has."""

    async def poll(query: Fields) -> web.Response:
        if feed is not None:
            return as_json(await feed.poll(query["after"], query["wait"]))
        if query["after"] != _WITHOUT_KUBERNETES:
            return as_json(empty_update(_WITHOUT_KUBERNETES, "disabled"))
        await asyncio.sleep(query["wait"])
        return as_json(empty_update(_WITHOUT_KUBERNETES, "changes"))

    async def follow(request: web.Request, query: Fields) -> web.Response:
        return await first_of(poll(query), refuse_when_stopping(request))

    return routes_of(follow_policies=follow)
