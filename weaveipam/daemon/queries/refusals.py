"""Turns a refusal of the node into an exception, for callers that cannot continue without the response."""

from __future__ import annotations

from typing import TypeVar

from weaveipam.core.protocol.requests import Ask, Refusal, Request

T = TypeVar("T")


class NodeRefusalError(Exception):
    """The node has rejected a request that a query depends on. The refusal is sent to the client."""

    def __init__(self, refusal: Refusal) -> None:
        super().__init__(refusal.detail)
        self.refusal = refusal


async def expect_response(ask: Ask, request: Request, kind: type[T]) -> T:
    """Sends a request to the node, and returns its response of type `kind`. Raises NodeRefusalError."""
    response = await ask(request)
    if isinstance(response, Refusal):
        raise NodeRefusalError(response)
    assert isinstance(response, kind), response
    return response
