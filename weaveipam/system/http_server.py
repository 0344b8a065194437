"""Runs a small HTTP server, for example for health checks, metrics or a webhook."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

from aiohttp import web


@asynccontextmanager
async def listening(
    application: web.Application, host: str | None, port: int, **site: Any
) -> AsyncIterator[int]:
    """
    Serves an application while the context is open, and yields the port that it listens on.

    Port 0 selects a free port. `site` holds additional arguments for `web.TCPSite`.
    """
    runner = web.AppRunner(application, access_log=None)
    await runner.setup()
    try:
        await web.TCPSite(runner, host, port, **site).start()
        yield runner.addresses[0][1]
    finally:
        await runner.cleanup()
