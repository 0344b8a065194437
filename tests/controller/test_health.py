"""The health check of the controller."""

from __future__ import annotations

import aiohttp

from support.clock import AdvancingClock
from weaveipam.controller.health import STUCK_S, serve_health
from weaveipam.controller.leader_election import LeaderElection
from weaveipam.controller.log import Log
from weaveipam.kube.access import Access
from weaveipam.kube.client import Client


async def test_a_stuck_controller_says_so() -> None:
    """A controller is healthy while it checks the Lease regularly, whether it leads or not."""
    clock = AdvancingClock()
    election = LeaderElection(
        Client(Access("http://unused")), "default", "lease", "me", Log(lambda _report: None), clock
    )
    async with serve_health(election, "127.0.0.1", 0) as port, aiohttp.ClientSession() as session:
        url = f"http://127.0.0.1:{port}/healthz"
        async with session.get(url) as answer:
            assert 200 == answer.status
            assert (await answer.json())["leads"] is False
        clock.advance(STUCK_S)
        async with session.get(url) as answer:
            assert 503 == answer.status
