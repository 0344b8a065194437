"""Runs the parts of a leading controller beside each other. If one fails, the others go on."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Coroutine, Mapping
from contextlib import asynccontextmanager
from typing import Any, TypeAlias

from weaveipam.controller.log import Log
from weaveipam.kube.watch import Backoff

Part: TypeAlias = Callable[[], Coroutine[Any, Any, None]]
"""Starts a part anew. It runs until it is cancelled."""

FIRST_S = 1.0
LONGEST_S = 60.0
"""Seconds until a part that has failed is started again: the first time, and at most."""


async def run_beside(main: Part, others: Mapping[str, Part], log: Log) -> None:
    """
    Runs all parts until the main one returns.

    Args:
        main: Decides how long this controller leads.
        others: The other parts, by their names in the log.
        log: Gets the failures of parts, which are then started again.
    """
    async with asyncio.TaskGroup() as group:
        tasks = [group.create_task(_repeat(name, part, log)) for name, part in others.items()]
        await _repeat("nodes", main, log)
        for task in tasks:
            task.cancel()


@asynccontextmanager
async def running(others: Mapping[str, Part], log: Log) -> AsyncIterator[None]:
    """Runs parts while the context is open. The arguments are those of `run_beside`."""
    tasks = [asyncio.ensure_future(_repeat(name, part, log)) for name, part in others.items()]
    try:
        yield
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)


async def _repeat(name: str, part: Part, log: Log) -> None:
    """Runs a part until it returns."""
    backoff = Backoff(FIRST_S, LONGEST_S)
    while True:
        try:
            return await part()
        except Exception as error:  # noqa: BLE001 - the other parts must go on
            log.crashed(name, error)
        await asyncio.sleep(backoff.next_s())
