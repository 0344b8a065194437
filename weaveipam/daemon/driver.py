"""
Runs one node: passes packets, requests and the time to it, and performs its effects in order.

Inputs wait in queues while the driver is busy, and are processed in batches.  All writes of a batch share one
commit.  The driver sends packets, answers and reports only after the commit, so "persist before you send"
holds for every input.  A single task does all of this, and nothing else uses the node.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from typing import Protocol, assert_never

from weaveipam.core.protocol.effects import (
    Durability,
    Effect,
    HangUp,
    NoteHistory,
    Notify,
    Persist,
    Reply,
    Report,
    Restart,
    Send,
    Stop,
)
from weaveipam.core.protocol.notifications import Notification
from weaveipam.core.protocol.requests import Answer, Reason, Refusal, Request
from weaveipam.core.protocol.requests.allocation import Allocate
from weaveipam.core.protocol.requests.history import ReadHistory
from weaveipam.core.protocol.values import Endpoint
from weaveipam.daemon.changes import RecentChanges, RecentPools
from weaveipam.daemon.history import Historian
from weaveipam.daemon.inbox import Inbox
from weaveipam.daemon.paging import TURNS
from weaveipam.errors import DiskFullError

PENDING_REQUESTS_MAX = 1024
"""
Requests that may wait for an answer; more are refused as overloaded.

A host has about 250 pods at most.
"""
REQUESTS_PER_BATCH_MAX = 256
"""Requests and cancellations in one batch. They are processed before its packets."""
READS_MAX = 64
"""
Turns of the event loop between two batches in which the driver lets sockets be read, while packets arrive.

So a backlog waits in the inbox, which drops what is too old, and not in the kernel.
"""

BATCH_S = 0.01
"""Processor time after which a batch takes no more packets, so that clients get their turn."""

ROOM_RETRY_S = 0.5
"""Seconds between two attempts to write to a disk that is full."""

COUNTERS = (
    "inputs.packet",
    "inputs.request",
    "inputs.cancel",
    "inputs.wake",
    "batches",
    "commits.process",
    "commits.host",
    "dropped.inbox-full",
    "refused.overloaded",
)
"""The names that `Driver.counters` always has."""


class StateMachine(Protocol):
    """The methods of a node that the driver calls. The class `Node` implements and describes them."""

    @property
    def wake_at(self) -> float:
        """When `wake` is due next, in seconds of the loop's clock; `math.inf` for never."""

    @property
    def revision(self) -> object:
        """Changes with the members and the pools."""

    def receive(self, packet: bytes, source: Endpoint, now: float) -> tuple[Effect, ...]:
        """Processes a packet."""

    def request(self, request_id: int, request: Request, now: float) -> tuple[Effect, ...]:
        """Processes a client's request."""

    def cancel(self, request_id: int, now: float) -> tuple[Effect, ...]:
        """Processes the end of a client that was waiting."""

    def wake(self, now: float) -> tuple[Effect, ...]:
        """Does what is due by now."""


class Journal(Protocol):
    """The methods of `weaveipam.daemon.store.Store` that the driver calls."""

    def write(self, persists: Sequence[Persist]) -> None:
        """
        Writes all changes in this order and in one commit, with the strongest durability among them.

        Called in the loop's thread for PROCESS and in one other thread for HOST, never in both at once.

        Raises:
            DiskFullError: nothing was written. The driver waits, and writes it again after `resume`.
            StorageError: the state of the disk is unknown. The driver stops.
        """

    def resume(self) -> None:
        """Accepts writes again after a DiskFullError."""


class Outbound(Protocol):
    """The methods of `weaveipam.daemon.transport.Transport` that the driver calls."""

    def send(self, effect: Send) -> None:
        """Sends soon. Neither waits nor raises."""

    def hang_up(self, source: Endpoint) -> None:
        """Ends the TCP connection that a packet came by, if any. Neither waits nor raises."""


@dataclass(slots=True, eq=False)
class _Waiting:
    """A client that waits for its answer."""

    future: asyncio.Future[Answer]
    handed: bool = False
    """Whether the node has the request."""


class Driver:
    """
    The only task that uses the node. Call `run` once, then `ask`, and `stop` at the end.

    Args:
        node: The node to run.
        store: Where its records are written.
        transport: Sends its packets.
        report: Gets its reports.
        inbox: Packets that wait for it.
        rebuild: Creates the node from the store when it has taken a new identity. Called in another
            thread, while nothing is written.  None: the node never needs that.
        history: Keeps the ended allocations. None: they are dropped, and requests for them get no answer.
    """

    def __init__(
        self,
        node: StateMachine,
        store: Journal,
        transport: Outbound,
        report: Callable[[Report], None],
        inbox: Inbox,
        rebuild: Callable[[Restart], StateMachine] | None = None,
        history: Historian | None = None,
    ) -> None:
        self._history = history
        self._node = node
        self._rebuild = rebuild
        self._store = store
        self._transport = transport
        self._report = report
        self._inbox = inbox
        self._inbox.on_arrival = self._poke
        self._poked = asyncio.Event()
        self._turned = asyncio.Event()
        # In order of arrival. None cancels a request.
        self._requests: deque[tuple[int, Request | None]] = deque()
        self._waiting: dict[int, _Waiting] = {}
        self._last_request_id = 0
        self._refusal = ""
        self._full = ""
        """The refusal for clients while the disk is full, otherwise empty."""
        self._timer: asyncio.TimerHandle | None = None
        self._wake_at = math.inf
        """When the node wants to be woken. Read after each batch, while no client waits for it."""
        self._executor = ThreadPoolExecutor(max_workers=1, thread_name_prefix="commit")
        self._counts = dict.fromkeys(COUNTERS, 0)
        self.commit_seconds = {Durability.PROCESS: 0.0, Durability.HOST: 0.0}
        """Seconds spent in commits, by durability."""
        self.changes = RecentChanges()
        """The latest changes of allocations that are committed."""
        self.pool_changes = RecentPools()
        self.on_notification: Callable[[Notification], None] | None = None
        """Gets each notification of the node."""
        self.timer_lag_s = 0.0
        """Seconds by which the last timer was late, which shows how busy the event loop is."""
        self.on_revision: Callable[[], None] | None = None
        """Called after each batch that has changed the node's `revision`."""
        self._revision: object = None

    @property
    def counters(self) -> dict[str, int]:
        """A copy of all counts, with the names in COUNTERS."""
        return {**self._counts, "dropped.inbox-full": self._inbox.dropped_count}

    @property
    def pending_count(self) -> int:
        """Requests without an answer, in the queue or at the node."""
        return len(self._waiting)

    async def ask(self, request: Request) -> Answer:
        """
        Sends a request to the node, and returns its answer. Cancelling the task also cancels the request.

        Returns:
            The driver itself refuses with OVERLOADED if PENDING_REQUESTS_MAX wait already, and with NOT_READY
                if it stops before the node has answered.
        """
        if self._refusal or self._full:
            return Refusal(Reason.NOT_READY, self._refusal or self._full)
        if max(len(self._waiting), len(self._requests)) >= PENDING_REQUESTS_MAX:
            self._counts["refused.overloaded"] += 1
            return Refusal(Reason.OVERLOADED, f"{PENDING_REQUESTS_MAX} requests are waiting. Try again later")
        if isinstance(request, Allocate):
            request = replace(request, at=int(time.time()))
        request_id, future = self._enqueue(request)
        try:
            return await future
        except asyncio.CancelledError:
            waiting = self._waiting.pop(request_id, None)
            if waiting is not None and waiting.handed:
                self._requests.append((request_id, None))
                self._poke()
            raise

    async def turned(self) -> None:
        """
        Returns after the node has processed its next inputs, or has ended.

        Without inputs nothing changes.
        """
        await self._turned.wait()

    async def run(self) -> None:
        """
        Runs the node until `stop`. Call it once.

        When it ends, also by an error, all waiting clients have been refused, and no commit is running.

        Raises:
            StorageError: the disk failed.  Nothing of the batch was sent or answered.  The node is ahead of
                its disk, and must not be used again.
            Exception: a bug in the node. The same applies.
        """
        why = "the daemon has failed"
        try:
            self._arm_timer()
            while not self._refusal or self._requests or self._inbox:
                await self._poked.wait()
                self._poked.clear()
                began_s = time.thread_time()
                await self._turn()
                self._turned.set()
                self._turned.clear()  # all tasks that waited for this batch will run
                await self._read_sockets(TURNS if time.thread_time() - began_s > BATCH_S / 4 else 1)
                self._arm_timer()
                if self._requests or self._inbox:
                    self._poke()
            why = "the daemon has stopped"
        finally:
            self.changes.ended = True
            self._end(why)

    def stop(self) -> None:
        """Accepts no more inputs. `run` returns after it has processed the queue."""
        self._refusal = self._refusal or "the daemon is stopping"
        self._inbox.close()
        self._poke()

    def _enqueue(self, request: Request) -> tuple[int, asyncio.Future[Answer]]:
        self._last_request_id += 1
        future: asyncio.Future[Answer] = asyncio.get_running_loop().create_future()
        self._waiting[self._last_request_id] = _Waiting(future)
        self._requests.append((self._last_request_id, request))
        self._poke()
        return self._last_request_id, future

    def _poke(self) -> None:
        self._poked.set()

    async def _read_sockets(self, turns: int) -> None:
        """Lets other tasks run: for some turns, and again while packets arrive and no client waits."""
        for _ in range(turns):
            await asyncio.sleep(0)
        waiting = 0
        for _ in range(READS_MAX):
            if self._requests or len(self._inbox) == waiting:
                return
            waiting = len(self._inbox)
            await asyncio.sleep(0)

    async def _turn(self) -> None:
        """Processes one batch: the node's inputs, the commit, the other effects."""
        effects = self._feed(asyncio.get_running_loop().time())
        self._counts["batches"] += 1
        persists = [effect for effect in effects if isinstance(effect, Persist)]
        if persists:
            await self._commit(persists)
            self.changes.note(persists)
        self._perform(effects)
        if _ends(effects):
            await self._restart(effects[-1])
        if self.on_revision is not None and (revision := self._node.revision) != self._revision:
            self._revision = revision
            self.on_revision()

    async def _restart(self, last: Effect) -> None:
        """Continues with a node that has the new identity. It does not know the requests of the last one."""
        assert isinstance(last, Restart)
        assert self._rebuild is not None, "this node was not to ask for another one"
        loop = asyncio.get_running_loop()
        self._node = await loop.run_in_executor(self._executor, self._rebuild, last)
        self.changes.reset()
        self.pool_changes.reset()
        handed = [client for client in self._waiting.values() if client.handed]
        self._refuse(handed, "the daemon took a new identity before it could answer")
        self._waiting = {number: client for number, client in self._waiting.items() if not client.handed}

    def _feed(self, now: float) -> list[Effect]:
        """
        Passes one batch to the node: requests, then packets, then the timer if it was due before them.

        The timer waits for packets that arrived before it was due: they may be the missing answers.
        Inputs after the node has taken a new identity wait for the next batch.
        """
        node, counts = self._node, self._counts
        effects: list[Effect] = []
        for _ in range(min(len(self._requests), REQUESTS_PER_BATCH_MAX)):
            request_id, request = self._requests.popleft()
            if request is None:
                counts["inputs.cancel"] += 1
                effects += node.cancel(request_id, now)
            elif (waiting := self._waiting.get(request_id)) is not None:
                waiting.handed = True
                counts["inputs.request"] += 1
                effects += node.request(request_id, request, now)
            if _ends(effects):
                return effects
        until_s = time.thread_time() + BATCH_S
        for packet, source in self._inbox.take():
            counts["inputs.packet"] += 1
            effects += node.receive(packet, source, now)
            if _ends(effects):
                return effects
            if time.thread_time() > until_s:
                break
        if self._wake_at <= now and not self._inbox.has_before(self._wake_at):
            self.timer_lag_s = now - self._wake_at
            counts["inputs.wake"] += 1
            effects += node.wake(now)
        return effects

    async def _commit(self, persists: Sequence[Persist]) -> None:
        """Writes to disk. While the disk is full, everything else waits, and clients are refused."""
        while True:
            try:
                await self._write(persists)
            except DiskFullError as error:
                if self._history is None or not await self._history.make_room():
                    if self._refusal:
                        raise
                    self._tell_of_full_disk(error)
                    await asyncio.sleep(ROOM_RETRY_S)
                self._store.resume()
            else:
                break
        if self._full:
            self._full = ""
            self._report(Report.info("disk-has-room"))

    def _tell_of_full_disk(self, error: DiskFullError) -> None:
        """Reports a full disk once, and refuses all waiting clients. The node then drops their requests."""
        if not self._full:
            self._full = f"{error}. The daemon neither allocates nor releases until there is space"
            self._report(Report.error("disk-full", detail=self._full))
        self._requests += [(number, None) for number, client in self._waiting.items() if client.handed]
        self._refuse(self._waiting.values(), self._full)
        self._waiting.clear()

    async def _write(self, persists: Sequence[Persist]) -> None:
        durability = max(persist.durability for persist in persists)
        started = time.perf_counter()  # uvloop's own clock only counts milliseconds
        if durability is Durability.HOST:
            # This waits for the disk for milliseconds, so another thread does it, and sockets are read
            # meanwhile.
            loop = asyncio.get_running_loop()
            await loop.run_in_executor(self._executor, self._store.write, persists)
            self._counts["commits.host"] += 1
        else:
            self._store.write(persists)
            self._counts["commits.process"] += 1
        self.commit_seconds[durability] += time.perf_counter() - started

    def _perform(self, effects: Sequence[Effect]) -> None:  # noqa: C901 - a case for each kind of effect
        for effect in effects:
            match effect:
                case Send():
                    self._transport.send(effect)
                case HangUp():
                    self._transport.hang_up(effect.source)
                case Reply():
                    waiting = self._waiting.pop(effect.request_id, None)
                    if waiting is not None and not waiting.future.done():
                        waiting.future.set_result(effect.answer)
                case Report():
                    self._report(effect)
                case Notify():
                    self._notify(effect.notification)
                case NoteHistory() | ReadHistory():
                    self._use_history(effect)
                case Stop():
                    self.stop()
                case Persist() | Restart():
                    pass  # goes into the commit of an earlier effect, and must come after it
                case _:
                    assert_never(effect)

    def _notify(self, notification: Notification) -> None:
        self.pool_changes.note(notification)
        if self.on_notification is not None:
            self.on_notification(notification)

    def _use_history(self, effect: NoteHistory | ReadHistory) -> None:
        if self._history is None:
            return
        if isinstance(effect, NoteHistory):
            self._history.note(effect.transitions)
        else:
            self._history.read(effect).add_done_callback(lambda read: self._enqueue(read.result()))

    def _arm_timer(self) -> None:
        """Sets the timer to when the node wants to be woken."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        self._wake_at = self._node.wake_at
        if self._wake_at < math.inf:
            self._timer = asyncio.get_running_loop().call_at(self._wake_at, self._poke)

    def _end(self, why: str) -> None:
        self._refusal = why
        self._turned.set()
        self._inbox.close()
        if self._timer is not None:
            self._timer.cancel()
        # If `run` was cancelled, a commit may still be running, and the store must stay open.
        self._executor.shutdown(wait=True, cancel_futures=True)
        self._refuse(self._waiting.values(), f"{why} before it could answer")
        self._waiting.clear()

    def _refuse(self, clients: Iterable[_Waiting], why: str) -> None:
        """Refuses clients that will get no other answer. Their requests may still be carried out."""
        for waiting in clients:
            if not waiting.future.done():
                waiting.future.set_result(Refusal(Reason.NOT_READY, why))


def _ends(effects: Sequence[Effect]) -> bool:
    """Whether the node must be created again after these effects."""
    return bool(effects) and type(effects[-1]) is Restart
