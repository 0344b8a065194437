"""
A simulated host: its daemon's starts and ends, and its time while busy, paused or slow.

`tests/daemon/test_performers.py` tests what it has in common with other performers.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from random import Random

import pytest

from ring.address import Family
from ring.ring import Peer, Run, Token
from simulations.simulator.world import cpu_cost
from simulations.simulator.world.machine import Machine, NodeError, RequestResult
from simulations.simulator.world.network import Network, Quality
from simulations.simulator.world.timeline import Timeline
from simulations.simulator.world.trace import Trace
from weaveipam.config.pools import parse_pool
from weaveipam.core.node.node import Node
from weaveipam.core.protocol.effects import Channel, Durability, Effect, Level, Persist, Reply, Report, Send
from weaveipam.core.protocol.records import KnownPeer, Owned, Record
from weaveipam.core.protocol.requests.allocation import Release
from weaveipam.core.protocol.requests.pools import PoolList
from weaveipam.core.protocol.requests.status import GetStatus, Status
from weaveipam.core.protocol.values import Endpoint, RingId
from weaveipam.core.settings import NodeSettings
from weaveipam.daemon.transport.inbox import PACKETS_MAX

HERE, PEER = Endpoint("192.0.2.9", 6783), Endpoint("192.0.2.1", 6783)
REQUEST, ANSWER = Release("k"), PoolList(())
DELAY_S = 0.001
"""The delay of each link. A commit with HOST takes at least as long."""


def remembered(name: str, durability: Durability = Durability.PROCESS) -> Persist:
    """A write of one record."""
    return Persist((KnownPeer(Peer(name, 1), PEER),), (), durability)


def said(text: str, channel: Channel = Channel.DATAGRAM) -> Send:
    """A packet to the peer."""
    return Send(PEER, text.encode(), channel)


class Toy:
    """A node whose effects are set by the test. It records its inputs."""

    def __init__(self, identity: Peer, records: Sequence[Record]) -> None:
        self.identity = identity
        self.names = [record.peer.name for record in records if isinstance(record, KnownPeer)]
        """The names that were on the disk."""
        self.heard: list[str] = []
        self.asked_at: list[float] = []
        self.revision = 0
        self.wake_at = math.inf
        self.on_packet: Callable[[str], tuple[Effect, ...]] = lambda _text: ()
        self.on_request: Callable[[int], tuple[Effect, ...]] = lambda number: (Reply(number, ANSWER),)
        self.on_wake: Callable[[float], tuple[Effect, ...]] = lambda _now: ()

    def receive(self, packet: bytes, source: Endpoint, now: float) -> tuple[Effect, ...]:
        """Records a packet, and returns the effects that the test has set."""
        del source, now
        self.heard.append(packet.decode())
        return self.on_packet(packet.decode())

    def request(self, request_id: int, request: object, now: float) -> tuple[Effect, ...]:
        """Records a request, and returns the effects that the test has set."""
        del request
        self.asked_at.append(now)
        self.heard.append(f"request {request_id}")
        return self.on_request(request_id)

    def cancel(self, request_id: int, now: float) -> tuple[Effect, ...]:
        """Records that a request was cancelled."""
        del now
        self.heard.append(f"cancel {request_id}")
        return ()

    def at(self, when: float) -> tuple[Effect, ...]:
        """Asks to be woken at this time."""
        self.wake_at = when
        return ()

    def wake(self, now: float) -> tuple[Effect, ...]:
        """Returns the effects that the test has set. There is no further timer."""
        self.heard.append("wake")
        self.wake_at = math.inf
        return self.on_wake(now)


class Lab:
    """A machine, and a peer that records packets."""

    def __init__(self) -> None:
        self.timeline = Timeline()
        self.network = Network(self.timeline, Random(1), Quality(delay_s=DELAY_S, jitter_s=0.0))
        self.sent: list[str] = []
        self.peer = self.network.attach("peer", PEER, lambda packet, _: self.sent.append(packet.decode()))
        self.toys: list[Toy] = []
        self.sessions: list[bytes] = []
        self.trace = Trace(lambda: self.timeline.now)
        self.machine = Machine(
            "me", NodeSettings(endpoint=HERE), self.timeline, self.network, self.trace, "1", self.restore
        )
        self.ends: list[str] = []
        self.machine.on_end = lambda _machine, how: self.ends.append(how)
        self.responses: list[RequestResult | None] = []

    def restore(
        self, identity: Peer, settings: NodeSettings, rng: Random, records: Iterable[Record], now: float
    ) -> Toy:
        """Replaces `Node.restore`."""
        del rng, now
        self.sessions.append(settings.session)
        self.toys.append(Toy(identity, tuple(records)))
        return self.toys[-1]

    @property
    def toy(self) -> Toy:
        """The latest node."""
        return self.toys[-1]

    def start(self) -> Toy:
        """Starts the daemon, and returns its node."""
        self.machine.start()
        return self.toy

    def deliver(self, *texts: str) -> None:
        """Sends packets from the peer, one after the other, and waits until they arrive."""
        for text in texts:
            self.peer.send(Send(HERE, text.encode(), Channel.DATAGRAM))
        self.run(DELAY_S)

    def ask(self, number: int) -> None:
        """Sends a client's request."""
        self.machine.ask(number, REQUEST, self.responses.append)

    def run(self, seconds: float) -> None:
        """Lets time pass."""
        self.timeline.run(self.timeline.now + seconds)


@pytest.fixture
def lab() -> Lab:
    """A machine whose daemon does not run yet."""
    return Lab()


# Identities


def test_a_life_is_on_disk_before_it_begins(lab: Lab) -> None:
    """The first start stores an identity, and a restart keeps it."""
    first = lab.start().identity
    assert first.name == "me"
    lab.machine.kill()

    assert lab.start().identity == first
    assert lab.machine.identity_count == 1


@pytest.mark.parametrize("how", ["kill", "stop", "lose_power"])
def test_what_was_synced_outlives_every_end(lab: Lab, how: str) -> None:
    """However a daemon ends, the next start finds its identity and all synced records."""
    toy = lab.start()
    toy.on_packet = lambda text: (remembered(text, Durability.HOST),)
    lab.deliver("a")
    lab.run(30.0)

    getattr(lab.machine, how)()

    assert not lab.machine.running
    assert len(lab.ends) == 1
    assert lab.start().names == ["a"]
    assert lab.toy.identity == toy.identity


def test_another_disk_is_another_life(lab: Lab) -> None:
    """With an empty disk, a daemon takes a new identity with a higher incarnation."""
    first = lab.start().identity
    lab.machine.kill()
    lab.machine.disk.wipe()
    lab.run(1.0)

    second = lab.start().identity

    assert second.name == first.name
    assert second.incarnation > first.incarnation
    assert lab.machine.reports["second-life"] == 1


def test_without_room_for_a_life_nothing_begins(lab: Lab) -> None:
    """A daemon that cannot store its identity does not run. It runs when there is free space."""
    lab.machine.disk.fill()
    lab.machine.start()
    assert not lab.machine.running

    lab.machine.disk.free()

    assert lab.start().identity.name == "me"


def test_the_node_is_told_what_the_disk_holds() -> None:
    """By default, a machine runs the real node."""
    timeline = Timeline()
    network = Network(timeline, Random(1), Quality())
    pools = (parse_pool({"name": "default", "ranges": ["10.0.0.0/28"]}),)
    settings = replace(NodeSettings(endpoint=HERE), seeds=("me",), pools=pools)
    machine = Machine("me", settings, timeline, network, Trace(lambda: timeline.now), "1")
    for _ in range(2):
        machine.start()
        timeline.run(timeline.now + 8.0)
        assert isinstance(machine.node, Node)
        status = machine.show(GetStatus())
        assert isinstance(status, Status)
        assert status.ready
        assert status.peer == machine.identity
        machine.stop()


# Ends


@pytest.mark.parametrize("how", ["kill", "stop", "lose_power"])
def test_everybody_who_waits_is_told_of_the_end(lab: Lab, how: str) -> None:
    """When a daemon ends, each waiting client gets exactly one response, which is None."""
    toy = lab.start()
    toy.on_request = lambda _number: ()
    lab.ask(1)
    lab.ask(2)

    getattr(lab.machine, how)()
    lab.run(10.0)

    assert lab.responses == [None, None]


def test_every_start_has_a_session_of_its_own(lab: Lab) -> None:
    """Each start has a new session, whatever happened to the disk. Equal seeds give equal sessions."""
    for end in (lab.machine.kill, lab.machine.stop, lab.machine.lose_power, lab.machine.kill):
        disk = lab.machine.disk.copy(Random(1))
        lab.start()
        end()
        lab.machine.disk = disk
    again = Lab()
    again.start()

    assert 4 == len(set(lab.sessions))
    assert again.sessions == lab.sessions[:1]


def test_nothing_of_a_life_reaches_the_next(lab: Lab) -> None:
    """Commits, timers and packets of a process are dropped when it ends."""
    toy = lab.start()
    toy.wake_at = lab.machine.clock.read() + 5.0
    toy.on_packet = lambda text: (remembered(text, Durability.HOST), said(text))
    lab.deliver("a", "b")
    assert not lab.machine.idle

    lab.machine.kill()
    lab.start()
    lab.run(60.0)

    assert toy.heard == ["a"]
    assert lab.toy.heard == []
    assert lab.sent == []
    assert lab.machine.idle


def test_a_commit_under_way_is_there_whole_or_not_at_all() -> None:
    """After a kill during a commit, its records are either all there or all lost."""
    found = set()
    for seed in range(20):
        lab = Lab()
        lab.machine.disk = type(lab.machine.disk)(Random(seed))
        lab.start().on_packet = lambda text: (remembered(text + "1"), remembered(text + "2", Durability.HOST))
        lab.deliver("a")
        lab.machine.kill()
        found.add(tuple(lab.start().names))

    assert found == {(), ("a1", "a2")}


def test_stopping_works_off_what_it_can(lab: Lab) -> None:
    """A daemon stops gracefully, but is killed if it is paused or in the middle of a commit."""
    lab.start()
    lab.machine.stop()
    lab.machine.stop()
    lab.start().on_packet = lambda text: (remembered(text, Durability.HOST),)
    lab.deliver("a")
    lab.machine.stop()
    lab.start()
    lab.machine.pause()
    lab.machine.stop()

    assert lab.ends == ["stopped", *["killed, as it did not stop in time"] * 2]
    assert not lab.machine.paused


def test_a_disk_that_refuses_ends_the_daemon(lab: Lab) -> None:
    """If a write fails, the effects after it do not happen. This holds for batches and for single steps."""
    for stepwise in (False, True):
        lab.machine.stepwise = stepwise
        lab.start().on_packet = lambda text: (remembered(text), said("after"))
        lab.machine.disk.fill()
        lab.deliver("a")
        lab.run(1.0)
        assert not lab.machine.running
        lab.machine.disk.free()

    assert lab.sent == []
    assert lab.machine.reports["storage-error"] == 2


def test_a_host_without_power_tells_nobody(lab: Lab) -> None:
    """Connections are reset when a daemon dies, but not when its host loses power."""
    resets = []
    for how in ("kill", "lose_power"):
        toy = lab.start()
        toy.on_packet = lambda _text: (said("hello", Channel.STREAM),)
        lab.deliver("a")
        lab.peer.send(Send(HERE, b"stream", Channel.STREAM))
        lab.run(1.0)
        getattr(lab.machine, how)()
        lab.run(1.0)
        lab.peer.send(Send(HERE, b"stream", Channel.STREAM))
        lab.run(0.1)
        resets.append(lab.network.counters["stream.half-open"])

    assert resets == [0, 1]


# Crashes between effects


def test_death_comes_between_any_two_effects() -> None:
    """A daemon can die before a commit or before any later effect. Earlier effects have then happened."""
    ends = set()
    for seed in range(200):
        lab = Lab()
        lab.machine = Machine(
            "me",
            NodeSettings(endpoint=HERE),
            lab.timeline,
            lab.network,
            lab.trace,
            str(seed),
            lab.restore,
        )
        lab.machine.stepwise = seed % 2 == 0
        lab.start().on_packet = lambda text: (remembered(text), said("1"), said("2"))
        lab.machine.mortality = 0.3
        lab.deliver("a")
        lab.run(1.0)
        lab.machine.mortality = 0.0
        lab.machine.kill()
        ends.add((tuple(lab.start().names), tuple(lab.sent)))

    assert ends == {((), ()), (("a",), ()), (("a",), ("1",)), (("a",), ("1", "2"))}


def test_deaths_are_told_apart_by_what_did_not_happen(lab: Lab) -> None:
    """A crash before a write has its own counter, whatever precedes the write."""
    lab.start().on_packet = lambda text: (said("early"), remembered(text), said("late"))
    lab.machine.mortality = 1.0
    lab.deliver("a")

    assert lab.machine.reports["death-before-persist"] == 1
    assert lab.ends == ["died between two effects"]


# Busy, paused, slow


def test_a_commit_keeps_the_daemon_busy(lab: Lab) -> None:
    """During a commit, inputs wait, and the effects after it do not happen yet."""
    lab.start().on_packet = lambda text: (remembered(text, Durability.HOST), said(text))
    lab.deliver("a", "b")
    lab.ask(1)

    assert lab.toy.heard == ["a"]
    assert not lab.machine.idle
    lab.run(30.0)
    assert lab.toy.heard == ["a", "request 1", "b"]
    assert lab.sent == ["a", "b"]
    assert lab.machine.idle


def test_a_paused_process_does_nothing(lab: Lab) -> None:
    """Packets, requests, timers and finished commits wait until the process resumes."""
    toy = lab.start()
    toy.on_packet = lambda text: (remembered(text, Durability.HOST), said(text))
    lab.deliver("a")
    lab.machine.pause()
    toy.wake_at = lab.machine.clock.read()
    lab.deliver("b")
    lab.ask(1)
    lab.run(60.0)
    assert toy.heard == ["a"]
    assert lab.sent == []
    assert lab.responses == []

    lab.machine.resume()
    lab.run(60.0)

    assert toy.heard == ["a", "request 1", "b", "wake"]
    assert lab.sent == ["a", "b"]
    assert len(lab.responses) == 1


def test_ownership_is_looked_at_when_it_is_on_disk(lab: Lab) -> None:
    """The callback runs after each commit with ownership, when the daemon continues, and never earlier."""
    calls: list[float] = []
    lab.machine.on_ownership = lambda _machine: calls.append(lab.timeline.now)
    owned = Owned(RingId("default", Family.V4), Run(1, 2, Token(0, 1), Peer("a", 1), Peer("a", 1)))
    lab.start().on_packet = lambda text: (
        Persist((owned,), (), Durability.HOST) if text == "owned" else remembered(text, Durability.HOST),
    )
    lab.deliver("met")
    lab.run(20.0)
    assert calls == []

    lab.deliver("owned")
    lab.machine.pause()
    lab.run(20.0)
    assert calls == []
    lab.machine.resume()

    assert calls == [lab.timeline.now]


def test_a_slow_machine_needs_its_time(lab: Lab) -> None:
    """Each batch takes time on a slow machine, even without a write, and more if it contains more."""
    lab.machine.processor.slowness = 1000.0
    times: list[float] = []

    def note(_text: str) -> tuple[Effect, ...]:
        times.append(lab.timeline.now)
        return ()

    lab.start().on_packet = note
    lab.deliver("a", "b")
    lab.run(0.1)
    lab.deliver("c" * 1000)
    lab.run(1.0)
    lab.deliver("d")
    lab.run(5.0)

    second_at = DELAY_S + 1000 * (cpu_cost.BATCH_S + cpu_cost.PACKET_S + cpu_cost.RECEIVED_BYTE_S)
    third_at = second_at + 1000 * (cpu_cost.BATCH_S + 2 * cpu_cost.PACKET_S + 1001 * cpu_cost.RECEIVED_BYTE_S)
    assert times == pytest.approx([DELAY_S, second_at, second_at, third_at])
    assert third_at - second_at > 1.5 * (second_at - DELAY_S)


def test_the_newest_packets_are_kept(lab: Lab) -> None:
    """If too many packets wait for a daemon, the oldest are dropped."""
    toy = lab.start()
    lab.machine.pause()
    lab.deliver(*map(str, range(PACKETS_MAX + 2)))
    lab.machine.resume()

    assert len(toy.heard) == PACKETS_MAX
    assert toy.heard[0] == "2"


# Time


@pytest.mark.parametrize("rate", [0.9, 1.0, 1.1])
def test_timers_are_kept_by_the_machines_own_clock(lab: Lab, rate: float) -> None:
    """A fast clock wakes the node early and a slow one late. On its own clock, it never wakes early."""
    toy = lab.start()
    lab.machine.clock.drift(rate)
    due = lab.machine.clock.read() + 10.0
    woken: list[tuple[float, float]] = []

    def note(now: float) -> tuple[Effect, ...]:
        woken.append((lab.timeline.now, now))
        return ()

    toy.on_wake = note
    toy.on_packet = lambda _text: toy.at(due)
    lab.deliver("p")
    lab.run(20.0)

    ((at, now),) = woken
    assert at == pytest.approx(10.0 / rate)
    assert now >= due


def test_a_timer_stays_true_when_the_clock_changes_its_pace(lab: Lab) -> None:
    """If the clock becomes slower, the timer fires later, and only once."""
    toy = lab.start()
    due = lab.machine.clock.read() + 10.0
    toy.on_packet = lambda _text: toy.at(due)
    lab.deliver("p")
    lab.machine.clock.drift(0.5)
    lab.run(15.0)
    assert toy.heard == ["p"]

    lab.run(10.0)

    assert toy.heard == ["p", "wake"]


def test_a_clock_that_jumps_makes_timers_due(lab: Lab) -> None:
    """After a jump of the clock, `reschedule_timer` fires the timers that are due."""
    toy = lab.start()
    due = lab.machine.clock.read() + 100.0
    toy.on_packet = lambda _text: toy.at(due)
    lab.deliver("p")
    lab.machine.clock.jump(200.0)
    lab.machine.reschedule_timer()

    assert toy.heard == ["p", "wake"]
    lab.run(300.0)
    assert toy.heard == ["p", "wake"]


# Bugs


def test_a_timer_that_is_due_for_ever_is_a_bug(lab: Lab) -> None:
    """If a timer is always due, the machine raises an error instead of looping."""
    toy = lab.start()
    toy.wake_at = -math.inf
    toy.on_wake = lambda _now: toy.at(-math.inf)

    with pytest.raises(NodeError, match="me is stuck in a loop of wake-ups"):
        lab.ask(1)


@pytest.mark.parametrize("what", ["packet", "request", "wake"])
def test_an_exception_of_the_node_is_a_bug(lab: Lab, what: str) -> None:
    """The error has the machine, the exception and its place."""

    def fail(_what: object) -> tuple[Effect, ...]:
        raise KeyError("lost")

    toy = lab.start()
    setattr(toy, f"on_{what}", fail)
    toy.wake_at = -math.inf if what == "wake" else math.inf

    with pytest.raises(NodeError, match=r"at me raised KeyError\('lost'\) in fail \(test_machine.py:\d+\)"):
        lab.ask(1) if what == "request" else lab.deliver("p")


# Clients


def test_answers_tell_how_they_came_about(lab: Lab) -> None:
    """A response records whether it was immediate, and what was measured when the request arrived."""
    toy = lab.start()
    lab.machine.measure = lambda _machine, _request: 7
    lab.ask(1)
    toy.on_request = lambda _number: ()
    lab.ask(2)
    toy.on_packet = lambda _text: (Reply(2, ANSWER),)
    lab.machine.measure = lambda _machine, _request: 0
    lab.deliver("p")
    lab.run(1.0)

    told = [
        (answer.response, answer.immediate, answer.free_before)
        for answer in lab.responses
        if answer is not None
    ]
    assert told == [(ANSWER, True, 7), (ANSWER, False, 7)]


def test_a_client_is_heard_before_it_hears(lab: Lab) -> None:
    """A client's next request is handled only after all effects of its first response."""
    toy = lab.start()
    order: list[str] = []

    def reply(number: int) -> tuple[Effect, ...]:
        order.append(f"request {number}")
        return (Reply(number, ANSWER), Report(Level.INFO, "told"))

    def again(_answered: object) -> None:
        if len(order) < 4:
            lab.machine.ask(2, REQUEST, lambda _: None)

    toy.on_request = reply
    lab.machine.on_report = lambda _machine, report: order.append(report.event)
    lab.machine.ask(1, REQUEST, again)
    lab.run(1.0)

    assert order == ["request 1", "told", "request 2", "told"]


def test_the_identity_is_synced(lab: Lab) -> None:
    """The identity survives a power failure right after the first start."""
    first = lab.start().identity
    lab.machine.lose_power()

    assert lab.start().identity == first


def test_a_look_at_a_node_lets_no_time_pass(lab: Lab) -> None:
    """The node sees the time of its last input, also after a commit that ended later."""
    toy = lab.start()
    writes = {1: [remembered("a", Durability.HOST)]}
    toy.on_request = lambda number: (*writes.get(number, ()), Reply(number, ANSWER))
    lab.ask(1)
    lab.run(30.0)
    lab.machine.show(GetStatus())

    assert toy.asked_at[0] == toy.asked_at[1]
