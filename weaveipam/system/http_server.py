"""Runs a small HTTP server, as for health checks, metrics or a webhook."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

from aiohttp import web


@asynccontextmanager
async def listening(
    application: web.Application, host: str | None, port: int, **site: Any
) -> AsyncIterator[int]:
    """Serves in this context, and returns the port; 0 chooses a free one. `site` is for `web.TCPSite`."""
    runner = web.AppRunner(application, access_log=None)
    await runner.setup()
    try:
        await web.TCPSite(runner, host, port, **site).start()
        yield runner.addresses[0][1]
    finally:
        await runner.cleanup()
