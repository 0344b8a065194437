"""Runs the part of the controller that serves claims, on a real API server and with a real daemon."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Any

from simulations.testbeds.cluster_api import definitions
from simulations.testbeds.hosts.processes import Daemon
from simulations.testbeds.installation import apply, define, install_controller
from support.patience import PATIENCE_S
from weaveipam.client.blocking import Client as HttpClient
from weaveipam.controller.events import EventRecorder
from weaveipam.controller.log import Log
from weaveipam.controller.machine_claims.controller import MachineClaims
from weaveipam.controller.machine_claims.spaces import Separation
from weaveipam.core.protocol.effects import Level, Report
from weaveipam.kube.access import from_kubeconfig
from weaveipam.kube.client import NAMESPACES, Client, ExistsError, ForbiddenError, Kind, NotFoundError, Object
from weaveipam.system.clock import Clock

DEPLOY = Path(__file__).parents[3] / "deploy"


class ClaimCluster:
    """The daemon and one namespace of the API server, as an operator sees them."""

    def __init__(self, client: Client, own: Client, daemon: Daemon, namespace: str) -> None:
        self.client = client
        self.daemon = daemon
        self.namespace = namespace
        self.reports: list[Report] = []
        self._own = own
        self._running: asyncio.Future[None] | None = None
        self.separation: Separation = "shared"
        """For the next `start`."""

    def start(self) -> None:
        """Starts a controller that leads."""
        log = Log(self.reports.append)
        recorder = EventRecorder(self._own, "kube-system", "test", log, Clock())
        daemon = HttpClient(str(self.daemon.socket))
        claims = MachineClaims(self._own, daemon, recorder, log, separation=self.separation)
        self.run(claims.run())

    def run(self, controller: Awaitable[None]) -> None:
        """Starts a controller that the test has made."""
        self._running = asyncio.ensure_future(controller)

    async def stop(self) -> None:
        """Stops the controller, wherever it is."""
        assert self._running is not None, "it was started"
        self._running.cancel()
        await asyncio.wait([self._running])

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
        ends = time.monotonic() + PATIENCE_S
        while not holds(item := await self.item(kind, name)):
            assert self._running is not None, "it was started"
            if self._running.done():
                self._running.result()  # raises why it has ended
            assert time.monotonic() < ends, (item, self.reports)
            await asyncio.sleep(0.05)
        return item

    async def until_listable(self, kind: Kind, *, is_listable: bool) -> None:
        """Waits until the API server lets the controller list a kind, or no longer does."""
        async with asyncio.timeout(PATIENCE_S):
            while True:
                listing = None
                with suppress(NotFoundError, ForbiddenError):
                    listing = await self._own.listing(kind)
                if (listing is not None) == is_listable:
                    return
                await asyncio.sleep(0.05)

    async def delete(self, kind: Kind, *names: str) -> None:
        """Deletes objects, and waits until they are gone."""
        for name in names:
            await self.client.delete(kind, name, self._space(kind))
        for name in names:
            await self.until(kind, name, lambda item: not item)

    async def until_allocated(self, *addresses: str) -> None:
        """Waits until the daemon has these addresses for claims, and no others."""
        ends = time.monotonic() + PATIENCE_S
        while sorted((keys := self.keys()).values()) != sorted(addresses):
            assert time.monotonic() < ends, (keys, self.reports)
            await asyncio.sleep(0.05)

    @asynccontextmanager
    async def scene(self, name: str) -> AsyncIterator[None]:
        """One part of a long test, which must leave no allocation. A failure gets its name."""
        try:
            yield
            await self.until_allocated()
        except Exception as error:
            error.add_note(f"in the scene {name}")
            raise

    def keys(self) -> dict[str, str]:
        """The addresses of claims that the daemon has, by their keys."""
        return {
            allocation["key"]: allocation["addresses"][0]["range"]
            for allocation in self.daemon.ask("GET", "/v1/allocations")
            if allocation["key"].startswith("claim/")
        }


@asynccontextmanager
async def serving_claims(
    kubeconfig: Path, daemon: Daemon, own: Path, manifest: str, namespace: str
) -> AsyncIterator[ClaimCluster]:
    """
    Runs the controller with the rights of its own account.

    Args:
        kubeconfig: Of an administrator.
        daemon: Allocates the addresses.
        own: Where the controller's kubeconfig is written.
        manifest: A file in `deploy/claims`.
        namespace: Is created.
    """
    text = kubeconfig.read_text()  # noqa: ASYNC240 - short
    async with Client(from_kubeconfig([kubeconfig])) as admin:
        own.write_text(await install_controller(admin, DEPLOY / "kubernetes", text))  # noqa: ASYNC240 - short
        await apply(admin, DEPLOY / "claims" / manifest)
        await define(admin, *definitions("v1beta2", "v1beta1"))
        with suppress(ExistsError):
            await admin.create(NAMESPACES, {"metadata": {"name": namespace}})
        async with Client(from_kubeconfig([own])) as client:
            cluster = ClaimCluster(admin, client, daemon, namespace)
            cluster.start()
            try:
                yield cluster
            finally:
                await cluster.stop()
    failures = [report for report in cluster.reports if report.level is Level.ERROR]
    assert not failures
