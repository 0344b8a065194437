"""Serves the controller's HTTP health check, which also reports the current leader."""

from __future__ import annotations

from contextlib import AbstractAsyncContextManager

from aiohttp import web

from weaveipam.controller.leader_election import LeaderElection
from weaveipam.system.http_server import listening

STUCK_S = 60.0
"""
Seconds without an attempt to read the Lease after which the controller is unhealthy.

A healthy controller makes frequent attempts, even while the API server is unreachable.
"""


def serve_health(election: LeaderElection, host: str, port: int) -> AbstractAsyncContextManager[int]:
    """Returns a context manager that serves `GET /healthz` and yields the port. Port 0 picks a free port."""

    async def healthz(_request: web.Request) -> web.Response:
        silent_s = election.silent_s
        document = {"leads": election.leads, "leader": election.rules.holder, "silent_s": round(silent_s, 1)}
        return web.json_response(document, status=200 if silent_s < STUCK_S else 503)

    application = web.Application()
    application.add_routes([web.get("/healthz", healthz)])
    # In a single-node cluster, two controllers may listen on the same host and port.
    return listening(application, host, port, reuse_port=True)
