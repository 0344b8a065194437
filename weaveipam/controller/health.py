"""Answers HTTP requests about the health of a controller, and which one leads."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from aiohttp import web

from weaveipam.controller.leader_election import LeaderElection

STUCK_S = 60.0
"""
Seconds without an attempt to read the Lease after which a candidate is unhealthy.

Attempts are frequent, even if the API server does not answer.
"""


@asynccontextmanager
async def serving(election: LeaderElection, host: str, port: int) -> AsyncIterator[int]:
    """Answers `GET /healthz` in this context. Returns the port; 0 chooses a free one."""

    async def healthz(_request: web.Request) -> web.Response:
        silent_s = election.silent_s
        document = {"leads": election.leads, "leader": election.rules.holder, "silent_s": round(silent_s, 1)}
        return web.json_response(document, status=200 if silent_s < STUCK_S else 503)

    application = web.Application()
    application.add_routes([web.get("/healthz", healthz)])
    runner = web.AppRunner(application, access_log=None)
    await runner.setup()
    try:
        # On a single node, two controllers may share the host and the port.
        site = web.TCPSite(runner, host, port, reuse_port=True)
        await site.start()
        yield runner.addresses[0][1]
    finally:
        await runner.cleanup()
