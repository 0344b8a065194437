"""A controller with a daemon of its own."""

from __future__ import annotations

from simulations.testbeds.waiting import async_wait_until
from support.manager import managing
from weaveipam.controller.daemon_check import RESIGN_S, register
from weaveipam.kube.access import Access
from weaveipam.kube.client import Client


async def test_another_one_leads_if_the_daemon_does_not_answer() -> None:
    """If its daemon does not respond, a leader waits for a while, then resigns and logs the reason."""
    async with managing(Client(Access("")), register) as run:
        await async_wait_until(lambda: run.reports)
        await run.settle()
        assert not run.task.done()

        run.clock.advance(RESIGN_S)
        await async_wait_until(run.task.done)

    assert ["daemon-failed"] == [report.event for report in run.reports]
