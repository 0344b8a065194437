"""Creates HTTP responses from answers."""

from __future__ import annotations

import asyncio
import functools
import hashlib
import json
from typing import TypeVar

from aiohttp import web

from weaveipam.core.protocol.requests import Answer, Ask, Refusal, Request
from weaveipam.core.protocol.requests.pools import PoolChanged, PoolList
from weaveipam.core.protocol.requests.status import Status
from weaveipam.daemon.http.documents import answer_document, problem

T = TypeVar("T")

RETRY_AFTER_S = 1
"""The `Retry-After` of a 503. Most reasons for it are over after about this time."""

_PROBLEM_JSON = "application/problem+json"
as_json = functools.partial(web.json_response, dumps=functools.partial(json.dumps, sort_keys=True))


class NodeRefusalError(Exception):
    """The node has refused a request that a handler needs. The client gets this refusal."""

    def __init__(self, refusal: Refusal) -> None:
        super().__init__(refusal.detail)
        self.refusal = refusal


async def answer_of(ask: Ask, request: Request, kind: type[T]) -> T:
    """The node's answer to a request. Raises NodeRefusalError."""
    answer = await ask(request)
    if isinstance(answer, Refusal):
        raise NodeRefusalError(answer)
    assert isinstance(answer, kind), answer
    return answer


async def reply(answer: Answer) -> web.Response:
    """The response for an answer."""
    if isinstance(answer, Status | PoolList | PoolChanged):
        # In a thread, because writing thousands of ranges takes long, and other clients wait for the daemon.
        return await asyncio.to_thread(_response, answer)
    return _response(answer)


def _response(answer: Answer) -> web.Response:
    if isinstance(answer, Refusal):
        return problem_reply(problem(answer))
    return as_json(answer_document(answer))


def versioned(text: str) -> tuple[str, bytes]:
    """The version of a JSON object, and the object with this field. It is a hash, so restarts keep it."""
    version = hashlib.sha256(text.encode()).hexdigest()[:16]
    return version, f'{text[:-1]}, "version": "{version}"}}'.encode()


def problem_reply(document: dict[str, object], headers: dict[str, str] | None = None) -> web.Response:
    """The response with a problem document."""
    status = document["status"]
    assert isinstance(status, int)
    if status == web.HTTPServiceUnavailable.status_code:
        headers = {"Retry-After": str(RETRY_AFTER_S)}
    return as_json(document, status=status, headers=headers, content_type=_PROBLEM_JSON)
