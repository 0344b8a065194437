"""
Sends many claims to a daemon concurrently, so that they share disk syncs and round trips.

A *claim* is a request for specific addresses. An import sends one HTTP request per claim, and a restore sends
them in batches.

Both can first send *prefetches*. A prefetch is a dry run of a request for a whole block. It allocates
nothing, but as a side effect the daemon obtains the block from its owner in a single transfer.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import suppress
from itertools import chain, zip_longest
from typing import TypeVar

from weaveipam.cli.common import Failure, Unreachable, client, require_daemon
from weaveipam.cli.output import StepCounter
from weaveipam.cli.records.results import Claim, Result
from weaveipam.client import api
from weaveipam.client.async_transport import CONNECTIONS_MAX, AsyncTransport
from weaveipam.client.errors import RefusedError, UnreachableError
from weaveipam.core.protocol.requests import Reason

S = TypeVar("S")
T = TypeVar("T")

CLAIM_WAIT_S = 15.0
"""How many seconds a claim may wait for the owner of its addresses, and for the electors."""
PREFETCH_WAIT_S = 2.0
TIMEOUTS_MAX = 64
"""How many consecutive claims may time out before the command gives up."""
BATCH_CLAIMS, BATCH_BYTES = 128, 1 << 19
"""A restore starts a new batch once the current one has this many claims, or this many bytes of JSON."""
CONCURRENT_BATCHES = 4
"""
The number of concurrent batches.

Together they use half of the 1,024 pending requests that a daemon allows, which leaves the rest for other
clients.
"""
BATCH_WAIT_S = 2 * CLAIM_WAIT_S


def send_claims(claims: Sequence[Claim], prefetches: Sequence[api.AllocationRequest]) -> list[Result]:
    """
    Sends each claim to the connected daemon, and returns the results in the same order.

    Args:
        claims: The claims to send.
        prefetches: Requests that are first sent as dry runs, which transfers their addresses to the daemon.

    Raises:
        Failure: the daemon stopped responding, or the claims keep timing out.
    """
    return _run(len(claims), lambda sender: sender.send(claims, prefetches))


def restore_claims(
    claims: Sequence[Claim], prefetches: Sequence[tuple[str, api.AllocationRequest]]
) -> list[Result]:
    """
    Claims addresses that are held for a restore, and returns the results in the same order.

    Each claim and prefetch is sent to its own node, in batches. Raises the same errors as `send_claims`.
    """
    prefetch_claims = [Claim(node, body, release=False) for node, body in prefetches]
    return _run(len(claims), lambda sender: sender.restore(claims, prefetch_claims))


def _run(count: int, send: Callable[[_Sender], Awaitable[list[Result]]]) -> list[Result]:
    """Runs `send` in an event loop, with a sender that expects `count` claims."""

    async def run() -> list[Result]:
        transport = AsyncTransport(client().endpoint)
        try:
            return await send(_Sender(transport, count))
        finally:
            await transport.aclose()

    require_daemon()
    try:
        return asyncio.run(run())
    except UnreachableError as error:
        raise Unreachable(str(error), "repeat the command to claim the remaining addresses") from None


class _Sender:
    """Sends claims over one transport, reports the progress, and gives up after repeated timeouts."""

    def __init__(self, transport: AsyncTransport, count: int) -> None:
        self._transport = transport
        self._progress = StepCounter(f"of {count} allocations")
        self._timeouts = 0
        self._silent: set[str] = set()
        """The members that did not respond to a batch. No further batches are sent to them."""

    async def send(
        self, claims: Sequence[Claim], prefetches: Sequence[api.AllocationRequest]
    ) -> list[Result]:
        await _map_concurrently(self._prefetch, prefetches, CONNECTIONS_MAX)
        return await _map_concurrently(self._claim, claims, CONNECTIONS_MAX)

    async def _ask(self, call: api.Call[T]) -> T:
        return call.read(await self._transport.ask(call.method, call.target, call.body, call.waits_s))

    async def _prefetch(self, body: api.AllocationRequest) -> None:
        with suppress(RefusedError):  # each claim then obtains its own address, which is only slower
            await self._ask(api.allocate(body, dry_run=True, wait_s=PREFETCH_WAIT_S))

    async def _claim(self, claim: Claim) -> Result:
        body = claim.body
        try:
            await self._ask(api.allocate(body, wait_s=CLAIM_WAIT_S))
            if claim.release:
                await self._ask(api.release(body["key"], body["network"]))
        except RefusedError as error:
            return self._count(Result.failed(error.reason, error.detail))
        return self._count(Result.restored())

    async def restore(self, claims: Sequence[Claim], prefetches: Sequence[Claim]) -> list[Result]:
        results: dict[int, Result] = {}

        async def prefetch(batch: Sequence[int]) -> None:
            await self._send_batch([prefetches[index] for index in batch], dry_run=True)

        async def claim(batch: Sequence[int]) -> None:
            sent = await self._send_batch([claims[index] for index in batch], dry_run=False)
            results.update(zip(batch, map(self._count, sent), strict=True))

        await _map_concurrently(prefetch, list(_batches(prefetches)), CONCURRENT_BATCHES)
        await _map_concurrently(claim, list(_batches(claims)), CONCURRENT_BATCHES)
        return [results[index] for index in range(len(claims))]

    async def _send_batch(self, claims: Sequence[Claim], *, dry_run: bool) -> list[Result]:
        """Sends claims with the same node and `release` flag in one request, and returns their results."""
        node, _, release = claims[0]
        if node not in self._silent:
            bodies = [claim.body for claim in claims]
            call = api.restore(bodies, node=node, dry_run=dry_run, then_release=release, wait_s=BATCH_WAIT_S)
            try:
                response = await self._ask(call)
            except RefusedError as error:
                return [Result.failed(error.reason, error.detail)] * len(claims)
            if not response["unanswered"]:
                failed = {
                    refusal["index"]: Result.failed(refusal["type"], refusal["detail"])
                    for refusal in response["refused"]
                }
                return [failed.get(index) or Result.restored() for index in range(len(claims))]
            self._silent.add(node)
        return [Result.failed(Reason.NOT_READY, f"{node} did not respond")] * len(claims)

    def _count(self, result: Result) -> Result:
        """Counts a claim's result and returns it. Raises `Failure` after too many consecutive timeouts."""
        self._progress.step()
        self._timeouts = self._timeouts + 1 if result.reason == Reason.NOT_READY else 0
        if self._timeouts >= TIMEOUTS_MAX:
            advice = "run weaveipam check, and then repeat the command to claim the remaining addresses"
            raise Failure(f"claims keep failing: {result.detail}", advice)
        return result


def _batches(claims: Sequence[Claim]) -> Iterator[list[int]]:
    """
    Groups the claims into batches that can share a request, and returns the indexes of each batch.

    The batches of different nodes are interleaved, so that the nodes work in parallel.
    """
    batches: dict[tuple[str, bool], list[list[int]]] = {}
    sizes: dict[tuple[str, bool], int] = {}
    for index, (node, body, release) in enumerate(claims):
        group = batches.setdefault((node, release), [])
        if not group or len(group[-1]) == BATCH_CLAIMS or sizes[node, release] > BATCH_BYTES:
            group.append([])
            sizes[node, release] = 0
        group[-1].append(index)
        sizes[node, release] += len(json.dumps(body))
    return filter(None, chain.from_iterable(zip_longest(*batches.values())))


async def _map_concurrently(function: Callable[[S], Awaitable[T]], items: Sequence[S], count: int) -> list[T]:
    """Applies `function` to all items, `count` at a time. The first error cancels the remaining calls."""
    queue = enumerate(items)
    results: dict[int, T] = {}

    async def work() -> None:
        for index, item in queue:
            results[index] = await function(item)

    try:
        async with asyncio.TaskGroup() as workers:
            for _ in range(count):
                workers.create_task(work())
    except ExceptionGroup as errors:
        raise errors.exceptions[0] from None
    return [results[index] for index in range(len(items))]
