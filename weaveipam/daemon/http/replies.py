"""Creates HTTP responses from answers, and reads the parameters in URLs."""

from __future__ import annotations

import asyncio
import functools
import hashlib
import json
from collections.abc import Mapping

from aiohttp import web

from weaveipam.core.protocol.requests import Answer, Refusal
from weaveipam.core.protocol.requests.pools import PoolChanged, PoolList
from weaveipam.core.protocol.requests.status import Status
from weaveipam.daemon.http.documents import answer_document, problem
from weaveipam.errors import RequestError

RETRY_AFTER_S = 1
"""The `Retry-After` of a 503. Most reasons for it are over after about this time."""
WAIT_S = 8.0
"""How long a change waits for its decision if the request does not have a time."""
WAIT_S_MAX = 86_400.0
POLL_S_MAX = 3600.0
"""The limit for requests that wait for changes, so that a client can notice a broken connection."""

_PROBLEM_JSON = "application/problem+json"
as_json = functools.partial(web.json_response, dumps=functools.partial(json.dumps, sort_keys=True))


class NodeRefusalError(Exception):
    """The node has refused a request that a handler needs. The client gets this refusal."""

    def __init__(self, refusal: Refusal) -> None:
        super().__init__(refusal.detail)
        self.refusal = refusal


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


def seconds(text: str | None, most_s: float = WAIT_S_MAX) -> float:
    """
    How long a request may wait, from its parameter `wait`.

    Raises:
        RequestError: not a number, or out of range.
    """
    try:
        wait_s = WAIT_S if text is None else float(text)
    except ValueError:
        raise RequestError("wait: expected a number of seconds") from None
    if not 0 <= wait_s <= most_s:
        raise RequestError(f"wait: expected 0 to {most_s:g} seconds")
    return wait_s


def poll_seconds(query: Mapping[str, str]) -> float:
    """As `seconds`, for a request that waits for changes."""
    return seconds(query.get("wait"), POLL_S_MAX)


def switch(query: Mapping[str, str], name: str) -> bool:
    """
    Whether a parameter is `true`. The default is false.

    Raises:
        RequestError: neither `true` nor `false`.
    """
    value = query.get(name, "false")
    if value not in {"true", "false"}:
        raise RequestError(f"{name}: expected true or false, not {value!r}")
    return value == "true"


def parameters(request: web.Request, *known: str) -> dict[str, str]:
    """
    The parameters in the URL.

    Raises:
        RequestError: a parameter is unknown or repeated.
    """
    query: dict[str, str] = {}
    for name, value in request.query.items():
        if name not in known:
            hint = f"use {', '.join(known)}" if known else "this route takes none"
            raise RequestError(f"{name}: unknown parameter; {hint}")
        if name in query:
            raise RequestError(f"{name}: given twice")
        query[name] = value
    return query
