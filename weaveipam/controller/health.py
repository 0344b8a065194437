"""Answers HTTP requests about the health of a controller, and which one leads."""

from __future__ import annotations

from contextlib import AbstractAsyncContextManager

from aiohttp import web

from weaveipam.controller.leader_election import LeaderElection
from weaveipam.system.http_server import listening

STUCK_S = 60.0
"""
Seconds without an attempt to read the Lease after which a candidate is unhealthy.

Attempts are frequent, even if the API server does not answer.
"""


def serving(election: LeaderElection, host: str, port: int) -> AbstractAsyncContextManager[int]:
    """Answers `GET /healthz` in this context. Returns the port; 0 chooses a free one."""

    async def healthz(_request: web.Request) -> web.Response:
        silent_s = election.silent_s
        document = {"leads": election.leads, "leader": election.rules.holder, "silent_s": round(silent_s, 1)}
        return web.json_response(document, status=200 if silent_s < STUCK_S else 503)

    application = web.Application()
    application.add_routes([web.get("/healthz", healthz)])
    # On a single node, two controllers may share the host and the port.
    return listening(application, host, port, reuse_port=True)
