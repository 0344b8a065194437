"""The health check of the controller."""

from __future__ import annotations

from pathlib import Path

import aiohttp
import pytest

from support.clock import AdvancingClock
from weaveipam.controller.health import NO_DAEMON_S, STUCK_S, serve_health
from weaveipam.controller.leader_election import LeaderElection
from weaveipam.controller.log import Log
from weaveipam.daemon.storage.lock import DaemonLock
from weaveipam.kube.access import Access
from weaveipam.kube.client import Client


@pytest.mark.parametrize(
    ("mount", "elapsed_s", "status"),
    [
        ("run", NO_DAEMON_S, 200),
        ("run", STUCK_S, 503),
        ("empty", NO_DAEMON_S, 503),
        ("gone", NO_DAEMON_S, 503),
    ],
)
async def test_health(tmp_path: Path, mount: str, elapsed_s: float, status: int) -> None:
    """A controller is unhealthy if it is stuck or has lost its mount, but not if its daemon is just down."""
    DaemonLock.acquire(tmp_path / "data", tmp_path / "run").close()
    (tmp_path / "empty").mkdir()
    clock = AdvancingClock()
    election = LeaderElection(
        Client(Access("http://unused")), "default", "lease", "me", Log(lambda _report: None), clock
    )
    async with (
        serve_health(election, tmp_path / mount / "api.sock", clock, "127.0.0.1", 0) as port,
        aiohttp.ClientSession() as session,
    ):
        url = f"http://127.0.0.1:{port}/healthz"
        async with session.get(url) as answer:
            assert 200 == answer.status
            assert (await answer.json())["leads"] is False
        clock.advance(elapsed_s)
        async with session.get(url) as answer:
            assert status == answer.status
