"""The small HTTP server."""

from __future__ import annotations

import aiohttp
from aiohttp import web

from weaveipam.system.http_server import listening


async def test_it_answers_at_the_port_that_it_returns() -> None:
    """With port 0, the server chooses a free one."""
    async with (
        listening(web.Application(), "127.0.0.1", 0) as port,
        aiohttp.ClientSession() as session,
        session.get(f"http://127.0.0.1:{port}/") as response,
    ):
        assert response.status == 404
