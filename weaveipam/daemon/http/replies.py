"""Creates HTTP responses from answers."""

from __future__ import annotations

import asyncio
import functools
import hashlib
import json
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any, TypeVar

from aiohttp import web

from weaveipam.client import responses
from weaveipam.core.protocol.requests import Ask, Refusal, Request, Response
from weaveipam.core.protocol.requests.allocation import Allocations
from weaveipam.core.protocol.requests.pools import PoolChanged, PoolList
from weaveipam.core.protocol.requests.status import Status
from weaveipam.daemon.http.documents import allocation_document, pool_documents, problem, response_document
from weaveipam.daemon.paging import pieces

T = TypeVar("T")

RETRY_AFTER_S = 1
"""The `Retry-After` of a 503. Most reasons for it are over after about this time."""

AT_ONCE = 100
"""Entries of a list that are converted before other clients get their turn."""

_PROBLEM_JSON = "application/problem+json"
as_json = functools.partial(web.json_response, dumps=functools.partial(json.dumps, sort_keys=True))


class NodeRefusalError(Exception):
    """The node has refused a request that a handler needs. The client gets this refusal."""

    def __init__(self, refusal: Refusal) -> None:
        super().__init__(refusal.detail)
        self.refusal = refusal


async def answer_of(ask: Ask, request: Request, kind: type[T]) -> T:
    """The node's answer to a request. Raises NodeRefusalError."""
    response = await ask(request)
    if isinstance(response, Refusal):
        raise NodeRefusalError(response)
    assert isinstance(response, kind), response
    return response


async def reply(response: Response) -> web.Response:
    """The response for an answer."""
    if isinstance(response, Allocations) and len(response.allocations) > AT_ONCE:
        held, left_s, at = response.allocations, response.expires_in_s, datetime.now(UTC)
        return long_reply(
            range(len(held)),
            lambda some: [allocation_document(held[n], left_s[n] if left_s else None, at) for n in some],
        )
    if isinstance(response, Status | PoolList) and len(response.pools) > AT_ONCE:
        around = response_document(replace(response, pools=()))
        return long_reply(response.pools, pool_documents, around if isinstance(around, dict) else None)
    if isinstance(response, Status | PoolList | PoolChanged):
        # In a thread, because writing thousands of ranges takes long, and other clients wait for the daemon.
        return await asyncio.to_thread(_response, response)
    return _response(response)


def long_reply(
    items: Sequence[T], convert: Callable[[Sequence[T]], list[Any]], around: Mapping[str, Any] | None = None
) -> web.Response:
    """
    The response with a list that may be long. Other clients are served while it is converted and sent.

    With `around`, the response is this object, and the list is its field `pools`.
    """
    if len(items) <= AT_ONCE:
        return as_json(convert(items) if around is None else {**around, "pools": convert(items)})
    others = {name: value for name, value in (around or {}).items() if name != "pools"}
    head, _, tail = json.dumps([] if around is None else {**others, "pools": []}).rpartition("]")

    async def body() -> AsyncIterator[bytes]:
        yield head.encode()
        separator = b""
        async for some in pieces(items, AT_ONCE):
            if documents := convert(some):
                yield separator + json.dumps(documents, sort_keys=True).encode()[1:-1]
                separator = b", "
        yield f"]{tail}".encode()

    return web.Response(body=body(), content_type="application/json", charset="utf-8")


def _response(response: Response) -> web.Response:
    if isinstance(response, Refusal):
        return problem_reply(problem(response))
    return as_json(response_document(response))


def versioned(text: str) -> tuple[str, bytes]:
    """The version of a JSON object, and the object with this field. It is a hash, so restarts keep it."""
    version = hashlib.sha256(text.encode()).hexdigest()[:16]
    return version, f'{text[:-1]}, "version": "{version}"}}'.encode()


def problem_reply(document: responses.Refusal, headers: dict[str, str] | None = None) -> web.Response:
    """The response with a problem document."""
    status = document["status"]
    if status == web.HTTPServiceUnavailable.status_code:
        headers = {"Retry-After": str(RETRY_AFTER_S)}
    return as_json(document, status=status, headers=headers, content_type=_PROBLEM_JSON)
