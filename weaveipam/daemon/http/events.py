"""The `/v1/events` route, which lists the daemon's recent events and can long-poll for new ones."""

from __future__ import annotations

import asyncio
import contextlib
from datetime import UTC, datetime

from aiohttp import web

from weaveipam.client import responses
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.daemon.events import RecentEvent, RecentEvents
from weaveipam.daemon.http.fields import Fields
from weaveipam.daemon.http.operations import routes_of
from weaveipam.daemon.http.replies import as_json, reply

EVENTS: web.AppKey[RecentEvents] = web.AppKey("events", RecentEvents)
"""The application key for the event buffer, which `/v1/events` requires."""


def routes() -> list[web.RouteDef]:
    """Returns the route `/v1/events`."""
    return routes_of(list_events=_list_events)


async def _list_events(request: web.Request, query: Fields) -> web.Response:
    """Responds with the events after the client's last event, and waits for one if there are none yet."""
    recent = request.app[EVENTS]
    after = query["after"]
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(query["wait"]):
            while "after" in query and not recent.after(after) and not recent.ended:
                await recent.wait_for_event()
    events = recent.after(after)
    if recent.ended and not events:
        return await reply(Refusal(Reason.NOT_READY, "the daemon is stopping"))
    return as_json(responses.Events(events=[*map(event_document, events)], last=recent.last_id))


def event_document(event: RecentEvent) -> responses.Event:
    """Converts an event to JSON."""
    at = datetime.fromtimestamp(event.at, UTC)
    document: responses.Event = {
        "id": event.id,
        "at": f"{at:%Y-%m-%dT%H:%M:%SZ}",
        "level": event.level.name.lower(),
        "event": event.event,
        "text": event.text,
    }
    return {**document, "trace": event.trace} if event.trace else document


async def refuse_when_stopping(request: web.Request) -> web.Response:
    """Returns once the daemon stops. A long poll races against this, so that it cannot delay the exit."""
    recent = request.app[EVENTS]
    while not recent.ended:
        await recent.wait_for_event()
    return await reply(Refusal(Reason.NOT_READY, "the daemon is stopping"))
