"""
Recreates allocations on this daemon for `weaveipam backup restore`.

A *claim* is a request to recreate one allocation from a backup. A restore can be started on any member, which
forwards the claims to the member that is to hold the allocations.

Forwarded claims arrive at the node (the I/O-free state machine in `weaveipam.core`), but the node does not
execute them itself. The first allocation from a Service pool requires a call to the API server, which the
node cannot make. So it hands the claims to the `ClaimWorker`, which submits them like the requests of any
local client.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from weaveipam.config.file_formats import parse_body
from weaveipam.core.protocol.requests import Ask, Reason, Refusal
from weaveipam.core.protocol.requests.allocation import Allocate, Release
from weaveipam.core.protocol.requests.remote import ClaimResults, Claims, ClaimsDone, ClaimsRequested, Refused
from weaveipam.daemon.http.schema import allocate_request
from weaveipam.errors import RequestError

CLAIM_WAIT_S = 15.0
"""Seconds that a claim may wait for other daemons to transfer its addresses and to replicate it."""
DRY_RUN_WAIT_S = 2.0


def claim_request(document: Mapping[str, Any]) -> Allocate:
    """Parses a claim, which has the fields of `POST /v1/allocations`. Raises RequestError."""
    return replace(allocate_request(document), restoring=True, wait_s=CLAIM_WAIT_S)


class ClaimWorker:
    """Executes batches of claims concurrently, each as soon as it arrives."""

    def __init__(self) -> None:
        self._queue: asyncio.Queue[ClaimsRequested] = asyncio.Queue()

    def submit(self, batch: ClaimsRequested) -> None:
        """Queues a batch of claims."""
        self._queue.put_nowait(batch)

    async def run(self, ask: Ask) -> None:
        """Executes queued batches until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            while True:
                tasks.create_task(_execute_batch(ask, await self._queue.get()))


async def _execute_batch(ask: Ask, batch: ClaimsRequested) -> None:
    refusals = await asyncio.gather(
        *(_execute_claim(ask, batch.claims, body) for body in batch.claims.bodies)
    )
    await ask(ClaimsDone(batch, ClaimResults(tuple(refusals))))


async def _execute_claim(ask: Ask, claims: Claims, body: bytes) -> Refused | None:
    """Executes one claim. Returns the reason if it was rejected, or None if it succeeded."""
    try:
        request = claim_request(parse_body(body))
    except RequestError as error:
        return Refused(Reason.INVALID.value, str(error))
    response = await ask(replace(request, dry_run=True, wait_s=DRY_RUN_WAIT_S) if claims.dry_run else request)
    if claims.release and not (claims.dry_run or isinstance(response, Refusal)):
        response = await ask(Release(request.key, network=request.network))
    return Refused(response.reason.value, response.detail) if isinstance(response, Refusal) else None
