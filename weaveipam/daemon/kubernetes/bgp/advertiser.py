"""Decides when a node's copies are written, and keeps their health up to date."""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress

from weaveipam.daemon.kubernetes.bgp.copies import Copies
from weaveipam.daemon.kubernetes.bgp.health import Health, Observation
from weaveipam.daemon.kubernetes.services.model import Advertising
from weaveipam.errors import ConfigError
from weaveipam.kube import frr
from weaveipam.kube.client import ApiError, Client, ForbiddenError, NotFoundError
from weaveipam.kube.service_status import SETTINGS
from weaveipam.system.clock import Backoff

SETTLE_S = 0.1
"""Seconds for which a change waits for related ones, such as the second address of a dual-stack Service."""
PAUSE_S = 2.0
"""Minimum seconds between two writes of a copy. FRR-K8s collects changes for 3 seconds anyway."""
RETRY_MAX_S = 15.0
_NO_PERMISSION = (
    "the daemons may not read FRRConfigurations in the namespace {}. Set services.bgp.enabled in Helm, or "
    "apply deploy/bgp. If FRR-K8s is in another namespace, set services.bgp.namespace, or "
    f"{frr.NAMESPACE_KEY} in the ConfigMap {SETTINGS}"
)
_NOT_INSTALLED = "FRR-K8s is not installed. Install it, or give the pool another mode"


class Advertiser:
    """
    Advertises the `bgp` addresses of one node.

    Args:
        client: The API client of the daemon.
        me: The name of the node.
        faults_changed: Called when `health.faults` has changed.
        is_frr_down: Returns whether FRR is down in this node's pod of FRR-K8s, given its namespace.
        is_network_unavailable: Returns whether the Node has the condition `NetworkUnavailable`.
    """

    def __init__(
        self,
        client: Client,
        me: str,
        faults_changed: Callable[[], None],
        is_frr_down: Callable[[str], bool],
        is_network_unavailable: Callable[[], bool],
    ) -> None:
        self.health = Health(me)
        self._client = client
        self._me = me
        self._faults_changed = faults_changed
        self._is_frr_down = is_frr_down
        self._is_network_unavailable = is_network_unavailable
        self._wanted: Advertising | None = None
        self._changed = asyncio.Event()
        self._backoff = Backoff(1.0, RETRY_MAX_S)

    def advertise(self, wanted: Advertising | None) -> None:
        """Sets what to advertise. With None, the copies stay as they are."""
        self._wanted = wanted
        self._changed.set()

    def wake(self) -> None:
        """Schedules an update. Call it when the result of a callback has changed."""
        self._changed.set()

    async def run(self) -> None:
        """Keeps the copies up to date until cancelled. Without a `bgp` pool, it looks for old ones once."""
        await self._wait_until(lambda wanted: bool(wanted.labels))
        while True:
            with suppress(ApiError, ConfigError):
                why = await self._serve()
                if self._wanted:
                    self._observe(self._wanted, Observation(why_unavailable=why))
                await self._wait_until(lambda wanted: bool(wanted.pools or wanted.addresses))
            await asyncio.sleep(self._backoff.next_s())

    async def _serve(self) -> str:
        """Writes the copies for as long as that is possible, and then returns the reason why it is not."""
        namespace, is_allowed = await frr.find_namespace(self._client)
        if not is_allowed:
            return _NO_PERMISSION.format(namespace)
        ended: asyncio.Queue[str] = asyncio.Queue()

        def failed(error: ApiError | ConfigError) -> None:
            if isinstance(error, NotFoundError):
                ended.put_nowait(_NOT_INSTALLED)
            elif isinstance(error, ForbiddenError):
                ended.put_nowait(_NO_PERMISSION.format(namespace))

        async def write() -> None:
            await self._write_while_allowed(copies, namespace)
            ended.put_nowait(_NO_PERMISSION.format(namespace))

        copies = Copies(self._client, self._me, namespace, failed)
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(it.run()) for it in copies.informers] + [group.create_task(write())]
            why = await ended.get()
            for task in tasks:
                task.cancel()
        return why

    async def _write_while_allowed(self, copies: Copies, namespace: str) -> None:
        await copies.synced()
        with ExitStack() as stack:
            for informer in copies.informers:
                stack.enter_context(informer.subscribed(lambda _: self._changed.set()))
            while True:
                self._changed.clear()
                count = copies.write_count
                is_done = self._wanted is None or await self._update(copies, namespace, self._wanted)
                if is_done:
                    self._backoff.reset()
                elif await self._has_lost(namespace):
                    return
                due_at = self.health.due_at if self._wanted else math.inf
                await asyncio.sleep(PAUSE_S if copies.write_count > count else 0)
                await self._wait(due_at - time.monotonic() if is_done else self._backoff.next_s())
                await asyncio.sleep(SETTLE_S)

    async def _update(self, copies: Copies, namespace: str, wanted: Advertising) -> bool:
        """Updates the copies and their health. Returns whether all writes have succeeded."""
        is_unavailable = self._is_network_unavailable()
        try:
            # A node that has never had a pod network must attract no traffic. The election ends old routes.
            kept = (
                wanted._replace(addresses=wanted.addresses & copies.addresses()) if is_unavailable else wanted
            )
            seen = await copies.update(kept)
        except (ApiError, ConfigError):
            return False
        seen = seen._replace(is_frr_down=self._is_frr_down(namespace), is_network_unavailable=is_unavailable)
        self._observe(wanted, seen)
        return not seen.refusals

    async def _has_lost(self, namespace: str) -> bool:
        """Returns whether the feature is disabled or has moved. A watch outlives its permission."""
        with suppress(ApiError, ConfigError):
            return await frr.find_namespace(self._client) != (namespace, True)
        return False

    def _observe(self, wanted: Advertising, seen: Observation) -> None:
        faults = self.health.faults
        self.health.update(wanted, seen, time.monotonic())
        if faults != self.health.faults:
            self._faults_changed()

    async def _wait_until(self, condition: Callable[[Advertising], bool]) -> None:
        while not (self._wanted and condition(self._wanted)):
            self._changed.clear()
            await self._changed.wait()

    async def _wait(self, timeout_s: float) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(None if timeout_s == math.inf else timeout_s):
                await self._changed.wait()
