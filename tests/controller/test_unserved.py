"""The finding `object-unserved`, from the controller to the daemon's check and metrics."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from simulations.testbeds.hosts.processes import Daemon
from simulations.testbeds.waiting import async_wait_until
from support.manager import managing
from weaveipam.client.sync_transport import Transport
from weaveipam.controller.manager import RESTART_S, Controller, Manager, Unserved
from weaveipam.controller.unserved import INTERVAL_S, UNSERVED_S, UnservedReporter
from weaveipam.kube.access import Access, from_kubeconfig
from weaveipam.kube.client import Client


@pytest.mark.slow
async def test_objects_are_reported_while_they_stay_unserved(any_kubeconfig: Path, daemon: Daemon) -> None:
    """
    Objects are reported while they stay unserved, but not for a short wait.

    The daemon accepts any number of objects with any messages.
    """
    objects = [Unserved("Widget", f"shop/{name}", "the pool is full") for name in "ab"]
    objects += [Unserved("Widget", f"odd/{number}", f"{number}\n" * 2000) for number in range(50)]

    async def setup(controller: Controller) -> None:
        controller.unserved.append(lambda: objects)

    async with (
        Client(from_kubeconfig([any_kubeconfig])) as client,
        managing(client, lambda manager: manager.add("widgets", setup), daemon.socket) as run,
    ):
        reporter = UnservedReporter(run.manager)

        async def details_after(seconds: float) -> list[str]:
            await run.advance(seconds)
            await reporter.run()
            return [problem["detail"] for problem in daemon.ask("GET", "/v1/check")]

        assert await details_after(0) == []
        first, *_, last = await details_after(UNSERVED_S)
        assert first == "Widgets shop/a, shop/b are not ready: the pool is full."
        assert "and 41 more" in last
        metrics = Transport(str(daemon.socket)).fetch("/metrics").decode()
        assert "weaveipam_unserved_objects 52.0" in metrics
        assert "object-unserved" not in metrics
        objects.clear()
        assert await details_after(0) == []


async def test_a_crash_loop_is_reported(daemon: Daemon) -> None:
    """A controller in a crash loop is reported until it recovers, but a single failure is not."""
    failures = {"looping": 1000, "once": 1}

    async def setup(controller: Controller) -> None:
        if failures[controller.name]:
            failures[controller.name] -= 1
            raise KeyError("a mistake")

    def register(manager: Manager) -> None:
        for name in failures:
            manager.add(name, setup)

    async with managing(Client(Access("")), register, daemon.socket) as run:
        reporter = UnservedReporter(run.manager)
        await async_wait_until(lambda: len(run.manager.failing_until) == 2)

        async def details_after(seconds: float) -> list[str]:
            for _ in range(int(seconds / INTERVAL_S) + 1):
                await reporter.run()
                run.clock.advance(INTERVAL_S)
                await asyncio.sleep(0.01)
            return [problem["detail"] for problem in daemon.ask("GET", "/v1/check")]

        (detail,) = await details_after(UNSERVED_S)
        assert detail.startswith("Controller looping is not ready: it keeps failing.")
        failures["looping"] = 0
        assert await details_after(2 * RESTART_S[1]) == []
