"""
What a node can rely on, whether the daemon's driver or a simulated machine runs it.

Both run the same scripted node. One list has its inputs and effects, in order.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import suppress
from random import Random
from typing import Protocol

import pytest

from ring.ring import Peer
from simulations.simulator.world.disk import Disk
from simulations.simulator.world.machine import Machine, RequestResult
from simulations.simulator.world.network import Network, Quality
from simulations.simulator.world.timeline import Timeline
from simulations.simulator.world.trace import Trace
from simulations.testbeds.waiting import async_wait_until
from support.patience import PATIENCE_S
from weaveipam.core.protocol.effects import (
    Channel,
    Durability,
    Effect,
    Level,
    Persist,
    Reply,
    Report,
    Restart,
    Send,
    Stop,
)
from weaveipam.core.protocol.keyring import UNSEALED
from weaveipam.core.protocol.records import Identity, KnownPeer
from weaveipam.core.protocol.requests import Reason, Refusal, Response
from weaveipam.core.protocol.requests.allocation import Release
from weaveipam.core.protocol.requests.pools import PoolList
from weaveipam.core.protocol.values import Endpoint
from weaveipam.core.settings import NodeSettings
from weaveipam.daemon.driver import REQUESTS_PER_BATCH_MAX, Driver
from weaveipam.daemon.transport.inbox import PACKETS_PER_BATCH_MAX, Inbox
from weaveipam.errors import StorageError

HERE, PEER = Endpoint("192.0.2.9", 6783), Endpoint("192.0.2.1", 6783)
REQUEST = Release("k")
ANSWER = PoolList(())
REPORT = Report(Level.INFO, "told")


def persist(name: str, durability: Durability = Durability.PROCESS) -> Persist:
    """A write of one record."""
    return Persist((KnownPeer(Peer(name, 1), PEER),), (), durability)


def send(text: str) -> Send:
    """A packet to the peer."""
    return Send(PEER, text.encode(), Channel.DATAGRAM)


def written(persists: Sequence[Persist]) -> str:
    """The entry of a commit in the list, or nothing for records that no script writes."""
    records = [
        record for persisted in persists for record in persisted.put if not isinstance(record, Identity)
    ]
    names = [record.peer.name for record in records if isinstance(record, KnownPeer)]
    return f"write {'+'.join(names)}" if names else ""


class Script:
    """A node whose effects are set by the test."""

    def __init__(self) -> None:
        self.log: list[str] = []
        self.times: list[float] = []
        self.wake_at = math.inf
        self.revision = 0
        self.on_packet: Callable[[str], tuple[Effect, ...]] = lambda _text: ()
        self.on_request: Callable[[int], tuple[Effect, ...]] = lambda number: (Reply(number, ANSWER),)
        self.on_wake: Callable[[], tuple[Effect, ...]] = lambda: ()

    def receive(self, packet: bytes, source: Endpoint, now: float) -> tuple[Effect, ...]:
        """Records a packet, and returns the effects that the test has set."""
        assert source == PEER
        self._note(f"packet {packet.decode()}", now)
        return self.on_packet(packet.decode())

    def request(self, request_id: int, request: object, now: float) -> tuple[Effect, ...]:
        """Records a request, and returns the effects that the test has set, by default a reply."""
        assert request == REQUEST
        self._note(f"request {request_id}", now)
        return self.on_request(request_id)

    def cancel(self, request_id: int, now: float) -> tuple[Effect, ...]:
        """Records that a request was cancelled."""
        self._note(f"cancel {request_id}", now)
        return ()

    def wake(self, now: float) -> tuple[Effect, ...]:
        """Returns the effects that the test has set. By default, there are none, and no further timer."""
        self._note("wake", now)
        self.wake_at = math.inf
        return self.on_wake()

    def again(self, *_: object) -> Script:
        """Records a new identity, and continues as its node."""
        self.log.append("life")
        return self

    def _note(self, line: str, now: float) -> None:
        self.log.append(line)
        self.times.append(now)


class Performer(Protocol):
    """Runs the node. It handles inputs from before `start` together."""

    script: Script
    responses: dict[int, list[Response | None]]
    """The answers by request. None: the daemon ended before it could answer."""

    def now(self) -> float:
        """The node's time."""
        ...

    def deliver(self, *texts: str) -> None:
        """Delivers packets from the peer."""
        ...

    async def ask(self) -> int:
        """Sends a client's request, and returns its number."""
        ...

    async def give_up(self, number: int) -> None:
        """Cancels a client's request."""
        ...

    def refuse(self) -> None:
        """Makes all later writes fail."""
        ...

    def start(self) -> None:
        """Starts to handle inputs."""
        ...

    async def until(self, line: str) -> None:
        """Waits until an entry is in the list."""
        ...

    async def finish(self) -> None:
        """Handles all inputs, and stops."""
        ...


class DriverPerformer:
    """The daemon's driver on an event loop. Lists replace the store, the transport and the log."""

    def __init__(self) -> None:
        self.script = Script()
        self.responses: dict[int, list[Response | None]] = {}
        self._asking: dict[int, asyncio.Task[Response]] = {}
        self._refuses = False
        self._inbox = Inbox(clock=lambda: math.inf)  # no packet gets old on a busy machine
        self._driver = Driver(self.script, self, self, self._told, self._inbox, self.script.again)
        self._running: asyncio.Task[None] | None = None

    def write(self, persists: Sequence[Persist]) -> None:
        """Records a write, as the store."""
        if self._refuses:
            raise StorageError("the disk is full")
        self.script.log.append(written(persists))

    def resume(self) -> None:
        """Does nothing, because this store never recovers."""

    def send(self, effect: Send) -> None:
        """Records a packet, as the transport."""
        self.script.log.append(f"send {effect.packet.decode()}")

    def hang_up(self, source: Endpoint) -> None:
        """Does nothing, as in the simulator."""

    def _told(self, report: Report) -> None:
        self.script.log.append(f"report {report.event}")

    def now(self) -> float:
        """Returns the node's time."""
        return asyncio.get_running_loop().time()

    def deliver(self, *texts: str) -> None:
        """Delivers packets from the peer."""
        for text in texts:
            self._inbox.deliver(text.encode(), PEER)

    async def ask(self) -> int:
        """Sends a client's request, and returns its number."""
        number = len(self._asking) + 1
        self.responses[number] = []
        self._asking[number] = asyncio.ensure_future(self._driver.ask(REQUEST))
        self._asking[number].add_done_callback(lambda task: self._answered(number, task))
        await asyncio.sleep(0)
        return number

    def _answered(self, number: int, task: asyncio.Task[Response]) -> None:
        if not task.cancelled():
            answer = task.result()
            gone = isinstance(answer, Refusal) and answer.reason is Reason.NOT_READY
            self.responses[number].append(None if gone else answer)

    async def give_up(self, number: int) -> None:
        """Cancels a client's request."""
        self._asking[number].cancel()
        with suppress(asyncio.CancelledError):
            await self._asking[number]

    def refuse(self) -> None:
        """Makes all later writes fail."""
        self._refuses = True

    def start(self) -> None:
        """Starts the driver."""
        self._running = asyncio.ensure_future(self._driver.run())

    async def until(self, line: str) -> None:
        """Waits until an entry is in the list."""
        await async_wait_until(lambda: self.script.log, accept=lambda log: line in log, pause_s=0)

    async def finish(self) -> None:
        """Stops the driver after its last input."""
        assert self._running is not None
        if not self._refuses:
            self._driver.stop()
        with suppress(StorageError):
            await asyncio.wait_for(self._running, PATIENCE_S)
        await asyncio.sleep(0)


class _Disk(Disk):
    """A simulated disk that records finished commits."""

    def __init__(self, log: list[str]) -> None:
        super().__init__(Random(1))
        self._log = log
        self._line = ""

    def begin(self, persists: Sequence[Persist]) -> float:
        """Begins a commit, as `Disk.begin` does."""
        self._line = written(persists)
        return super().begin(persists)

    def finish(self) -> None:
        """Finishes a commit, and records it."""
        super().finish()
        self._log.extend([self._line] if self._line else [])


class _Trace(Trace):
    """A trace that records the effects of the node."""

    def __init__(self, timeline: Timeline, log: list[str]) -> None:
        super().__init__(lambda: timeline.now)
        self._log = log

    def note(self, machine: str, event: str, detail: object = "") -> None:
        """Records an event, as `Trace.note` does."""
        super().note(machine, event, detail)
        if event == "send" and isinstance(detail, bytes):
            self._log.append(f"send {detail.decode()}")
        elif event == "report" and isinstance(detail, tuple):
            self._log.append(f"report {detail[0]}")


class MachinePerformer:
    """A simulated machine, which is paused until `start`."""

    def __init__(self, *, stepwise: bool) -> None:
        self.script = Script()
        self.responses: dict[int, list[Response | None]] = {}
        self._timeline = Timeline()
        network = Network(self._timeline, Random(1), Quality(delay_s=0.001, jitter_s=0.0))
        self._peer = network.attach("peer", PEER, lambda _packet, _source: None)
        trace = _Trace(self._timeline, self.script.log)
        self._machine = Machine(
            "me", NodeSettings(endpoint=HERE), self._timeline, network, trace, "1", self.script.again
        )
        self._machine.stepwise = stepwise
        self._machine.disk = _Disk(self.script.log)
        self._machine.start()
        self._machine.pause()
        self.script.log.clear()

    def now(self) -> float:
        """Returns the node's time."""
        return self._machine.clock.read()

    def deliver(self, *texts: str) -> None:
        """Delivers packets from the peer."""
        for text in texts:
            self._peer.send(Send(HERE, text.encode(), Channel.DATAGRAM))
        self._timeline.run(self._timeline.now + 0.01)

    async def ask(self) -> int:
        """Sends a client's request, and returns its number."""
        number = len(self.responses) + 1
        self.responses[number] = []
        self._machine.ask(number, REQUEST, lambda answered: self._answered(number, answered))
        return number

    def _answered(self, number: int, answered: RequestResult | None) -> None:
        self.responses[number].append(None if answered is None else answered.response)

    async def give_up(self, number: int) -> None:
        """Cancels a client's request."""
        self._machine.cancel(number)

    def refuse(self) -> None:
        """Makes all later writes fail."""
        self._machine.disk.fill()

    def start(self) -> None:
        """Resumes the machine."""
        self._machine.resume()

    async def until(self, line: str) -> None:
        """Waits until an entry is in the list."""
        until = self._timeline.now + PATIENCE_S
        while line not in self.script.log:
            assert self._timeline.now < until
            self._timeline.run(self._timeline.now + 0.001)

    async def finish(self) -> None:
        """Stops the machine after its last input."""
        self._timeline.run(self._timeline.now + PATIENCE_S)
        self._machine.stop()
        self._timeline.run(self._timeline.now)


PERFORMERS: dict[str, Callable[[], Performer]] = {
    "driver": DriverPerformer,
    "machine": lambda: MachinePerformer(stepwise=False),
    "machine, stepwise": lambda: MachinePerformer(stepwise=True),
}


@pytest.fixture(params=PERFORMERS)
async def performer(request: pytest.FixtureRequest) -> AsyncIterator[Performer]:
    """Each kind of performer, before its start. It is stopped after the test."""
    made = PERFORMERS[request.param]()
    yield made
    with suppress(AssertionError):
        await made.finish()


@pytest.fixture(params=["driver", "machine"])
async def batcher(request: pytest.FixtureRequest) -> AsyncIterator[Performer]:
    """A performer that handles inputs in batches."""
    made = PERFORMERS[request.param]()
    yield made
    with suppress(AssertionError):
        await made.finish()


async def test_a_request_is_answered_once(performer: Performer) -> None:
    """The client gets the node's first reply, and nothing after it."""
    performer.script.on_request = lambda number: (Reply(number, ANSWER), Reply(number, ANSWER))
    number = await performer.ask()
    performer.start()
    await performer.finish()

    assert performer.responses == {number: [ANSWER]}


async def test_each_asker_gets_its_own_answer(performer: Performer) -> None:
    """Each client gets the response to its own request, in whatever order the node replies."""
    waiting: list[int] = []

    def answer_in_reverse(number: int) -> tuple[Effect, ...]:
        waiting.append(number)
        if len(waiting) < 3:
            return ()
        return tuple(Reply(number, Refusal(Reason.INVALID, str(number))) for number in reversed(waiting))

    performer.script.on_request = answer_in_reverse
    numbers = [await performer.ask() for _ in range(3)]
    performer.start()
    await performer.finish()

    assert performer.responses == {number: [Refusal(Reason.INVALID, str(number))] for number in numbers}


@pytest.mark.parametrize("durability", list(Durability))
async def test_nothing_is_said_before_it_is_remembered(performer: Performer, durability: Durability) -> None:
    """Records are written before later packets and responses of the same input are sent."""
    performer.script.on_packet = lambda _text: (persist("a", durability), send("s"), REPORT)
    performer.deliver("p")
    performer.start()
    await performer.finish()

    assert performer.script.log == ["packet p", "write a", "send s", "report told"]


async def test_inputs_keep_their_order(performer: Performer) -> None:
    """Packets are handled in the order of arrival, and so are their effects."""
    performer.script.on_packet = lambda text: (send(f"{text}1"), send(f"{text}2"))
    performer.deliver("a", "b", "c")
    performer.start()
    await performer.finish()

    log = performer.script.log
    assert [line for line in log if line.startswith("packet")] == ["packet a", "packet b", "packet c"]
    assert [line for line in log if line.startswith("send")] == [
        f"send {text}{number}" for text in "abc" for number in (1, 2)
    ]


async def test_a_batch_shares_one_commit_and_keeps_its_order(batcher: Performer) -> None:
    """Inputs that wait together share one commit. Then their effects happen in order."""
    batcher.script.on_packet = lambda text: (send(f"{text}1"), persist(text), send(f"{text}2"))
    batcher.deliver("a", "b", "c")
    batcher.start()
    await batcher.finish()

    performed = ["send a1", "send a2", "send b1", "send b2", "send c1", "send c2"]
    assert batcher.script.log == ["packet a", "packet b", "packet c", "write a+b+c", *performed]


async def test_packets_do_not_wait_behind_a_flood_of_requests(batcher: Performer) -> None:
    """A batch has a limited number of requests, and then its packets."""
    for _ in range(REQUESTS_PER_BATCH_MAX + 100):
        await batcher.ask()
    batcher.deliver("p")
    batcher.start()
    await batcher.finish()

    assert batcher.script.log.index("packet p") == REQUESTS_PER_BATCH_MAX


async def test_a_timer_keeps_its_turn_during_a_flood(batcher: Performer) -> None:
    """A due timer fires after the next batch, however many packets wait."""

    def due(_text: str) -> tuple[Effect, ...]:
        batcher.script.wake_at = math.inf if "wake" in batcher.script.log else 0.0
        return ()

    batcher.script.on_packet = due
    batcher.deliver(*["p"] * 1000)
    batcher.start()
    await batcher.finish()

    assert batcher.script.log.index("wake") <= 2 * PACKETS_PER_BATCH_MAX


async def test_a_client_that_goes_away_is_cancelled_at_the_node(performer: Performer) -> None:
    """The node learns once that the client has gone. A late reply does no harm."""
    performer.script.on_request = lambda _number: ()
    performer.script.on_packet = lambda _text: (Reply(1, ANSWER),)
    number = await performer.ask()
    performer.start()
    await performer.until("request 1")

    await performer.give_up(number)
    await performer.until("cancel 1")
    performer.deliver("late")
    await performer.finish()

    assert performer.script.log == ["request 1", "cancel 1", "packet late"]
    assert performer.responses == {number: []}


async def test_a_request_cancelled_in_the_queue_never_reaches_the_node(performer: Performer) -> None:
    """If the client goes away early enough, the node never sees the request."""
    number = await performer.ask()
    await performer.give_up(number)
    performer.start()
    await performer.finish()

    assert performer.script.log == []


async def test_the_timer_is_kept(performer: Performer) -> None:
    """The node is woken at the time that it asked for, and not earlier. It can ask again."""
    due: list[float] = []

    def again() -> tuple[Effect, ...]:
        if len(due) < 3:
            due.append(performer.now() + 0.01)
            performer.script.wake_at = due[-1]
        elif not performer.script.log[-1].startswith("packet"):
            return (send("woken"),)
        return ()

    performer.script.on_wake = again
    performer.script.on_packet = lambda _text: again()
    performer.start()
    performer.deliver("p")
    await performer.until("send woken")

    assert performer.script.log == ["packet p", "wake", "wake", "wake", "send woken"]
    woken = performer.script.times[1:]
    assert all(at >= wanted for at, wanted in zip(woken, due, strict=True))


async def test_an_input_can_move_the_timer(performer: Performer) -> None:
    """A packet can make the node ask for an earlier time."""

    def sooner(_text: str) -> tuple[Effect, ...]:
        performer.script.wake_at = performer.now()
        return ()

    performer.script.wake_at = performer.now() + 3600
    performer.script.on_packet = sooner
    performer.start()
    performer.deliver("p")

    await performer.until("wake")


async def test_time_never_goes_back(performer: Performer) -> None:
    """The time of an input is never before that of the last one."""
    performer.start()
    for number in range(20):
        performer.deliver(str(number))
        await performer.ask()
    await performer.finish()

    assert len(performer.script.times) == 40
    assert sorted(performer.script.times) == performer.script.times


async def test_a_node_is_made_anew(performer: Performer) -> None:
    """
    When a node takes a new identity, it is replaced after its last effect and before the next input.

    The new node also gets inputs from the same batch.
    """
    end = (persist("end", Durability.HOST), send("last"), REPORT, Restart(UNSEALED))
    performer.script.on_packet = lambda text: end if text == "end" else (send(text),)
    performer.script.on_request = lambda number: end if number == 1 else (Reply(number, ANSWER),)
    await performer.ask()
    number = await performer.ask()
    performer.deliver("a", "end", "b")
    performer.start()
    await performer.finish()

    ended = ["write end", "send last", "report told", "life"]
    first, second = ["request 1", *ended], ["request 2", "packet a", "packet end"]
    log = [
        line for line in performer.script.log if line != "send a"
    ]  # the packet is first if inputs are not batched
    assert log == [*first, *second, *ended, "packet b", "send b"]
    assert performer.responses[number] == [ANSWER]


async def test_who_waits_for_a_life_that_ends_is_told(performer: Performer) -> None:
    """Waiting clients get None if the node's new identity does not know their requests."""
    end = (persist("end", Durability.HOST), Restart(UNSEALED))
    performer.script.on_packet = lambda text: end if text == "end" else (send(text),)
    performer.script.on_request = lambda number: () if number == 1 else (Reply(number, ANSWER),)
    waits = await performer.ask()
    performer.start()
    await performer.until("request 1")
    performer.deliver("end")
    await performer.until("life")
    number = await performer.ask()
    await performer.until("request 2")
    await performer.finish()

    assert performer.responses == {waits: [None], number: [ANSWER]}


@pytest.mark.parametrize("durability", list(Durability))
async def test_a_disk_that_refuses_ends_everything(batcher: Performer, durability: Durability) -> None:
    """After a failed write, no effect of the batch is performed, and no client gets a response."""
    batcher.refuse()
    batcher.script.on_packet = lambda _text: (send("early"), persist("a", durability), send("late"), REPORT)
    number = await batcher.ask()
    batcher.deliver("p")
    batcher.start()
    await batcher.finish()

    assert batcher.script.log == ["request 1", "packet p"]
    assert batcher.responses == {number: [None]}


async def test_a_node_can_end_its_daemon(performer: Performer) -> None:
    """Effects before the end of the daemon still happen. The node gets no more inputs."""
    performer.script.on_packet = lambda text: (persist("a"), send("last"), Stop()) if text == "p" else ()
    performer.start()
    performer.deliver("p")
    await performer.until("send last")
    performer.deliver("late")
    await performer.finish()

    assert performer.script.log == ["packet p", "write a", "send last"]


async def test_who_waits_when_it_ends_is_told(performer: Performer) -> None:
    """Waiting clients get None when the daemon stops."""
    performer.script.on_request = lambda _number: ()
    number = await performer.ask()
    performer.start()
    await performer.until("request 1")
    await performer.finish()

    assert performer.responses == {number: [None]}
