"""
The event loop around the I/O-free core: feeds inputs to one node and performs the effects that it returns.

Packets and client requests queue up while the driver is busy and are processed in batches. Each batch has
three steps:

1. Submit the queued inputs to the node, and collect its effects.
2. Write all `Persist` effects in one transaction (group commit), so that a burst of requests shares an fsync.
3. Perform the other effects in order: send packets, respond to clients, write log lines.

Because step 3 follows the commit, no peer or client ever sees state that a crash could undo. One task runs
all three steps and nothing else touches the node, so the core needs no locks.

While the disk is full, the driver retries the commit and rejects all requests. It cannot skip the commit,
because the node has already applied the changes. Exiting would not help either, because the next start would
need space too. In the meantime the daemon does not respond to other members, so they declare it dead.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from itertools import chain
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
from weaveipam.core.protocol.notifications import Loss, Notification
from weaveipam.core.protocol.requests import Reason, Refusal, Request, Response
from weaveipam.core.protocol.requests.allocation import Allocate
from weaveipam.core.protocol.requests.history import ReadHistory
from weaveipam.core.protocol.requests.settings import NoteResume
from weaveipam.core.protocol.values import Endpoint
from weaveipam.daemon.changes import RecentChanges, RecentPools
from weaveipam.daemon.paging import TURNS
from weaveipam.daemon.storage.history import Historian
from weaveipam.daemon.transport.inbox import Inbox
from weaveipam.errors import DiskFullError

PENDING_REQUESTS_MAX = 1024
"""
How many requests may await a response before further ones are rejected as overloaded.

This is about four times the number of pods on a large node.
"""
REQUESTS_PER_BATCH_MAX = 256
"""The most requests and cancellations in one batch, so that a burst of them cannot starve gossip."""
READS_MAX = 64
"""
The most event loop iterations that the driver spends between two batches on receiving packets.

Draining the sockets moves a backlog into the inbox, which drops stale packets. The kernel would instead drop
the newest ones.
"""

BATCH_S = 0.01
"""CPU time after which a batch accepts no more packets, so that a flood of them cannot starve clients."""

TICK_S = 0.001
"""uvloop rounds a timer to this. Firing early, it would run empty batches until the deadline."""

ROOM_RETRY_S = 0.5
"""Seconds between attempts to write to a full disk."""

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
"""The counters that are always present in `Driver.counters`."""


class StateMachine(Protocol):
    """The methods of a node that the driver calls. `Node` implements and documents them."""

    @property
    def wake_at(self) -> float:
        """When `wake` is next due, in seconds on the event loop's clock, or `math.inf` for never."""

    @property
    def revision(self) -> object:
        """A value that changes whenever the members or the pools change."""

    def receive(self, packet: bytes, source: Endpoint, now: float) -> tuple[Effect, ...]:
        """Processes a packet."""

    def request(self, request_id: int, request: Request, now: float) -> tuple[Effect, ...]:
        """Processes a client's request."""

    def cancel(self, request_id: int, now: float) -> tuple[Effect, ...]:
        """Abandons a request whose client is no longer waiting."""

    def wake(self, now: float) -> tuple[Effect, ...]:
        """Runs the timers that are due."""


class Journal(Protocol):
    """The methods of `weaveipam.daemon.storage.store.Store` that the driver calls."""

    def write(self, persists: Sequence[Persist]) -> None:
        """
        Writes all changes in order and in one commit, with the strongest durability among them.

        The driver calls it in the event loop's thread for PROCESS durability, and in a worker thread for HOST
        durability, but never concurrently.

        Raises:
            DiskFullError: nothing was written. The driver waits, calls `resume`, and retries.
            StorageError: the state of the disk is unknown. The driver stops.
        """

    def resume(self) -> None:
        """Accepts writes again after a DiskFullError."""


class Outbound(Protocol):
    """The methods of `weaveipam.daemon.transport.transport.Transport` that the driver calls."""

    def send(self, effect: Send) -> None:
        """Queues a packet for sending. Never blocks or raises."""

    def hang_up(self, source: Endpoint) -> None:
        """Closes the TCP connection on which a packet arrived, if any. Never blocks or raises."""


@dataclass(slots=True, eq=False)
class _PendingRequest:
    """A client request that has no response yet."""

    future: asyncio.Future[Response]
    is_submitted: bool = False
    """Whether the node has received the request. If so, abandoning it requires a cancellation."""


class Driver:
    """
    The only task that uses the node. Call `run` once, then `ask`, and `stop` at the end.

    Args:
        node: The node to run.
        store: Where its records are written.
        transport: Sends its packets.
        report: Receives its log reports.
        inbox: The queue of received packets.
        rebuild: Recreates the node from the store after an identity change. It runs in the commit thread
            while nothing is written. May be None if the node never changes its identity.
        history: Records released allocations. If it is None, they are discarded and history queries get no
            response.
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
        self._inbox.on_arrival = self._signal_input
        self._has_input = asyncio.Event()
        self._changed = asyncio.Event()
        self._watched: dict[object, Sequence[tuple[Request, Response]]] = {}
        """The arguments of each call of `wait_for_change` that is in progress."""
        # Cancellations (None) share the queue, so that the node never sees one before its request.
        self._requests: deque[tuple[int, Request | None]] = deque()
        self._pending: dict[int, _PendingRequest] = {}
        self._last_request_id = 0
        self._stop_reason = ""
        """Why requests are rejected once the driver is stopping. Empty while it runs."""
        self._disk_full_reason = ""
        """Why requests are rejected while the disk is full. Otherwise empty."""
        self._timer: asyncio.TimerHandle | None = None
        self._wake_at = math.inf
        """The node's next deadline. Cached after each batch, so that computing it delays no response."""
        self._executor = ThreadPoolExecutor(max_workers=1, thread_name_prefix="commit")
        self._counts = dict.fromkeys(COUNTERS, 0)
        self.commit_seconds = {Durability.PROCESS: 0.0, Durability.HOST: 0.0}
        """Seconds spent in commits, by durability."""
        self.changes = RecentChanges()
        """The most recent committed changes to allocations."""
        self.pool_changes = RecentPools()
        self.on_notification: Callable[[Notification], None] | None = None
        """Called with each of the node's notifications."""
        self.on_losses: Callable[[Sequence[Loss]], None] | None = None
        """Called with the losses of a batch before its commit, so that a crash cannot hide them."""
        self.timer_lag_s = 0.0
        """Seconds by which the last timer was late, which shows how busy the event loop is."""
        self.on_revision: Callable[[], None] | None = None
        """Called after each batch that has changed the node's `revision`."""
        self._revision: object = None
        self.poll_resume: Callable[[], str | None] = lambda: None
        """Called before each batch. Describes a new sign of a revert to a snapshot, or returns None."""

    @property
    def counters(self) -> dict[str, int]:
        """A copy of all counters, keyed by the names in `COUNTERS`."""
        return {**self._counts, "dropped.inbox-full": self._inbox.dropped_count}

    @property
    def pending_count(self) -> int:
        """The number of requests that await a response, whether queued or submitted to the node."""
        return len(self._pending)

    async def ask(self, request: Request) -> Response:
        """
        Sends a request to the node and returns its response. Cancelling the task also cancels the request.

        Returns:
            The node's response, or a refusal from the driver: OVERLOADED if PENDING_REQUESTS_MAX requests are
                already pending, and NOT_READY if the disk is full or the driver stops first.
        """
        if self._stop_reason or self._disk_full_reason:
            return Refusal(Reason.NOT_READY, self._stop_reason or self._disk_full_reason)
        if max(len(self._pending), len(self._requests)) >= PENDING_REQUESTS_MAX:
            self._counts["refused.overloaded"] += 1
            return Refusal(Reason.OVERLOADED, f"{PENDING_REQUESTS_MAX} requests are waiting. Try again later")
        if isinstance(request, Allocate) and not request.at:
            request = replace(request, at=int(time.time()))  # the core has no wall clock
        request_id, future = self._enqueue(request)
        try:
            return await future
        except asyncio.CancelledError:
            pending = self._pending.pop(request_id, None)
            if pending is not None and pending.is_submitted:
                self._requests.append((request_id, None))
                self._signal_input()
            raise

    async def wait_for_change(self, *watched: tuple[Request, Response]) -> None:
        """
        Waits for the next batch that may have changed something, or until the driver has stopped.

        A batch without requests whose only effects are packets is skipped, unless it changes the response to
        a `watched` query. Each of those is a cheap query, paired with the response that the caller has seen.
        """
        token = object()
        self._watched[token] = watched
        try:
            await self._changed.wait()
        finally:
            del self._watched[token]

    async def run(self) -> None:
        """
        Runs the node until `stop`. Call it once.

        When it returns or raises, all pending requests have been rejected and no commit is running.

        Raises:
            StorageError: the disk failed. None of the batch's packets or responses were sent. The node's
                memory is ahead of its disk, so the node must not be used again.
            Exception: a bug in the node. The same applies.
        """
        why = "the daemon has failed"
        try:
            self._arm_timer()
            while not self._stop_reason or self._requests or self._inbox:
                await self._has_input.wait()
                self._has_input.clear()
                began_s = time.thread_time()
                await self._process_batch()
                # After a long batch, yield long enough for a client's whole request to be read and parsed.
                was_long = time.thread_time() - began_s > BATCH_S / 4
                await self._yield_to_event_loop(TURNS if was_long else 1)
                self._arm_timer()
                if self._requests or self._inbox:
                    self._signal_input()
            why = "the daemon has stopped"
        finally:
            self.changes.ended = True
            self._shut_down(why)

    def stop(self) -> None:
        """Accepts no more inputs. `run` returns after it has processed the queue."""
        self._stop_reason = self._stop_reason or "the daemon is stopping"
        self._inbox.close()
        self._signal_input()

    def _enqueue(self, request: Request) -> tuple[int, asyncio.Future[Response]]:
        self._last_request_id += 1
        future: asyncio.Future[Response] = asyncio.get_running_loop().create_future()
        self._pending[self._last_request_id] = _PendingRequest(future)
        self._requests.append((self._last_request_id, request))
        self._signal_input()
        return self._last_request_id, future

    def _signal_input(self) -> None:
        self._has_input.set()

    async def _yield_to_event_loop(self, turns: int) -> None:
        """Lets other tasks run for `turns` iterations, and then while only packets keep arriving."""
        for _ in range(turns):
            await asyncio.sleep(0)
        packet_count = 0
        for _ in range(READS_MAX):
            if self._requests or len(self._inbox) == packet_count:
                return
            packet_count = len(self._inbox)
            await asyncio.sleep(0)

    async def _process_batch(self) -> None:
        """Submits the queued inputs, commits the resulting writes, and then performs the other effects."""
        now, has_requests = asyncio.get_running_loop().time(), bool(self._requests)
        effects = self._note_resume(now)
        if not _needs_restart(effects):
            effects += self._submit_inputs(now)
        is_gossip = not has_requests and all(type(effect) is Send for effect in effects)
        is_unchanged = is_gossip and self._repeat_watched(effects, now)
        self._counts["batches"] += 1
        notifications = (effect.notification for effect in effects if type(effect) is Notify)
        if (losses := [item for item in notifications if type(item) is Loss]) and self.on_losses is not None:
            self.on_losses(losses)
        persists = [effect for effect in effects if isinstance(effect, Persist)]
        if persists:
            await self._commit(persists)
            self.changes.note(persists)
        self._perform_effects(effects)
        if _needs_restart(effects):
            await self._restart(effects[-1])
        if self.on_revision is not None and (revision := self._node.revision) != self._revision:
            self._revision = revision
            self.on_revision()
        if not is_unchanged:
            self._changed.set()
            self._changed.clear()  # the tasks that were waiting have already been scheduled

    def _note_resume(self, now: float) -> list[Effect]:
        """Tells the node of a sign of a revert, before it can encrypt a packet with a used nonce."""
        if (sign := self.poll_resume()) is None:
            return []
        self._last_request_id += 1
        return [*self._node.request(self._last_request_id, NoteResume(sign), now)]

    def _repeat_watched(self, effects: list[Effect], now: float) -> bool:
        """
        Repeats the watched queries, adds to `effects`, and returns whether all responses are unchanged.

        If the waiting tasks did this themselves, an idle daemon would process twice as many batches.
        """
        for query, seen in chain.from_iterable(self._watched.values()):
            self._last_request_id += 1
            results = self._node.request(self._last_request_id, query, now)
            if [*results] != [Reply(self._last_request_id, seen)]:
                effects += results
                return False
        return True

    async def _restart(self, last: Effect) -> None:
        """Replaces the node after an identity change, and rejects the requests that the old node held."""
        assert isinstance(last, Restart)
        assert self._rebuild is not None, "a node without `rebuild` must not request a restart"
        loop = asyncio.get_running_loop()
        self._node = await loop.run_in_executor(self._executor, self._rebuild, last)
        self.changes.reset()
        self.pool_changes.reset()
        submitted = [client for client in self._pending.values() if client.is_submitted]
        self._reject(submitted, "the daemon took a new identity before it could respond")
        self._pending = {
            number: client for number, client in self._pending.items() if not client.is_submitted
        }

    def _submit_inputs(self, now: float) -> list[Effect]:
        """
        Submits one batch to the node (requests, then packets, then the timer) and returns the effects.

        If the node requests a restart, the batch ends early and the remaining inputs go to the new node.
        """
        node, counts = self._node, self._counts
        effects: list[Effect] = []
        for _ in range(min(len(self._requests), REQUESTS_PER_BATCH_MAX)):
            request_id, request = self._requests.popleft()
            if request is None:
                counts["inputs.cancel"] += 1
                effects += node.cancel(request_id, now)
            elif (pending := self._pending.get(request_id)) is not None:
                pending.is_submitted = True
                counts["inputs.request"] += 1
                effects += node.request(request_id, request, now)
            if _needs_restart(effects):
                return effects
        until_s = time.thread_time() + BATCH_S
        for packet, source in self._inbox.take():
            counts["inputs.packet"] += 1
            effects += node.receive(packet, source, now)
            if _needs_restart(effects):
                return effects
            if time.thread_time() > until_s:
                break
        # If the batch waits for the disk anyway, the timers that it has made due share its commit. So the
        # replicas of durable allocations leave together with the responses.
        if any(type(effect) is Persist and effect.durability is Durability.HOST for effect in effects):
            self._wake_at = min(self._wake_at, max(now, node.wake_at))
        # A packet that arrived before the deadline may be the response that the timer is waiting for.
        # Firing first would make an overloaded daemon suspect healthy peers.
        if self._wake_at <= now and not self._inbox.has_before(self._wake_at):
            self.timer_lag_s = now - self._wake_at
            counts["inputs.wake"] += 1
            effects += node.wake(now)
        return effects

    async def _commit(self, persists: Sequence[Persist]) -> None:
        """Writes the changes to disk. While the disk is full, it retries and rejects all requests."""
        while True:
            try:
                await self._write(persists)
            except DiskFullError as error:
                # The node has already applied these changes, so the write can be neither skipped nor undone.
                # The history is expendable and is deleted first to make room.
                has_room = self._history is not None and await self._history.make_room()
                if not has_room:
                    if self._stop_reason:
                        raise
                    self._handle_full_disk(error)
                    await asyncio.sleep(ROOM_RETRY_S)
                self._store.resume()
            else:
                break
        if self._disk_full_reason:
            self._disk_full_reason = ""
            self._report(Report.info("disk-has-room"))

    def _handle_full_disk(self, error: DiskFullError) -> None:
        """Logs the full disk once, rejects all pending requests, and cancels them at the node."""
        if not self._disk_full_reason:
            self._disk_full_reason = (
                f"{error}. The daemon neither allocates nor releases until there is space"
            )
            self._report(Report.error("disk-full", detail=self._disk_full_reason))
        self._requests += [(number, None) for number, client in self._pending.items() if client.is_submitted]
        self._reject(self._pending.values(), self._disk_full_reason)
        self._pending.clear()

    async def _write(self, persists: Sequence[Persist]) -> None:
        durability = max(persist.durability for persist in persists)
        started = time.perf_counter()  # uvloop's own clock only counts milliseconds
        if durability is Durability.HOST:
            # An fsync takes milliseconds, so it runs in a thread while the event loop keeps reading sockets.
            loop = asyncio.get_running_loop()
            await loop.run_in_executor(self._executor, self._store.write, persists)
            self._counts["commits.host"] += 1
        else:
            self._store.write(persists)
            self._counts["commits.process"] += 1
        self.commit_seconds[durability] += time.perf_counter() - started

    def _perform_effects(self, effects: Sequence[Effect]) -> None:  # noqa: C901 - a case for each kind of effect
        for effect in effects:
            match effect:
                case Send():
                    self._transport.send(effect)
                case HangUp():
                    self._transport.hang_up(effect.source)
                case Reply():
                    pending = self._pending.pop(effect.request_id, None)
                    if pending is not None and not pending.future.done():
                        pending.future.set_result(effect.response)
                case Report():
                    self._report(effect)
                case Notify():
                    self._notify(effect.notification)
                case NoteHistory() | ReadHistory():
                    self._forward_to_history(effect)
                case Stop():
                    self.stop()
                case Persist() | Restart():
                    pass  # handled by `_process_batch`
                case _:
                    assert_never(effect)

    def _notify(self, notification: Notification) -> None:
        self.pool_changes.note(notification)
        if self.on_notification is not None:
            self.on_notification(notification)

    def _forward_to_history(self, effect: NoteHistory | ReadHistory) -> None:
        if self._history is None:
            return
        if isinstance(effect, NoteHistory):
            self._history.note(effect.transitions)
        else:
            self._history.read(effect).add_done_callback(lambda read: self._enqueue(read.result()))

    def _arm_timer(self) -> None:
        """Schedules a batch for the node's next deadline."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        self._wake_at = self._node.wake_at
        if self._wake_at < math.inf:
            loop = asyncio.get_running_loop()
            slack_s = TICK_S if self._wake_at > loop.time() else 0.0
            self._timer = loop.call_at(self._wake_at + slack_s, self._signal_input)

    def _shut_down(self, why: str) -> None:
        self._stop_reason = why
        self._changed.set()
        self._inbox.close()
        if self._timer is not None:
            self._timer.cancel()
        # If `run` was cancelled, a commit may still be running, and the store must stay open.
        self._executor.shutdown(wait=True, cancel_futures=True)
        self._reject(self._pending.values(), f"{why} before it could respond")
        self._pending.clear()

    def _reject(self, clients: Iterable[_PendingRequest], why: str) -> None:
        """Rejects requests that will get no other response. The node may still have executed them."""
        for pending in clients:
            if not pending.future.done():
                pending.future.set_result(Refusal(Reason.NOT_READY, why))


def _needs_restart(effects: Sequence[Effect]) -> bool:
    """Returns whether the node must be recreated after these effects. `Restart` always comes last."""
    return bool(effects) and type(effects[-1]) is Restart
