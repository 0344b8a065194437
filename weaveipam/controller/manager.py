"""
Runs the controllers of one process, and provides their shared clients, informers, pool cache and clock.

A controller is defined by a function `setup(controller)`, which declares informers, queues and periodic
tasks, and then returns. The queues start once `setup` has returned and the informers have synced. See
`README.md` for an example.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import (
    Awaitable,
    Callable,
    Collection,
    Coroutine,
    Hashable,
    Iterable,
    Iterator,
)
from contextlib import AsyncExitStack, aclosing
from dataclasses import dataclass, field
from functools import partial
from typing import Any, NamedTuple, TypeVar

from weaveipam.client.internal_client import InternalClient
from weaveipam.config.pool_definition import PoolDefinition
from weaveipam.controller.address_set import AddressSet
from weaveipam.controller.events import EventRecorder
from weaveipam.controller.log import Log
from weaveipam.controller.pool_cache import PoolCache
from weaveipam.core.protocol.findings import Problem
from weaveipam.errors import WeaveipamError
from weaveipam.kube.cached_reader import CachedReader
from weaveipam.kube.client import Client, Object
from weaveipam.kube.informer import Informer, Key, Source
from weaveipam.kube.objects import why_not_ready
from weaveipam.kube.workqueue import LONGEST_RETRY_S, K, Result, WorkQueue, paced
from weaveipam.system.clock import Backoff, Clock
from weaveipam.system.tasks import cancel_and_wait, in_background, restarting, start_job

RESTART_S = (1.0, 60.0)
"""The initial and the maximum delay before a failed controller is restarted, in seconds."""
STABLE_S = 10.0
"""Seconds for which a restarted controller must run before it no longer counts as failing."""
FIRST_POLL_S = 2.0
"""The initial interval at which `Manager.add_while` checks what is installed, in seconds."""
POLL_MAX_S = 60.0
"""
The maximum interval at which `Manager.add_while` checks what is installed, in seconds.

The first checks are more frequent, because the controller and the CRDs are often installed together.
"""
RETRY_S = (0.5, 5.0)
"""The initial and the maximum delay between the attempts of `Controller.retry_until_success`, in seconds."""

T = TypeVar("T")
Cache = TypeVar("Cache", bound=Informer | PoolCache)


class Unserved(NamedTuple):
    """An object that a controller cannot serve."""

    kind: str
    name: str
    """`NAMESPACE/NAME`, or the name of a cluster-scoped object."""
    message: str


class RangeSource(NamedTuple):
    """An object whose ranges a controller keeps in pools, such as a machine pool."""

    name: str
    """The kind and the name of the object."""
    promised: AddressSet
    """The addresses that the object's clients depend on, even while they are not allocated."""


async def _always_leads() -> bool:
    return True


@dataclass(kw_only=True)
class Manager:
    """Runs controllers concurrently, and restarts any that fail without disturbing the others."""

    client: Client
    daemon: InternalClient
    namespace: str
    """The namespace of the DaemonSet, the Lease and the ConfigMaps."""
    recorder: EventRecorder
    log: Log
    clock: Clock
    still_leads: Callable[[], Awaitable[bool]] = _always_leads
    """Asks the API server whether this process has been the only leader since the manager started."""
    has_reservations: bool = field(init=False, default=False)
    """Whether WeaveReservations apply. They need the controller of WeavePools, which also lifts them."""
    reservation_problems: dict[str, Problem] = field(init=False, default_factory=dict)
    """Each finding `reserved-address-in-use`, by the name of its WeaveReservation."""
    cached: CachedReader = field(init=False)
    """Replaces `client` for periodic reads, so that an idle controller sends no requests."""
    pools: PoolCache = field(init=False)
    controllers: dict[str, Controller] = field(init=False, default_factory=dict)
    """The running controllers, by name."""
    failing_until: dict[str, float] = field(default_factory=dict)
    """For each failed controller, the time at which it counts as recovered unless it fails again."""

    def __post_init__(self) -> None:
        self.cached = CachedReader(self.client, self.clock)
        self.pools = PoolCache(self.daemon, self.clock, self.log)
        self._runners: list[Callable[[], Coroutine[Any, Any, None]]] = []
        self._resigned = asyncio.Event()
        self._with_range_sources: set[str] = set()
        """The controllers that have range sources, except those whose prerequisite is known to be absent."""
        self._shared: dict[Hashable, tuple[Any, asyncio.Task[None]]] = {}
        self._users: Counter[Hashable] = Counter()

    def add(self, name: str, setup: Callable[[Controller], Awaitable[None]]) -> None:
        """Adds a controller, whose `name` appears in the log. Call this before `run`."""
        self._runners.append(partial(self._keep_running, name, setup))

    def find_range_sources(self, claimant: PoolDefinition, addresses: AddressSet) -> list[RangeSource] | None:
        """
        Returns the objects whose ranges have any of the addresses that the pool `claimant` is about to take.

        The result is None while a controller has not read its objects, for example after a change of leader.
        """
        sources: list[RangeSource] = []
        for name in self._with_range_sources:
            controller = self.controllers.get(name)
            if controller is None or not controller.started.is_set():
                return None
            sources += (source for find in controller.range_sources for source in find(claimant, addresses))
        return sources

    def add_while(
        self,
        name: str,
        find: Callable[[], Awaitable[T | None]],
        setup: Callable[[Controller, T], Awaitable[None]],
        poll_max_s: float = POLL_MAX_S,
        *,
        has_range_sources: bool = False,
    ) -> None:
        """
        Adds a controller that only runs while a prerequisite, such as a CRD, is installed.

        Args:
            name: The controller's name in the log.
            find: Returns what is installed, or a false value if nothing is. If it raises, its previous result
                remains in effect. It is polled, so it should read from `cached`.
            setup: Receives the result of `find` as its second argument. The controller is restarted whenever
                that result changes.
            poll_max_s: The maximum interval between two calls of `find`, in seconds.
            has_range_sources: Whether `setup` adds to `Controller.range_sources`.
        """
        if has_range_sources:
            self._with_range_sources.add(name)

        async def supervise() -> None:
            async with AsyncExitStack() as running:
                backoff, previous = Backoff(FIRST_POLL_S, poll_max_s), None
                while True:
                    try:
                        installed = await find()
                    except Exception as error:  # noqa: BLE001 - the next check may succeed
                        self.log.failed(name, error)
                        installed = previous
                    else:
                        if not installed:
                            self._with_range_sources.discard(name)
                        elif has_range_sources:
                            self._with_range_sources.add(name)
                    if installed != previous:
                        await running.aclose()
                        if installed:
                            work = self._keep_running(name, partial(_with_result, setup, installed))
                            await running.enter_async_context(in_background(work, name))
                    previous = installed
                    await self.clock.sleep(backoff.next_s())

        self._runners.append(supervise)

    async def run(self) -> None:
        """Runs all controllers until it is cancelled, or until one of them calls `resign`."""
        async with aclosing(self.cached), asyncio.TaskGroup() as group:
            tasks = [group.create_task(start()) for start in self._runners]
            await self._resigned.wait()
            for task in tasks:
                task.cancel()

    def resign(self) -> None:
        """Makes `run` return, so that another process can become the leader."""
        self._resigned.set()

    async def _keep_running(self, name: str, setup: Callable[[Controller], Awaitable[None]]) -> None:
        async def run() -> None:
            self.controllers[name] = Controller(name, self)
            try:
                await self.controllers[name].run(setup)
            finally:
                del self.controllers[name]

        def failed(error: BaseException, delay_s: float) -> None:
            self.log.failed(name, error)
            self.failing_until[name] = self.clock.now() + delay_s + STABLE_S

        try:
            await restarting(name, run, delays_s=RESTART_S, clock=self.clock, failed=failed)
        finally:
            self.failing_until.pop(name, None)

    def share(
        self, key: Hashable, make: Callable[[], Cache], stack: AsyncExitStack
    ) -> tuple[Cache, asyncio.Task[None]]:
        """
        Returns the shared cache for a key and the task that runs it, and creates both on first use.

        The task is cancelled once every user of the cache has closed its `stack`.
        """
        if key not in self._shared:
            cache = make()
            self._shared[key] = cache, start_job("shared cache", cache.run())
        self._users[key] += 1
        stack.push_async_callback(self._release, key)
        return self._shared[key]

    async def _release(self, key: Hashable) -> None:
        self._users[key] -= 1
        if not self._users[key]:
            await cancel_and_wait(self._shared.pop(key)[1])


class Controller:
    """
    One run of a controller, which owns its informers, queues and tasks.

    They all stop when the run ends, and the run ends if any of them fails.
    """

    def __init__(self, name: str, manager: Manager) -> None:
        self.name = name
        self.manager = manager
        self.informers: list[Informer] = []
        self.queues: list[WorkQueue[Any]] = []
        self.unserved: list[Callable[[], Iterable[Unserved]]] = []
        """Functions that list the objects that this controller cannot serve, for `weaveipam check`."""
        self.range_sources: list[Callable[[PoolDefinition, AddressSet], Iterable[RangeSource]]] = []
        """Functions that provide this controller's part of `Manager.find_range_sources`."""
        self.started = asyncio.Event()
        """Set when the queues start processing."""
        self.cleanup = AsyncExitStack()
        """Cleanup callbacks, which are called when the run ends."""
        self._sync_events: list[asyncio.Event] = []
        self._tasks = asyncio.TaskGroup()
        self._failure: asyncio.Future[BaseException] = asyncio.Future()

    async def run(self, setup: Callable[[Controller], Awaitable[None]]) -> None:
        """Runs the controller until it is cancelled or something fails."""

        async def begin() -> None:
            await setup(self)
            await self.synced()
            self.started.set()

        async with self.cleanup, self._tasks:
            self.start(begin())
            raise await self._failure

    def start(self, work: Coroutine[Any, Any, object]) -> None:
        """Runs a coroutine in the background until the run ends."""
        self._tasks.create_task(work)

    def informer(self, source: Source, *, optional: bool = False) -> Informer:
        """
        Returns the informer for a source, which all controllers share.

        If `optional` is true, the controller starts even if it lacks the permission to list the objects.
        """
        manager = self.manager
        informer = self._use_shared(source, partial(Informer, manager.client, source, manager.log.api_failed))
        self.informers.append(informer)
        self._sync_events.append(informer.answered if optional else informer.synced)
        return informer

    async def synced(self) -> None:
        """Waits until the informers have completed their initial listing."""
        for event in self._sync_events:
            await event.wait()

    def watch(
        self,
        informer: Informer,
        changed: Callable[[Key], None],
        deleted: Callable[[Object], None] = lambda _: None,
    ) -> None:
        """
        Subscribes to an informer for the rest of the run.

        `changed` is typically a queue's `add` method.
        """
        self.cleanup.enter_context(informer.subscribed(self._guarded(changed), self._guarded(deleted)))

    def report_unserved(self, informer: Informer, explain: Callable[[Object], str] = why_not_ready) -> None:
        """Reports an informer's unserved objects. `explain` returns the reason, or "" for a served object."""

        def find() -> Iterator[Unserved]:
            for key, item in informer.objects.items():
                if "deletionTimestamp" not in item["metadata"] and (message := explain(item)):
                    yield Unserved(informer.source.kind.name, "/".join(filter(None, key)), message)

        self.unserved.append(find)

    def watch_pools(self, changed: Callable[[Collection[str]], None]) -> None:
        """
        Keeps `manager.pools` up to date, and subscribes to it for the rest of the run.

        See `PoolCache.subscribed` for when `changed` is called.
        """
        pools = self._use_shared(PoolCache, lambda: self.manager.pools)
        self.cleanup.enter_context(pools.subscribed(self._guarded(changed)))

    def queue(
        self,
        reconcile: Callable[[K], Awaitable[Result]],
        *,
        workers: int = 1,
        longest_retry_s: float = LONGEST_RETRY_S,
        added: Callable[[K], object] = lambda _: None,
        is_urgent: Callable[[K], bool] = lambda _: False,
    ) -> WorkQueue[K]:
        """Creates a work queue that starts with the controller. See `WorkQueue` for the arguments."""

        def failed(key: K, error: Exception) -> None:
            parts = key if isinstance(key, tuple) else (key,)
            self.manager.log.failed(
                f"{self.name} {'/'.join(str(part) for part in parts if part)}".strip(), error
            )

        async def run() -> None:
            await self.started.wait()
            await queue.run()

        queue = WorkQueue(
            reconcile,
            self.manager.clock,
            failed,
            workers=workers,
            longest_retry_s=longest_retry_s,
            added=added,
            is_urgent=is_urgent,
        )
        self.queues.append(queue)
        self.start(run())
        return queue

    def every(
        self,
        interval_s: float,
        work: Callable[[], Awaitable[Result | None]],
        *,
        at_start: bool = False,
        pause_s: float = 0.0,
        pause_factor: float = 0.0,
    ) -> Callable[[], None]:
        """
        Runs `work` periodically, and retries it sooner after a failure. See `paced` for the arguments.

        Returns a function that triggers an early run.
        """
        call = paced(work, self.manager.clock, interval_s, pause_s=pause_s, pause_factor=pause_factor)
        queue: WorkQueue[None] = self.queue(
            lambda _: call(), longest_retry_s=min(interval_s, LONGEST_RETRY_S)
        )
        queue.add_after(None, 0 if at_start else interval_s)
        return partial(queue.add, None)

    async def retry_until_success(self, work: Callable[[], Awaitable[T]]) -> T:
        """Runs a setup step, and retries it with backoff while the daemon or the API server fails."""
        backoff = Backoff(*RETRY_S)
        while True:
            try:
                return await work()
            except WeaveipamError as error:
                self.manager.log.failed(self.name, error)
            await self.manager.clock.sleep(backoff.next_s())

    def _use_shared(self, key: Hashable, make: Callable[[], Cache]) -> Cache:
        """Returns a shared cache, and makes this controller fail if the cache fails."""

        def on_done(task: asyncio.Task[None]) -> None:
            if not task.cancelled():
                self._fail(task.exception())

        cache, task = self.manager.share(key, make, self.cleanup)
        task.add_done_callback(on_done)
        self.cleanup.callback(task.remove_done_callback, on_done)
        return cache

    def _guarded(self, subscriber: Callable[[T], object]) -> Callable[[T], None]:
        """Wraps a subscriber so that its exceptions stop this controller instead of the shared cache."""

        def call(argument: T) -> None:
            try:
                subscriber(argument)
            except Exception as error:  # noqa: BLE001 - re-raised by `run`
                self._fail(error)

        return call

    def _fail(self, error: BaseException | None) -> None:
        if error is not None and not self._failure.done():
            self._failure.set_result(error)


def _with_result(
    setup: Callable[[Controller, T], Awaitable[None]], installed: T, controller: Controller
) -> Awaitable[None]:
    return setup(controller, installed)
