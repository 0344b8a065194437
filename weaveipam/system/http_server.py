"""Runs a small HTTP server, for example for health checks, metrics or a webhook."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from ssl import SSLContext

from aiohttp import web


@asynccontextmanager
async def listening(
    application: web.Application,
    host: str | None,
    port: int,
    *,
    ssl_context: SSLContext | None = None,
    reuse_port: bool | None = None,
) -> AsyncIterator[int]:
    """
    Serves an application while the context is open, and yields the port that it listens on.

    Port 0 selects a free port. The keyword arguments are those of `web.TCPSite`.
    """
    runner = web.AppRunner(application, access_log=None)
    await runner.setup()
    try:
        await web.TCPSite(runner, host, port, ssl_context=ssl_context, reuse_port=reuse_port).start()
        yield runner.addresses[0][1]
    finally:
        await runner.cleanup()
