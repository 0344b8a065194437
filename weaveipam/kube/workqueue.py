"""
A work queue, as in client-go: calls `reconcile(key)` for each added key, and retries until it succeeds.

A key is queued at most once, and is never reconciled by two workers concurrently. A key can also wait for a
*topic*, and is then queued again when that topic is woken. The cost of one call does not depend on the number
of keys.
"""

from __future__ import annotations

import asyncio
import math
from collections import OrderedDict
from collections.abc import Awaitable, Callable, Collection, Hashable, Iterable
from functools import partial
from itertools import count, takewhile
from typing import Generic, NamedTuple, TypeVar

from weaveipam.kube.client import ConflictError, ExistsError
from weaveipam.system.clock import Backoff, Clock, Timer

FIRST_RETRY_S = 0.5
"""The initial delay before a failed call is retried, in seconds."""
LONGEST_RETRY_S = 120.0
"""The default for the maximum delay before a failed call is retried, in seconds."""

K = TypeVar("K", bound=Hashable)


class Topic(NamedTuple):
    """An event that keys can wait for, such as an address becoming free in a particular pool."""

    name: str
    subject: Hashable = None
    in_turn: bool = False
    """
    Whether the waiting keys are woken one at a time, because the event benefits only one of them.

    If so, `wake` queues only the first waiting key, and the next key is queued when that one stops waiting.
    """


class Result(NamedTuple):
    """The result of `reconcile`, which says when to call it again even if the object does not change."""

    after_s: float | None = None
    """Seconds after which to reconcile the key again, or None for no timer."""
    wait_for: Collection[Topic] | None = ()
    """The topics to wait for. None keeps the key's current topics, and its position in each of them."""


DONE = Result()


class RetryError(Exception):
    """Raised by `reconcile` to be retried with backoff, without logging an error."""


class _KeyQueue(Generic[K]):
    """A FIFO queue of unique keys, in which urgent keys come before all others."""

    def __init__(self) -> None:
        self._urgent: OrderedDict[K, None] = OrderedDict()
        self._others: OrderedDict[K, None] = OrderedDict()
        self._count = asyncio.Semaphore(0)

    def put(self, key: K, *, is_urgent: bool) -> None:
        """Adds a key. A key that is already queued keeps its position, unless it has become urgent."""
        if key in self._urgent:
            return
        if key not in self._others:
            self._count.release()
        elif is_urgent:
            del self._others[key]
        queue = self._urgent if is_urgent else self._others
        queue[key] = None

    async def get(self) -> K:
        """Waits until a key is available, and then removes and returns it."""
        await self._count.acquire()
        await asyncio.sleep(0)  # yield to other tasks, because many calls in a row may perform no I/O
        return (self._urgent or self._others).popitem(last=False)[0]


class WorkQueue(Generic[K]):
    """
    Schedules the reconciliation of one controller's keys.

    Args:
        reconcile: Brings the actual state in line with a key's object, which may have been deleted. If it
            raises an exception, it is retried with exponential backoff.
        clock: The clock for all delays.
        failed: Called with each exception from `reconcile`, except for `RetryError`, `ConflictError` and
            `ExistsError`.
        workers: How many keys are reconciled concurrently.
        longest_retry_s: The longest backoff delay, in seconds.
        added: Called with each key when it is added, including by a timer or a topic. A controller can use it
            to rank keys before any of them is reconciled.
        is_urgent: Called with each key when it is queued. Urgent keys are reconciled before all other keys
            that are due.
    """

    def __init__(
        self,
        reconcile: Callable[[K], Awaitable[Result]],
        clock: Clock,
        failed: Callable[[K, Exception], None],
        *,
        workers: int = 1,
        longest_retry_s: float = LONGEST_RETRY_S,
        added: Callable[[K], object] = lambda _: None,
        is_urgent: Callable[[K], bool] = lambda _: False,
    ) -> None:
        self._reconcile = reconcile
        self._clock = clock
        self._failed = failed
        self._workers = workers
        self._longest_retry_s = longest_retry_s
        self._added = added
        self._is_urgent = is_urgent
        self._ready: _KeyQueue[K] = _KeyQueue()
        self._due: set[K] = set()
        """The keys whose next call has not started. Those that are not in `_busy` are also in `_ready`."""
        self._busy: dict[K, set[Topic]] = {}
        """The keys that are being reconciled, each with the topics that were woken since its call started."""
        self._timers: dict[K, tuple[float, Timer]] = {}
        """For each key with a timer, the time at which it fires and the timer itself."""
        self._backoffs: dict[K, Backoff] = {}
        self._waiting: dict[Topic, OrderedDict[K, int]] = {}
        """The waiting keys of each topic in order, each with the number of the call that began its wait."""
        self._numbers = count()
        self._topics: dict[K, Collection[Topic]] = {}
        """The topics that each key is waiting for."""

    @property
    def is_idle(self) -> bool:
        """Whether no key is due or being reconciled."""
        return not self._due and not self._busy

    @property
    def topics(self) -> Collection[Topic]:
        """The topics that at least one key is waiting for."""
        return self._waiting.keys()

    def add(self, key: K) -> None:
        """Queues a key. If it is being reconciled, it is reconciled again after the current call."""
        self._added(key)
        self._cancel_timer(key)
        self._due.add(key)
        if key not in self._busy:
            self._ready.put(key, is_urgent=self._is_urgent(key))

    def add_all(self, keys: Iterable[K]) -> None:
        """Queues several keys, in order."""
        for key in keys:
            self.add(key)

    def add_after(self, key: K, delay_s: float) -> None:
        """Queues a key after a delay, unless it already has an earlier timer."""
        at = self._clock.now() + delay_s
        if delay_s <= 0:
            self.add(key)
        elif key not in self._timers or at < self._timers[key][0]:
            self._cancel_timer(key)
            self._timers[key] = at, self._clock.call_later(delay_s, partial(self.add, key))

    def _cancel_timer(self, key: K) -> None:
        if key in self._timers:
            self._timers.pop(key)[1].cancel()

    def wake(self, topic: Topic) -> None:
        """Queues the keys that are waiting for a topic, starting with the one that has waited longest."""
        for woken in self._busy.values():
            woken.add(topic)
        for key in self._waiting.get(topic, ()):
            self.add(key)
            if topic.in_turn:
                return

    async def run(self) -> None:
        """Runs the workers until the task is cancelled."""
        try:
            async with asyncio.TaskGroup() as group:
                for _ in range(self._workers):
                    group.create_task(self._work())
        finally:
            for _, timer in self._timers.values():
                timer.cancel()

    async def _work(self) -> None:
        while True:
            key = await self._ready.get()
            self._due.discard(key)
            self._busy[key], number = set(), next(self._numbers)
            result = await self._call(key)
            woken = self._busy.pop(key)
            if key in self._due:
                self._ready.put(key, is_urgent=self._is_urgent(key))
            elif result.after_s is not None:
                self.add_after(key, result.after_s)
            topics = self._topics.get(key, ()) if result.wait_for is None else result.wait_for
            self._wait(key, topics, number)
            # These topics may have been woken just after the call decided to wait for them.
            for topic in topics:
                if topic in woken:
                    self.add(next(iter(self._waiting[topic])) if topic.in_turn else key)

    async def _call(self, key: K) -> Result:
        """Reconciles a key. After a failure, returns a result that retries it and keeps its topics."""
        try:
            result = await self._reconcile(key)
        except (ConflictError, ExistsError, RetryError):
            pass  # the two API errors mean that another process or the previous leader wrote the object
        except Exception as error:  # noqa: BLE001 - the failure of one key must not stop the others
            self._failed(key, error)
        else:
            self._backoffs.pop(key, None)
            return result
        backoff = self._backoffs.setdefault(key, Backoff(FIRST_RETRY_S, self._longest_retry_s))
        return Result(backoff.next_s(), wait_for=None)

    def _wait(self, key: K, topics: Collection[Topic], number: int) -> None:
        """Replaces the topics that a key waits for. The key keeps its position in the topics that remain."""
        before, current = self._topics.pop(key, ()), dict.fromkeys(topics)
        if current:
            self._topics[key] = current
        for topic in current:
            _insert(self._waiting.setdefault(topic, OrderedDict()), key, number)
        for topic in (topic for topic in before if topic not in current):
            del self._waiting[topic][key]
            if not self._waiting[topic]:
                del self._waiting[topic]
            elif topic.in_turn:
                self.add(next(iter(self._waiting[topic])))


def paced(
    work: Callable[[], Awaitable[Result | None]],
    clock: Clock,
    interval_s: float,
    *,
    pause_s: float = 0.0,
    pause_factor: float = 0.0,
    pause_max_s: float = math.inf,
) -> Callable[[], Awaitable[Result]]:
    """
    Wraps periodic work in a function that a work queue can call, and limits how often the work runs.

    The function asks to be called again after `interval_s`, unless the work returns its own `Result`. It may
    also be called earlier, so each successful run is followed by a pause in which calls are postponed. The
    pause is `pause_factor` times the duration of the run, capped at `pause_max_s`, but at least `pause_s`.
    """
    paused_until = clock.now()

    async def call() -> Result:
        nonlocal paused_until
        if (started := clock.now()) < paused_until:
            return Result(paused_until - started)
        result = await work()
        paused_until = clock.now() + max(pause_s, min(pause_factor * (clock.now() - started), pause_max_s))
        return result or Result(interval_s)

    return call


def _insert(keys: OrderedDict[K, int], key: K, number: int) -> None:
    """Adds a key to a topic's waiters unless it is there, ahead of keys whose calls started later."""
    if key not in keys:
        later = list(takewhile(lambda other: keys[other] > number, reversed(keys)))
        keys[key] = number
        for other in reversed(later):
            keys.move_to_end(other)
