"""Sends many claims to a daemon concurrently, so that they share disk syncs and round trips."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from typing import Any, NamedTuple, TypeVar

from weaveipam.cli.common import Failure, Unreachable, client, require_daemon
from weaveipam.cli.output import StepCounter
from weaveipam.cli.records.results import Result
from weaveipam.client.async_transport import CONNECTIONS_MAX, AsyncTransport
from weaveipam.client.blocking import target_of
from weaveipam.client.errors import RefusedError, UnreachableError
from weaveipam.core.protocol.requests import Reason

S = TypeVar("S")
T = TypeVar("T")

CLAIM_WAIT_S = 15.0
"""Seconds that a claim may wait for the owner of its addresses, and for the electors."""
PREFETCH_WAIT_S = 2.0
TIMEOUTS_MAX = 64
"""Consecutive claims that may time out before the command gives up."""
_CLAIM = target_of("allocations", wait_s=CLAIM_WAIT_S)
_PREFETCH = target_of("allocations", wait_s=PREFETCH_WAIT_S, dry_run="true")


class Claim(NamedTuple):
    """A request for an allocation."""

    body: Mapping[str, Any]
    release: bool
    """Whether to release the key afterwards, which leaves its sticky name idle."""


def send_claims(claims: Sequence[Claim], prefetches: Sequence[Mapping[str, Any]]) -> list[Result]:
    """
    Sends the claims, and returns their results in the same order.

    Args:
        claims: The claims.
        prefetches: Requests that are first sent as dry runs, which moves their addresses to the daemon.

    Raises:
        Failure: the daemon stopped responding, or the claims keep timing out.
    """
    require_daemon()
    try:
        return asyncio.run(_Sender(len(claims)).send(claims, prefetches))
    except UnreachableError as error:
        raise Unreachable(str(error), "repeat the command to claim the remaining addresses") from None


class _Sender:
    def __init__(self, count: int) -> None:
        self._transport = AsyncTransport(client().endpoint)
        self._progress = StepCounter(f"of {count} allocations")
        self._timeouts = 0

    async def send(self, claims: Sequence[Claim], prefetches: Sequence[Mapping[str, Any]]) -> list[Result]:
        try:
            await _map_concurrently(self._prefetch, prefetches)
            return await _map_concurrently(self._claim, claims)
        finally:
            await self._transport.aclose()

    async def _prefetch(self, body: Mapping[str, Any]) -> None:
        with suppress(RefusedError):  # each claim then obtains its own address, which is only slower
            await self._transport.ask("POST", _PREFETCH, body, PREFETCH_WAIT_S)

    async def _claim(self, claim: Claim) -> Result:
        body = claim.body
        try:
            await self._transport.ask("POST", _CLAIM, body, CLAIM_WAIT_S)
            if claim.release:
                release = target_of("allocations", body["key"], network=body["network"])
                await self._transport.ask("DELETE", release)
        except RefusedError as error:
            self._timeouts = self._timeouts + 1 if error.reason == Reason.NOT_READY else 0
            if self._timeouts >= TIMEOUTS_MAX:
                advice = "run weaveipam check, and then repeat the command to claim the remaining addresses"
                raise Failure(f"claims keep failing: {error.detail}", advice) from None
            return Result.failed(error.reason, error.detail)
        finally:
            self._progress.step()
        self._timeouts = 0
        return Result.restored()


async def _map_concurrently(function: Callable[[S], Awaitable[T]], items: Sequence[S]) -> list[T]:
    """Applies a function to all items, one for each connection at a time. The first error stops the rest."""
    queue = enumerate(items)
    results: dict[int, T] = {}

    async def work() -> None:
        for index, item in queue:
            results[index] = await function(item)

    try:
        async with asyncio.TaskGroup() as workers:
            for _ in range(CONNECTIONS_MAX):
                workers.create_task(work())
    except ExceptionGroup as errors:
        raise errors.exceptions[0] from None
    return [results[index] for index in range(len(items))]
