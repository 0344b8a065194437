"""Runs the claim controller on a real API server, with a real daemon."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from pathlib import Path
from typing import Any

from simulations.testbeds.cluster_api import definitions, machine_definition
from simulations.testbeds.hosts.processes import Daemon
from simulations.testbeds.installation import apply, define, install_controller
from simulations.testbeds.waiting import async_wait_until
from support.manager import ManagerRun, managing
from support.patience import PATIENCE_S
from weaveipam.controller.machine_claims import controller
from weaveipam.controller.machine_claims.address_spaces import Separation
from weaveipam.controller.manager import Manager
from weaveipam.core.protocol.effects import Level, Report
from weaveipam.kube.access import from_kubeconfig
from weaveipam.kube.client import NAMESPACES, Client, ExistsError, ForbiddenError, Kind, NotFoundError, Object

DEPLOY = Path(__file__).parents[3] / "deploy"
SKIP_S, SKIPPED_S_MAX = 2.0, 24.0
"""Seconds by which one wait advances the controller's clock: at a time, and at most."""


class Polling:
    """
    The pauses of one wait for a condition. They also skip the short timers of a controller that is idle.

    So a test does not wait out retries and delayed writes, and still fails if only a resync would help.
    """

    def __init__(self, leader: Callable[[], ManagerRun | None]) -> None:
        self._leader = leader
        self._ends = time.monotonic() + PATIENCE_S
        self._pauses = 0
        self._skipped_s = 0.0

    async def pause(self, *context: object) -> None:
        """Returns after a moment. After `PATIENCE_S` it fails, and shows the context."""
        assert time.monotonic() < self._ends, context
        await asyncio.sleep(0.02)
        self._pauses += 1
        run = self._leader()
        if run and run.is_idle() and self._pauses % 4 == 0 and self._skipped_s < SKIPPED_S_MAX:
            await run.settle()  # no timer may overtake a change that the controller has not seen yet
            run.clock.advance(SKIP_S)
            self._skipped_s += SKIP_S


class ClaimCluster:
    """The daemon and one namespace of the API server, as an operator sees them."""

    def __init__(self, client: Client, own: Client, daemon: Daemon, namespace: str) -> None:
        self.client = client
        self.daemon = daemon
        self.namespace = namespace
        self.reports: list[Report] = []
        self.leader: ManagerRun | None = None
        """The manager of the last `start`, once it runs."""
        self._own = own
        self._running: asyncio.Future[None] | None = None
        self.separation: Separation = "shared"
        """The separation mode for the next `start`."""

    def register(self, manager: Manager) -> None:
        """Adds the controller that is tested."""
        controller.register(manager, self.separation)

    def managing(self) -> AbstractAsyncContextManager[ManagerRun]:
        """Runs a controller that always believes that it leads."""
        return managing(self._own, self.register, self.daemon.socket, self.reports)

    def start(self) -> None:
        """Runs the controller as `managing` does, in the background until `stop`."""

        async def lead() -> None:
            async with self.managing() as self.leader:
                await asyncio.wait([self.leader.task])
                self.leader.task.result()

        self.run(lead())

    def run(self, controller: Awaitable[Any]) -> None:
        """Starts a controller that the test has made."""
        self._running = asyncio.ensure_future(controller)

    async def stop(self) -> None:
        """Stops the controller if it runs."""
        if self._running is not None:
            self._running.cancel()
            await asyncio.wait([self._running])
        self.leader = None

    def depose(self) -> asyncio.Future[None]:
        """Lets the controller continue without its Lease, and returns its task for the caller to cancel."""
        assert self.leader is not None, "it has started"
        assert self._running is not None
        self.leader.manager.still_leads = lambda: asyncio.sleep(0, result=False)
        self.leader = None
        return self._running

    def polling(self) -> Polling:
        """Returns a new `Polling` for one wait."""
        return Polling(lambda: self.leader)

    async def eventually(self, holds: Callable[[], object]) -> None:
        """Waits until something is true."""
        polling = self.polling()
        while not holds():
            await polling.pause(self.reports)

    async def advance(self, seconds: float) -> None:
        """Waits until the controller has started, and lets time pass as `ManagerRun.advance`."""
        await self.eventually(lambda: self.leader and self.leader.manager.controllers)
        assert self.leader is not None
        await self.leader.advance(seconds)

    async def settle(self) -> None:
        """Waits until the controller has handled all changes so far."""
        await self.advance(0)

    def _space(self, kind: Kind) -> str | None:
        """The namespace of objects of a kind; None for objects of the whole cluster."""
        return None if kind.plural.startswith("global") else self.namespace

    async def make(self, kind: Kind, name: str, spec: Object, **about: Any) -> Object:
        """Creates an object."""
        item: Object = {"apiVersion": kind.api_version, "kind": kind.name, "spec": spec}
        item["metadata"] = {"name": name, **about}
        return await self.client.create(kind, item, self._space(kind))

    async def item(self, kind: Kind, name: str) -> Object:
        """An object; empty if it does not exist."""
        try:
            return await self.client.get(kind, name, self._space(kind))
        except NotFoundError:
            return {}

    async def items(self, kind: Kind) -> list[Object]:
        """All objects of a kind."""
        return (await self.client.listing(kind, self._space(kind))).items

    async def change(self, kind: Kind, name: str, **change: Any) -> Object:
        """Applies a merge patch."""
        return await self.client.patch(kind, name, change, self._space(kind))

    async def until(self, kind: Kind, name: str, holds: Callable[[Object], Any]) -> Object:
        """Waits for a state of an object, and returns it."""
        polling = self.polling()
        while not holds(item := await self.item(kind, name)):
            assert self._running is not None, "it was started"
            if self._running.done():
                self._running.result()  # raises why it has ended
            await polling.pause(item, self.reports)
        return item

    async def until_listable(self, kind: Kind, *, is_listable: bool) -> None:
        """Waits until the API server lets the controller list a kind, or no longer does."""

        async def can_list() -> bool:
            with suppress(NotFoundError, ForbiddenError):
                await self._own.listing(kind)
                return True
            return False

        await async_wait_until(can_list, accept=lambda found: found == is_listable)

    async def delete(self, kind: Kind, *names: str) -> None:
        """Deletes objects, and waits until they are gone."""
        for name in names:
            await self.client.delete(kind, name, self._space(kind))
        for name in names:
            await self.until(kind, name, lambda item: not item)

    async def until_allocated(self, *addresses: str) -> None:
        """Waits until the daemon has these addresses for claims, and no others."""
        polling = self.polling()
        while sorted((keys := self.keys()).values()) != sorted(addresses):
            await polling.pause(keys, self.reports)

    @asynccontextmanager
    async def scene(self, *kinds: Kind) -> AsyncIterator[None]:
        """A test that must leave no allocation. If it fails, the objects of some kinds are deleted."""
        try:
            await self.settle()
            yield
            await self.until_allocated()
        except Exception:
            await self.stop()
            for kind in kinds:
                for name in [item["metadata"]["name"] for item in await self.items(kind)]:
                    with suppress(NotFoundError):
                        await self.change(kind, name, metadata={"finalizers": None})
                        await self.client.delete(kind, name, self._space(kind))
            raise

    def keys(self) -> dict[str, str]:
        """The addresses of claims that the daemon has, by their keys."""
        return {
            allocation["key"]: allocation["addresses"][0]["range"]
            for allocation in self.daemon.ask("GET", "/v1/allocations")
            if allocation["key"].startswith("claim/")
        }


async def install_claims(kubeconfig: Path, own: Path, manifest: str) -> Path:
    """
    Creates the CRDs and RBAC permissions for claims, and returns `own`.

    Args:
        kubeconfig: An administrator's kubeconfig.
        own: The path to which the controller's kubeconfig is written.
        manifest: A file in `deploy/claims`.
    """
    text = kubeconfig.read_text()  # noqa: ASYNC240 - short
    async with Client(from_kubeconfig([kubeconfig])) as admin:
        own.write_text(await install_controller(admin, DEPLOY / "kubernetes", text))  # noqa: ASYNC240 - short
        await apply(admin, DEPLOY / "claims" / manifest)
        await define(admin, *definitions("v1beta2", "v1beta1"), machine_definition("v1beta2"))
    return own


@asynccontextmanager
async def serving_claims(
    kubeconfig: Path, daemon: Daemon, own: Path, namespace: str
) -> AsyncIterator[ClaimCluster]:
    """Runs the controller with the result of `install_claims`, and creates a namespace."""
    async with Client(from_kubeconfig([kubeconfig])) as admin, Client(from_kubeconfig([own])) as client:
        with suppress(ExistsError):
            await admin.create(NAMESPACES, {"metadata": {"name": namespace}})
        cluster = ClaimCluster(admin, client, daemon, namespace)
        cluster.start()
        try:
            yield cluster
        finally:
            await cluster.stop()
    failures = [report for report in cluster.reports if report.level is Level.ERROR]
    assert not failures
