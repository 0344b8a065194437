"""Runs controllers in the process of a test, with a clock that the test can advance."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import aclosing, asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import TypeVar

from simulations.testbeds.waiting import async_wait_until
from support.clock import AdvancingClock
from support.patience import PATIENCE_S
from weaveipam.client.internal_client import InternalClient
from weaveipam.controller.events import EventRecorder
from weaveipam.controller.log import Log
from weaveipam.controller.manager import Manager
from weaveipam.core.protocol.effects import Report
from weaveipam.kube.client import Client
from weaveipam.kube.informer import Informer, key_of
from weaveipam.system.tasks import in_background

NAMESPACE = "kube-system"

T = TypeVar("T")


@dataclass
class ManagerRun:
    """A manager that runs."""

    manager: Manager
    clock: AdvancingClock
    reports: list[Report]
    """The manager's log."""
    task: asyncio.Task[None]

    async def settle(self) -> None:
        """
        Waits until the controllers that run have seen all objects as they are now, and have no work left.

        After this, a test can assert that something has not happened.
        """
        await async_wait_until(self._is_settled, pause_s=0.01, details=lambda: self.reports[-10:])

    async def advance(self, seconds: float) -> None:
        """Settles, advances the clock, and settles again."""
        await self.settle()
        self.clock.advance(seconds)
        await self.settle()

    async def hasten(
        self,
        probe: Callable[[], Awaitable[T]],
        most_s: int = 50,
        *,
        pause_s: float = 0.03,
        timeout_s: float = PATIENCE_S,
    ) -> T:
        """
        Returns the first true result of a function, and advances the clock while the controllers are idle.

        The clock is advanced by at most `most_s`, so that a slow resync seldom hides a lost change.
        """
        async with asyncio.timeout(timeout_s):
            while not (result := await probe()):
                if most_s and self.is_idle():
                    self.clock.advance(1)
                    most_s -= 1
                await asyncio.sleep(pause_s)
        return result

    def is_idle(self) -> bool:
        """Whether all controllers have started, and no key is due or in a call."""
        controllers = self.manager.controllers.values()
        return all(it.started.is_set() and all(queue.is_idle for queue in it.queues) for it in controllers)

    async def _is_settled(self) -> bool:
        return self.is_idle() and await self._is_current() and self.is_idle()

    async def _is_current(self) -> bool:
        informers = {informer for it in self.manager.controllers.values() for informer in it.informers}
        return all([await self._has_all(informer) for informer in informers if informer.synced.is_set()])

    async def _has_all(self, informer: Informer) -> bool:
        kind, _, namespace, labels, fields, _ = informer.source
        items = (await self.manager.client.listing(kind, namespace, labels=labels, fields=fields)).items
        cached = {key: item["metadata"]["resourceVersion"] for key, item in informer.objects.items()}
        return cached == {key_of(item): item["metadata"]["resourceVersion"] for item in items}


@asynccontextmanager
async def managing(
    client: Client,
    register: Callable[[Manager], object],
    socket: Path | str = "/nonexistent/api.sock",
    reports: list[Report] | None = None,
) -> AsyncIterator[ManagerRun]:
    """
    Runs a manager that leads while the context is open.

    Args:
        client: A client of the API server, with the controller's RBAC permissions.
        register: A function that adds the controllers. It can also replace `still_leads`.
        socket: The daemon's socket.
        reports: The list that receives the log.
    """
    clock, reports = AdvancingClock(), [] if reports is None else reports
    log = Log(reports.append, clock.now)
    recorder = EventRecorder(client, NAMESPACE, "test", log, clock)
    async with aclosing(InternalClient(str(socket))) as daemon:
        manager = Manager(
            client=client, daemon=daemon, namespace=NAMESPACE, recorder=recorder, log=log, clock=clock
        )
        register(manager)
        async with in_background(manager.run()) as task:
            await asyncio.sleep(0)  # the controllers' supervisors are created
            await asyncio.sleep(0)  # and then their tasks
            await asyncio.sleep(0)  # and those that need nothing installed have started
            yield ManagerRun(manager, clock, reports, task)
