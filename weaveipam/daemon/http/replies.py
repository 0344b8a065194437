"""
Builds HTTP responses from the node's responses.

Large responses are serialized in chunks or in a thread, so that they do not block the event loop.
"""

from __future__ import annotations

import asyncio
import functools
import hashlib
import json
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from dataclasses import replace
from typing import Any, TypeAlias, TypeVar

from aiohttp import web

from weaveipam.client import responses
from weaveipam.core.protocol.requests import Refusal, Response
from weaveipam.core.protocol.requests.pools import PoolChanged, PoolList
from weaveipam.core.protocol.requests.status import Status
from weaveipam.daemon.documents import pool_documents, problem, response_document
from weaveipam.daemon.paging import in_chunks, yield_to_clients

T = TypeVar("T")

RETRY_AFTER_S = 1
"""The `Retry-After` value of a 503 response. Most causes of a 503 clear within about this time."""

WarnOfHolder: TypeAlias = Callable[[responses.Allocation], Awaitable[str]]
WARN_OF_HOLDER: web.AppKey[WarnOfHolder] = web.AppKey("warn_of_holder")
"""The application key for a function that returns a warning about a released allocation, or ""."""
ITEMS_PER_CHUNK = 100
"""The number of list items that are serialized before yielding to other clients."""

_PROBLEM_JSON = "application/problem+json"
as_json = functools.partial(web.json_response, dumps=json.JSONEncoder(sort_keys=True).encode)


async def released_reply(request: web.Request, document: responses.Released) -> web.Response:
    """Returns the response to a release, with warnings about the holders that may still be running."""
    if warn := request.app.get(WARN_OF_HOLDER):
        for allocation in document["released"]:
            if warning := await warn(allocation):
                document.setdefault("warnings", []).append(warning)
    return as_json(document)


async def reply(response: Response) -> web.Response:
    """Converts a response from the node to an HTTP response."""
    if isinstance(response, Status | PoolList) and len(response.pools) > ITEMS_PER_CHUNK:
        envelope = response_document(replace(response, pools=()))
        return long_reply(response.pools, pool_documents, envelope if isinstance(envelope, dict) else None)
    if isinstance(response, Status | PoolList | PoolChanged):
        # Serialize in a thread, because formatting thousands of ranges would delay other clients.
        return await asyncio.to_thread(_response, response)
    return _response(response)


def long_reply(
    items: Sequence[T], convert: Callable[[Sequence[T]], list[Any]], envelope: Mapping[str, Any] | None = None
) -> web.Response:
    """
    Returns an HTTP response that streams a long list in chunks, and serves other clients in between.

    Args:
        items: The items of the list.
        convert: Converts a chunk of items to JSON documents.
        envelope: An object that gets the list as its `pools` field. If it is None, the body is just the list.
    """
    if len(items) <= ITEMS_PER_CHUNK:
        return as_json(convert(items) if envelope is None else {**envelope, "pools": convert(items)})
    others = {name: value for name, value in (envelope or {}).items() if name != "pools"}
    # Split the body at the closing bracket of the empty list, where the items are inserted.
    head, _, tail = json.dumps([] if envelope is None else {**others, "pools": []}).rpartition("]")

    async def body() -> AsyncIterator[bytes]:
        yield head.encode()
        separator = b""
        async for chunk in in_chunks(items, ITEMS_PER_CHUNK):
            if documents := convert(chunk):
                yield separator + json.dumps(documents, sort_keys=True).encode()[1:-1]
                separator = b", "
        yield f"]{tail}".encode()

    return web.Response(body=body(), content_type="application/json", charset="utf-8")


async def stream_list(
    request: web.Request,
    pages: AsyncIterator[Sequence[object]],
    head: str = "",
    tail: Callable[[], str] = str,
) -> web.StreamResponse:
    """
    Sends the entries of all pages as one JSON array, and fetches a page only when the client is ready for it.

    `head` is the text before the array, and `tail` returns the text after it. The first page is fetched
    before the response starts, so it can still raise an error that rejects the request.
    """
    page: Sequence[object] | None = await anext(pages)
    response = web.StreamResponse(headers={"Content-Type": "application/json; charset=utf-8"})
    await response.prepare(request)
    await response.write(f"{head}[".encode())
    separator = b""
    while page is not None:
        if page:
            await response.write(separator + json.dumps(page, sort_keys=True).encode()[1:-1])
            separator = b", "
        await yield_to_clients()
        page = await anext(pages, None)
    await response.write_eof(f"]{tail()}".encode())
    return response


def _response(response: Response) -> web.Response:
    if isinstance(response, Refusal):
        return problem_reply(problem(response))
    return as_json(response_document(response))


def add_version(text: str) -> tuple[str, bytes]:
    """
    Computes the version of a serialized JSON object, and returns it with the object that includes it.

    The version is a hash of the content, so it stays the same across restarts.
    """
    version = hashlib.sha256(text.encode()).hexdigest()[:16]
    return version, f'{text[:-1]}, "version": "{version}"}}'.encode()


def problem_reply(document: responses.Refusal, headers: dict[str, str] | None = None) -> web.Response:
    """Returns an HTTP response with a problem document."""
    status = document["status"]
    if status == web.HTTPServiceUnavailable.status_code:
        headers = {"Retry-After": str(RETRY_AFTER_S)}
    return as_json(document, status=status, headers=headers, content_type=_PROBLEM_JSON)
