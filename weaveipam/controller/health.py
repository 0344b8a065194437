"""Serves the controller's HTTP health check, which also reports the current leader."""

from __future__ import annotations

from contextlib import AbstractAsyncContextManager
from pathlib import Path

from aiohttp import web

from weaveipam.controller.leader_election import LeaderElection
from weaveipam.system.clock import Clock
from weaveipam.system.http_server import listening

STUCK_S = 60.0
"""
Seconds without an attempt to read the Lease after which the controller is unhealthy.

A healthy controller makes frequent attempts, even while the API server is unreachable.
"""
NO_DAEMON_S = 20.0
"""Seconds for which the directory of the daemon's socket may be empty, as it is while a node boots."""


def serve_health(
    election: LeaderElection, socket: Path, clock: Clock, host: str, port: int
) -> AbstractAsyncContextManager[int]:
    """
    Returns a context manager that serves `GET /healthz` and yields the port. Port 0 picks a free port.

    The check also fails if the directory of the daemon's `socket` stays empty. A container keeps its mount of
    a deleted directory, so only a restart finds the socket again. A daemon that is merely down, as in a
    rollout, leaves its lock files there.
    """
    seen_at = clock.now()

    async def healthz(_request: web.Request) -> web.Response:
        nonlocal seen_at
        if any(socket.parent.glob("*")):
            seen_at = clock.now()
        silent_s = election.silent_s
        document = {"leads": election.leads, "leader": election.rules.holder, "silent_s": round(silent_s, 1)}
        if clock.now() >= seen_at + NO_DAEMON_S:
            why = f"{socket.parent} is empty or was deleted. Start the daemon, and restart the controller"
            return web.json_response({**document, "detail": why}, status=503)
        return web.json_response(document, status=200 if silent_s < STUCK_S else 503)

    application = web.Application()
    application.add_routes([web.get("/healthz", healthz)])
    # In a single-node cluster, two controllers may listen on the same host and port.
    return listening(application, host, port, reuse_port=True)
