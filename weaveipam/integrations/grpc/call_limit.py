"""Limits the number of concurrent gRPC calls and streams, as set by `--max-calls`."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager

from weaveipam.client.errors import RefusedError
from weaveipam.core.protocol.refusals import Reason

CALLS_MAX = 600
"""The default limit for calls, and separately for streams. Nokia's k8s-ipam server has the same limit."""


class CallLimit:
    """Counts the calls in progress. Streams have their own count, so watchers never block other clients."""

    def __init__(self, calls_max: int) -> None:
        self._calls_max = calls_max
        self._counts = {"calls": 0, "streams": 0}
        self._streams: set[asyncio.Timeout] = set()

    @contextmanager
    def count(self, kind: str) -> Iterator[None]:
        """Counts the `with` block as one of the `calls` or `streams`. Raises `RefusedError` at the limit."""
        if self._counts[kind] >= self._calls_max:
            detail = f"{self._calls_max} {kind} are in progress. Try again later, or raise --max-calls."
            raise RefusedError(Reason.OVERLOADED, detail)
        self._counts[kind] += 1
        try:
            yield
        finally:
            self._counts[kind] -= 1

    @asynccontextmanager
    async def stream(self) -> AsyncIterator[None]:
        """Counts the `with` block as a stream, which `end_streams` interrupts with a `RefusedError`."""
        limit = asyncio.timeout(None)
        try:
            with self.count("streams"):
                async with limit:
                    self._streams.add(limit)
                    yield
        except TimeoutError:
            if not limit.expired():
                raise
            raise RefusedError(Reason.NOT_READY, "`weaveipam grpc` is stopping. Call again.") from None
        finally:
            self._streams.discard(limit)

    def end_streams(self) -> None:
        """Ends all streams, which would otherwise delay shutdown."""
        while self._streams:
            self._streams.pop().reschedule(0)
