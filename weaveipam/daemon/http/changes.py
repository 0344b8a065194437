"""The HTTP route for the changes of this daemon's allocations. It can wait for new ones."""

from __future__ import annotations

import asyncio
import contextlib
from typing import Any

from aiohttp import web

from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.daemon.changes import Change, RecentChanges
from weaveipam.daemon.http.documents import allocation_document
from weaveipam.daemon.http.replies import as_json, parameters, poll_seconds, reply
from weaveipam.daemon.http.routes import TURNED
from weaveipam.daemon.http.schema import Fields

PAGE = 1000
"""Changes in one answer."""

CHANGES: web.AppKey[RecentChanges] = web.AppKey("changes", RecentChanges)
"""Key in an application, which must have it and `TURNED` before `/v1/changes` is requested."""


def routes() -> list[web.RouteDef]:
    """The route `/v1/changes`."""
    return [web.get("/v1/changes", _changes)]


async def _changes(request: web.Request) -> web.Response:
    """Answers at once if there are changes after the client's position; otherwise when one comes."""
    query = parameters(request, "after", "wait")
    wait_s, recent = poll_seconds(query), request.app[CHANGES]
    after = Fields(query, query).line("after")
    if after:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(wait_s):
                while after == recent.position() and not recent.ended:
                    await request.app[TURNED]()
    page = recent.after(after or recent.position(), PAGE)
    if page is None:
        detail = (
            f"the changes after {after} are no longer known: the daemon has restarted, or too many have"
            " followed. List the allocations again."
        )
        return await reply(Refusal(Reason.CONFLICT, detail))
    changes, last = page
    if recent.ended and not changes:
        return await reply(Refusal(Reason.NOT_READY, "the daemon is stopping"))
    return as_json({"changes": [*map(_document, changes)], "last": last, "more": last != recent.position()})


def _document(change: Change) -> dict[str, Any]:
    allocation = None if change.allocation is None else allocation_document(change.allocation)
    return {"network": change.network, "key": change.key, "allocation": allocation}
