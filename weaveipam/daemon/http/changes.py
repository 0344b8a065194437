"""
The routes with which clients watch this daemon's allocations, and the pools, for changes.

A client sends the position (cursor) from its previous response, and gets the changes that have happened
since. `weaveipam.daemon.changes` keeps the feeds.
"""

from __future__ import annotations

import asyncio
import contextlib
from functools import partial

from aiohttp import web

from weaveipam.client import responses
from weaveipam.core.protocol.name_pools import is_automatic_name
from weaveipam.core.protocol.requests import Ask, Reason, Refusal
from weaveipam.core.protocol.requests.status import GetStatus, Status
from weaveipam.daemon.changes import RETAINED_MAX, Change, RecentChanges, RecentPools
from weaveipam.daemon.documents import (
    allocation_document,
    pool_documents,
    state_document,
)
from weaveipam.daemon.http.fields import Fields
from weaveipam.daemon.http.operations import routes_of
from weaveipam.daemon.http.replies import as_json, long_reply, reply
from weaveipam.daemon.http.routes import CHANGE_WAITER

PAGE = 1000
"""The most allocation changes in one response."""

CHANGES: web.AppKey[RecentChanges] = web.AppKey("changes", RecentChanges)
"""The application key for the allocation feed. `/v1/changes` requires both this key and `CHANGE_WAITER`."""
POOL_CHANGES: web.AppKey[RecentPools] = web.AppKey("pool changes", RecentPools)
"""The application key for the pool feed, which `/v1/changes/pools` requires."""


def routes(ask: Ask) -> list[web.RouteDef]:
    """Returns the routes `/v1/changes` and `/v1/changes/pools`."""
    return routes_of(follow_allocations=_get_allocation_changes, follow_pools=partial(_get_pool_changes, ask))


async def _get_pool_changes(ask: Ask, request: web.Request, query: Fields) -> web.Response:
    """Responds with the pools that changed after the client's position, or all pools if it is invalid."""
    after, feed = query["after"], request.app[POOL_CHANGES]
    while True:
        # Read the position first, so that a change during this request appears in the next response.
        last = feed.position()
        page = feed.after(after or last, RETAINED_MAX)
        names = None if page is None else {name for name in page[0] if not is_automatic_name(name)}
        status = await ask(GetStatus(None if names is None else tuple(names)))
        if not isinstance(status, Status):
            return await reply(status)
        if feed.after(last, 0) is not None:  # if the feed was reset meanwhile, any pool may have changed
            break
    deleted = sorted(names - {use.pool.name for use in status.pools}) if names else []
    envelope: responses.PoolChanges = {
        **state_document(status),
        "pools": [],
        "deleted": deleted,
        "complete": names is None,
        "last": last,
    }
    return long_reply(status.pools, pool_documents, envelope)


async def _get_allocation_changes(request: web.Request, query: Fields) -> web.Response:
    """Responds with the changes after the client's position, and waits for one if there are none yet."""
    wait_s, after, feed = query["wait"], query["after"], request.app[CHANGES]
    if after:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(wait_s):
                while after == feed.position() and not feed.ended:
                    await request.app[CHANGE_WAITER]()
    page = feed.after(after or feed.position(), PAGE)
    if page is None:
        detail = (
            f"the changes after {after} are no longer known: the daemon has restarted, or too many have"
            " followed. List the allocations again."
        )
        return await reply(Refusal(Reason.CONFLICT, detail))
    changes, last = page
    if feed.ended and not changes:
        return await reply(Refusal(Reason.NOT_READY, "the daemon is stopping"))
    more = last != feed.position()
    return as_json(responses.AllocationChanges(changes=[*map(_document, changes)], last=last, more=more))


def _document(change: Change) -> responses.AllocationChange:
    allocation = None if change.allocation is None else allocation_document(change.allocation)
    return {"network": change.network, "key": change.key, "allocation": allocation}
