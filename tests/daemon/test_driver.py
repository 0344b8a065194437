"""
The driver: threads, fairness, limits, failures and its end.

`test_performers.py` tests what it has in common with other performers. The node, the store and the
transport are small real objects here.
"""

from __future__ import annotations

import asyncio
import math
import threading
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import suppress

import pytest

from ring.ring import Peer
from simulations.testbeds.waiting import async_wait_until
from support.patience import PATIENCE_S
from weaveipam.core.protocol.effects import (
    Channel,
    Durability,
    Effect,
    HangUp,
    Level,
    Notify,
    Persist,
    Reply,
    Report,
    Restart,
    Send,
)
from weaveipam.core.protocol.keyring import UNSEALED
from weaveipam.core.protocol.notifications import Loss
from weaveipam.core.protocol.records import KnownPeer
from weaveipam.core.protocol.requests import Reason, Refusal, Response
from weaveipam.core.protocol.requests.allocation import Lookup
from weaveipam.core.protocol.requests.pools import GetPools, PoolList
from weaveipam.core.protocol.values import Endpoint
from weaveipam.daemon import driver as module
from weaveipam.daemon.driver import Driver
from weaveipam.daemon.transport.inbox import PACKETS_PER_BATCH_MAX, Inbox
from weaveipam.errors import DiskFullError, StorageError

SOURCE = Endpoint("192.0.2.1", 6783)
ANSWER = PoolList(())
REQUEST = GetPools()
REPORT = Report(Level.INFO, "told")


def _persist(name: str, durability: Durability = Durability.PROCESS) -> Persist:
    return Persist((KnownPeer(Peer(name, 1), SOURCE),), (), durability)


def _send(text: str) -> Send:
    return Send(SOURCE, text.encode(), Channel.DATAGRAM)


class _World:
    """The node, store and transport of a driver. It records all events in one list."""

    def __init__(self) -> None:
        self.log: list[str] = []
        self.wake_at = math.inf
        self.revision = 0
        self.on_packet: Callable[[str], tuple[Effect, ...]] = lambda _text: ()
        self.on_request: Callable[[int], tuple[Effect, ...]] = lambda number: (Reply(number, ANSWER),)
        self.on_write: Callable[[], None] = lambda: None
        self.arrival = math.inf
        """What the clock of the inbox shows. So no packet gets old on a busy machine."""
        self.inbox = Inbox(clock=lambda: self.arrival)
        self.driver = Driver(self, self, self, self.report, self.inbox)
        self.running: asyncio.Task[None] | None = None

    # The node.

    def receive(self, packet: bytes, source: Endpoint, now: float) -> tuple[Effect, ...]:
        assert source == SOURCE
        del now
        self.log.append(f"packet {packet.decode()}")
        return self.on_packet(packet.decode())

    def request(self, request_id: int, request: object, now: float) -> tuple[Effect, ...]:
        del request, now
        self.log.append(f"request {request_id}")
        return self.on_request(request_id)

    def cancel(self, request_id: int, now: float) -> tuple[Effect, ...]:
        del now
        self.log.append(f"cancel {request_id}")
        return ()

    def wake(self, now: float) -> tuple[Effect, ...]:
        del now
        self.log.append("wake")
        self.wake_at = math.inf
        return ()

    # The store.

    def write(self, persists: Sequence[Persist]) -> None:
        self.on_write()
        records = [record for persist in persists for record in persist.put]
        names = [record.peer.name for record in records if isinstance(record, KnownPeer)]
        self.log.append("write " + "+".join(names))

    def resume(self) -> None:
        self.log.append("resume")

    # The transport and the reporter.

    def send(self, effect: Send) -> None:
        self.log.append(f"send {effect.packet.decode()}")

    def hang_up(self, source: Endpoint) -> None:
        assert source is SOURCE
        self.log.append("hang up")

    def report(self, report: Report) -> None:
        self.log.append(f"report {report.event}")

    # For tests.

    def deliver(self, *texts: str) -> None:
        for text in texts:
            self.inbox.deliver(text.encode(), SOURCE)

    def start(self) -> None:
        self.running = asyncio.ensure_future(self.driver.run())

    async def finish(self) -> None:
        """Stop the driver, and wait until it has ended."""
        self.driver.stop()
        if self.running is None:
            self.start()
        assert self.running is not None
        await asyncio.wait_for(self.running, PATIENCE_S)

    async def logged(self, line: str) -> None:
        await async_wait_until(lambda: self.log, accept=lambda log: line in log, pause_s=0)


@pytest.fixture
async def world() -> AsyncIterator[_World]:
    """A driver that does not run yet, with its surroundings."""
    made = _World()
    yield made
    if made.running is not None:
        made.running.cancel()
        with suppress(asyncio.CancelledError, StorageError, ZeroDivisionError):
            await made.running


async def test_a_commit_is_as_durable_as_its_strongest_part(world: _World) -> None:
    """A batch has one commit. It is synced if any part needs that."""
    loop_thread = threading.get_ident()
    threads: list[bool] = []
    world.on_write = lambda: threads.append(threading.get_ident() == loop_thread)
    durabilities = {"process": Durability.PROCESS, "host": Durability.HOST}
    world.on_packet = lambda text: (_persist(text, durabilities[text]),)
    world.deliver("process", "host", "process")
    world.start()
    await world.logged("write process+host+process")
    world.deliver("process")
    await world.finish()

    assert [False, True] == threads
    assert (1, 1) == (world.driver.counters["commits.host"], world.driver.counters["commits.process"])


@pytest.mark.parametrize(
    ("durability", "next_event"), [(Durability.HOST, "wake"), (Durability.PROCESS, "write a")]
)
async def test_a_timer_that_a_request_makes_due_shares_its_fsync(
    world: _World, durability: Durability, next_event: str
) -> None:
    """A batch that waits for the disk also runs the new timer. Any other batch responds first."""

    def on_request(number: int) -> tuple[Effect, ...]:
        world.wake_at = -math.inf
        return _persist("a", durability), Reply(number, ANSWER)

    world.on_request = on_request
    world.start()
    await world.driver.ask(REQUEST)

    assert world.log[:2] == ["request 1", next_event]


async def test_losses_are_stored_before_their_cause(world: _World) -> None:
    """A loss is stored before the commit that causes it, so that a crash cannot leave it unreported."""
    world.driver.on_losses = lambda losses: world.log.extend(f"loss {loss.subject}" for loss in losses)
    world.on_packet = lambda text: (_persist(text, Durability.HOST), Notify(Loss("name-lost", text)))
    world.deliver("db")
    await world.finish()

    assert ["packet db", "loss db", "write db"] == world.log


async def test_the_loop_goes_on_while_the_disk_is_slow(world: _World) -> None:
    """During a slow commit the loop accepts packets, but sends nothing of the batch."""
    disk = threading.Event()
    world.on_write = lambda: _wait_for(disk)
    world.on_packet = lambda text: (_persist(text, Durability.HOST), _send(text))
    world.deliver("a")
    world.start()
    await world.logged("packet a")

    for _ in range(10):
        await asyncio.sleep(0)
    world.deliver("b")
    assert ["packet a"] == world.log
    disk.set()
    await world.finish()

    assert ["packet a", "write a", "send a", "packet b", "write b", "send b"] == world.log


def _wait_for(event: threading.Event) -> None:
    assert event.wait(PATIENCE_S), "the event loop did not go on"


async def test_a_request_does_not_wait_behind_a_flood(world: _World) -> None:
    """A request is served before any number of waiting packets. Later requests wait for one batch at most."""
    world.deliver(*(["p"] * 1000))
    world.start()
    assert await world.driver.ask(REQUEST) == ANSWER
    assert world.log[0] == "request 1"

    await async_wait_until(lambda: len(world.log) >= 500, pause_s=0)
    before = len(world.log)
    assert before < 600, "the loop had no turn between batches"
    assert await world.driver.ask(REQUEST) == ANSWER

    assert world.log.index("request 2") - before <= 2 * PACKETS_PER_BATCH_MAX


async def test_too_many_requests_are_refused(world: _World) -> None:
    """Beyond PENDING_REQUESTS_MAX, requests are rejected as overloaded until responses make room again."""
    world.on_request = lambda _number: ()
    world.start()
    waiting = [asyncio.ensure_future(world.driver.ask(REQUEST)) for _ in range(module.PENDING_REQUESTS_MAX)]
    await world.logged(f"request {module.PENDING_REQUESTS_MAX}")

    refused = await world.driver.ask(REQUEST)
    assert isinstance(refused, Refusal)
    assert refused.reason is Reason.OVERLOADED
    waiting[0].cancel()
    await world.logged("cancel 1")
    world.on_request = lambda number: (Reply(number, ANSWER),)

    assert await world.driver.ask(REQUEST) == ANSWER
    await world.finish()
    assert world.driver.counters["refused.overloaded"] == 1
    await asyncio.gather(*waiting, return_exceptions=True)


@pytest.mark.parametrize("durability", list(Durability))
async def test_a_disk_that_refuses_stops_everything(world: _World, durability: Durability) -> None:
    """After a StorageError, nothing of the batch is sent, clients are refused, and `run` raises the error."""

    def refuse() -> None:
        raise StorageError("the disk is full")

    world.on_write = refuse
    world.on_packet = lambda _text: (_send("early"), _persist("a", durability), _send("late"), REPORT)
    asking = asyncio.ensure_future(world.driver.ask(REQUEST))
    await asyncio.sleep(0)
    world.deliver("p")
    world.start()

    answer = await asyncio.wait_for(asking, PATIENCE_S)

    assert isinstance(answer, Refusal)
    assert answer.reason is Reason.NOT_READY
    assert world.running is not None
    with pytest.raises(StorageError, match="the disk is full"):
        await world.running
    assert ["request 1", "packet p"] == world.log
    later = await world.driver.ask(REQUEST)
    assert isinstance(later, Refusal)
    assert later.reason is Reason.NOT_READY


@pytest.mark.slow
async def test_a_full_disk_is_waited_for(world: _World) -> None:
    """
    While the disk is full, requests are rejected with the reason.

    The driver resumes once there is space.
    """
    full = True

    def write() -> None:
        if full:
            raise DiskFullError("no room in the store")

    world.on_write = write
    world.on_packet = lambda _text: (_persist("a"), _send("late"))
    world.on_request = lambda _number: ()
    asking = asyncio.ensure_future(world.driver.ask(REQUEST))
    await asyncio.sleep(0)
    world.deliver("p")
    world.start()

    for answer in (await asyncio.wait_for(asking, PATIENCE_S), await world.driver.ask(REQUEST)):
        assert isinstance(answer, Refusal)
        assert answer.reason is Reason.NOT_READY
        assert "no room in the store" in answer.detail
    await world.logged("resume")
    assert "send late" not in world.log

    full = False
    await world.logged("send late")
    await world.logged("cancel 1")
    assert 1 == world.log.count("report disk-full") == world.log.count("report disk-has-room")
    world.on_request = lambda number: (Reply(number, ANSWER),)
    assert ANSWER == await asyncio.wait_for(world.driver.ask(REQUEST), PATIENCE_S)


@pytest.mark.slow
async def test_a_daemon_with_a_full_disk_can_be_stopped(world: _World) -> None:
    """
    A daemon with a full disk stops without waiting for space.

    Unwritten changes are lost, but no peer or client has seen them.
    """

    def refuse() -> None:
        raise DiskFullError("no room in the store")

    world.on_write = refuse
    world.on_packet = lambda _text: (_persist("a"), _send("late"))
    world.deliver("p")
    world.start()
    await world.logged("resume")
    world.driver.stop()

    assert world.running is not None
    with pytest.raises(DiskFullError):
        await asyncio.wait_for(world.running, PATIENCE_S)
    assert "send late" not in world.log


async def test_a_bug_in_the_node_stops_everything(world: _World) -> None:
    """If the node raises an exception, `run` raises it, and the batch's earlier effects are dropped."""

    def buggy(text: str) -> tuple[Effect, ...]:
        return (_persist(text), _send(f"{1 // (text != 'bad')}"))

    world.on_packet = buggy
    world.deliver("good", "bad", "good")
    world.start()

    assert world.running is not None
    with pytest.raises(ZeroDivisionError):
        await world.running
    assert ["packet good", "packet bad"] == world.log


async def test_stopping_works_off_the_queue(world: _World) -> None:
    """Inputs from before the stop are handled. Waiting and later requests are refused."""
    world.on_request = lambda number: (Reply(number, ANSWER),) if number == 1 else ()
    asking = [asyncio.ensure_future(world.driver.ask(REQUEST)) for _ in range(2)]
    await asyncio.sleep(0)
    world.deliver(*(["p"] * 200))

    world.driver.stop()
    world.deliver("too late")
    refused = await world.driver.ask(REQUEST)
    await world.finish()

    assert ["request 1", "request 2", *["packet p"] * 200] == world.log
    answers: list[Response] = [await asking[0], await asking[1], refused]
    assert answers[0] == ANSWER
    for answer in answers[1:]:
        assert isinstance(answer, Refusal)
        assert answer.reason is Reason.NOT_READY


async def test_the_transport_hangs_up_on_the_very_source(world: _World) -> None:
    """The transport closes the connection that a packet came from, after the node's earlier effects."""
    world.on_packet = lambda _text: (REPORT, HangUp(SOURCE))
    world.deliver("p")
    await world.finish()

    assert ["packet p", "report told", "hang up"] == world.log


async def test_who_waits_for_a_life_that_ends_takes_no_place_any_more(world: _World) -> None:
    """When the node's identity ends, waiting clients get a response and no longer count as pending."""
    world.driver = Driver(world, world, world, world.report, world.inbox, lambda _: world)
    world.on_request = lambda _number: ()
    world.on_packet = lambda _text: (Restart(UNSEALED),)
    asking = asyncio.ensure_future(world.driver.ask(REQUEST))
    world.start()
    await world.logged("request 1")
    assert world.driver.pending_count == 1

    world.deliver("end")

    assert isinstance(await asyncio.wait_for(asking, PATIENCE_S), Refusal)
    assert world.driver.pending_count == 0
    await world.finish()


async def test_stopping_an_idle_driver_returns(world: _World) -> None:
    """A driver without inputs stops at once. Stopping it twice does no harm."""
    world.start()
    await asyncio.sleep(0)

    world.driver.stop()
    await world.finish()

    assert world.log == []


async def test_no_commit_outlives_the_driver(world: _World) -> None:
    """If `run` is cancelled during a commit, it waits until the commit has ended."""
    begun, disk = threading.Event(), threading.Event()

    def slow() -> None:
        begun.set()
        _wait_for(disk)

    world.on_write = slow
    world.on_packet = lambda _text: (_persist("a", Durability.HOST), _send("s"))
    world.deliver("p")
    world.start()
    assert world.running is not None
    await world.logged("packet p")

    world.running.cancel()
    disk.set()
    with pytest.raises(asyncio.CancelledError):
        await world.running

    assert ["packet p", "write a"] == world.log


async def test_a_wait_for_changes_sleeps_through_idle_gossip(world: _World) -> None:
    """The wait ends with a changed response, a write or the driver's end, but not with its own request."""
    loop = asyncio.get_running_loop()
    world.on_packet = lambda text: (_persist(text) if text == "grant" else _send(text),)
    world.on_request = lambda number: (
        Reply(number, Refusal(Reason.NOT_READY, "") if "packet news" in world.log else ANSWER),
    )

    async def gossip() -> None:
        for text in ("ping", "ack", "news"):
            world.deliver(text)
            await world.logged(f"send {text}")

    world.start()
    seen = await world.driver.ask(REQUEST)
    async with asyncio.timeout(PATIENCE_S), asyncio.TaskGroup() as group:
        group.create_task(gossip())
        await world.driver.wait_for_change((REQUEST, seen))
        assert ("send news", 4) == (world.log[-1], world.driver.counters["batches"])
        world.deliver("grant")
        await world.driver.wait_for_change()
        assert "write grant" == world.log[-1]
    loop.call_later(0.01, world.driver.stop)
    for _ in range(2):
        await asyncio.wait_for(world.driver.wait_for_change(), PATIENCE_S)
    await world.finish()


async def test_a_timer_does_not_fire_early(world: _World) -> None:
    """A deadline between two ticks of the event loop's clock costs one batch."""
    world.wake_at = asyncio.get_running_loop().time() + 0.0204
    world.start()
    await world.logged("wake")

    assert world.driver.counters["batches"] == 1


async def test_a_timer_waits_for_earlier_packets(world: _World) -> None:
    """A timer does not fire while the awaited reply may be in the inbox. Later packets do not delay it."""
    world.wake_at = asyncio.get_running_loop().time()
    world.arrival = world.wake_at - 0.001
    world.deliver(*["early"] * PACKETS_PER_BATCH_MAX, "answer")
    world.arrival = math.inf
    world.deliver(*["later"] * 3 * PACKETS_PER_BATCH_MAX)
    world.arrival = world.wake_at
    await world.finish()

    assert world.log.index("wake") == 2 * PACKETS_PER_BATCH_MAX


async def test_a_backlog_is_read_from_the_socket_between_batches(world: _World) -> None:
    """The driver yields between batches, because the event loop reads few packets per iteration."""

    async def read() -> None:
        for _ in range(20):
            world.deliver("p")
            await asyncio.sleep(0)

    world.start()
    await read()
    await world.finish()

    assert world.driver.counters["inputs.packet"] == 20
    assert world.driver.counters["batches"] <= 4


async def test_everything_is_counted(world: _World) -> None:
    """Inputs have a counter for each kind. All counters exist from the start."""
    assert set(module.COUNTERS) == set(world.driver.counters)
    world.deliver("p", "p")
    world.start()
    await world.driver.ask(Lookup("k"))
    await world.finish()

    counters = world.driver.counters
    assert world.driver.pending_count == 0
    assert (2, 1, 0) == tuple(counters[f"inputs.{kind}"] for kind in ("packet", "request", "cancel"))


async def test_a_sign_of_a_revert_precedes_all_other_inputs(world: _World) -> None:
    """The node hears of a revert before it can respond to a packet in its old encryption session."""
    signs = ["the virtual machine has a new generation ID"]
    world.driver.poll_resume = lambda: signs.pop() if signs else None
    world.deliver("ping")
    await world.finish()

    assert world.log == ["request 1", "packet ping"]
