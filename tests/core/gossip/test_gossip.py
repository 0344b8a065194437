"""Clusters of daemons: failures, refutations, partitions, duplicates, leaves, pushes and anti-entropy."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable
from dataclasses import replace
from random import Random
from typing import TYPE_CHECKING, TypeAlias

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from ring.address import Family
from ring.ring import Peer, Run, Token
from weaveipam.core.gossip.gossip import (
    MEMBERS_MAX,
    NAME_REPORT_INTERVAL_S,
    TRANSMISSIONS_MIN,
    Digest,
    Gossip,
    Reconcile,
)
from weaveipam.core.gossip.member_digest import PLACES
from weaveipam.core.gossip.settings import GossipSettings
from weaveipam.core.protocol import codec
from weaveipam.core.protocol.effects import Level, Report, SendMessage
from weaveipam.core.protocol.messages import Header
from weaveipam.core.protocol.messages.anti_entropy import Ownership
from weaveipam.core.protocol.messages.identity import PresenceQuery
from weaveipam.core.protocol.messages.membership import Ack, FreeHint, Ping, Rumour
from weaveipam.core.protocol.values import Endpoint, MemberState, RingId

if TYPE_CHECKING:
    from tests.core.gossip.conftest import Network

MakeNetwork: TypeAlias = "Callable[..., Network]"

ALIVE, SUSPECT, DEAD, LEFT = MemberState
V4 = RingId("default", Family.V4)
ME, HIM = Peer("me", 5), Peer("him", 5)
HERE, THERE, ELSEWHERE = (Endpoint(f"192.0.2.{index}", 6783) for index in (1, 2, 3))
DIGEST = Digest(7)
HIS = Header(b"cluster1", HIM, THERE)


def gossip() -> Gossip:
    """A daemon, at 100 s."""
    return Gossip(ME, HERE, GossipSettings(), Random(1), 100.0)


def ownership(start: int, runs: int = 1) -> Ownership:
    """Statements about some addresses from `start` on."""
    token = Token(0, 1)
    return Ownership(V4, tuple(Run(start + 2 * n, start + 2 * n + 1, token, ME, ME) for n in range(runs)))


# Deaths and false suspicions


@pytest.mark.slow
@pytest.mark.parametrize(("count", "loss", "seconds"), [(5, 0.0, 10), (10, 0.1, 15), (50, 0.05, 20)])
def test_all_members_detect_a_failure(
    make_network: MakeNetwork, count: int, loss: float, seconds: float
) -> None:
    """All members declare a failed one dead within the round, the suspicion time and some rumours."""
    network = make_network(1, loss=loss)
    names = network.cluster(count)
    network.run(5)
    network.kill(names[3])

    passed = network.run(seconds, lambda: network.all_see(DEAD, [names[3]]))

    assert network.settings.suspicion_s(count, 3) < passed < seconds


def test_a_failure_is_detected_quickly_on_one_host(make_network: MakeNetwork) -> None:
    """With the settings for tests three members detect a failure within two seconds."""
    network = make_network(1, preset="test", delay_s=0.0002)
    names = network.cluster(3)
    network.run(2)
    network.kill(names[0])

    assert network.run(2, lambda: network.all_see(DEAD, names[:1])) < 2


@pytest.mark.slow
@pytest.mark.parametrize(("count", "loss"), [(5, 0.1), (10, 0.1), (30, 0.1), (5, 0.2)])
def test_lost_packets_cause_no_failures(make_network: MakeNetwork, count: int, loss: float) -> None:
    """With lost packets, helpers and refutations prevent wrong failures for two minutes."""
    network = make_network(1, loss=loss, streams=False)
    names = network.cluster(count)
    network.run(120)

    assert network.reported("suspicion-refuted") != []
    assert network.reported("member-dead") == []
    assert all(network.hosts[name].gossip.members.alive() for name in names)


@pytest.mark.slow
@pytest.mark.parametrize("deaf", [False, True])
def test_slow_members_are_not_taken_for_dead(make_network: MakeNetwork, *, deaf: bool) -> None:
    """Members that occasionally pause for up to 5 s are not declared dead."""
    network = make_network(1)
    names = network.cluster(15)
    well_from = dict.fromkeys(names[:5], network.now)
    for _ in range(100):
        name = network.rng.choice(names[:5])
        if well_from[name] <= network.now:
            seconds = network.rng.uniform(1, 5)
            network.slow(name, seconds, deaf=deaf)
            well_from[name] = network.now + seconds + 1
        network.run(2 * network.rng.random())
    network.run(10)

    assert network.reported("suspicion-refuted") != []
    assert network.reported("member-dead") == []
    assert network.all_see(ALIVE, names)


def test_a_stall_is_reported_now_and_then(make_network: MakeNetwork) -> None:
    """A daemon reports stalls and clock jumps at most once a minute."""
    network = make_network(1)
    names = network.cluster(3)
    network.run(5)
    for seconds in (3, 5, 4):
        network.slow(names[0], seconds)
        network.run(10)
    network.run(60)
    told = [dict(report.fields)["longest_s"] for _, report in network.reported("stalled")]

    assert {names[0]} == {name for name, _ in network.reported("stalled")}
    assert len(told) == 2
    assert [2 <= float(str(told[0])) <= 3, 4 <= float(str(told[1])) <= 5] == [True, True]
    assert network.reported("member-dead") == []


def test_a_late_beginning_is_no_stall() -> None:
    """A daemon that begins to gossip long after it started, as it waited for a cluster, reports no stall."""
    mine = gossip()

    assert not any(isinstance(effect, Report) for effect in mine.wake(DIGEST, 500.0))


@pytest.mark.slow
def test_helpers_prevent_suspicions(make_network: MakeNetwork) -> None:
    """Without helpers, the same packet loss causes several times as many suspicions."""
    suspects = []
    for helpers in (3, 0):
        network = make_network(1, loss=0.1, streams=False)
        network.settings = GossipSettings(helpers=helpers)
        network.cluster(10)
        network.run(60)
        suspects.append(len(network.reported("suspicion-refuted")))

    assert suspects[1] > 4 * suspects[0]


def test_streams_prevent_suspicions(make_network: MakeNetwork) -> None:
    """A member that is reachable only by stream is not suspected, because it acks the ping by stream."""
    network = make_network(1, loss=1.0)
    names = network.cluster(5)
    network.run(30)

    assert network.reported("member-suspect") == []
    assert network.all_see(ALIVE, names)
    network.streams = False
    assert network.run(30, lambda: network.reported("member-suspect") != []) < 30


def test_a_wrong_suspicion_is_refuted(make_network: MakeNetwork) -> None:
    """A wrongly suspected member refutes, and nobody declares it dead."""
    network = make_network(1)
    names = network.cluster(5)
    network.run(2)
    accused = network.hosts[names[0]].gossip.members.me.rumour()
    network._hear(
        names[1],
        network._header(names[2]),
        [Rumour(accused.peer, accused.endpoint, SUSPECT, accused.refutation)],
    )
    network.run(6)

    assert network.all_see(ALIVE, names)
    assert network.hosts[names[0]].gossip.members.me.refutation == accused.refutation + 1
    assert [names[0]] == [name for name, _ in network.reported("suspicion-refuted")]
    assert network.reported("member-dead") == []


def test_a_rumour_of_a_death_begins_a_suspicion(make_network: MakeNetwork) -> None:
    """A rumour that a live member is dead first makes it a suspect, so that it can refute."""
    network = make_network(1)
    names = network.cluster(3)
    him = network.hosts[names[0]].gossip.members.me.rumour()
    dead = Rumour(him.peer, him.endpoint, DEAD, 0)
    network._hear(names[1], network._header(names[2]), [dead])
    assert SUSPECT is network.states(names[0])[names[1]]

    network._hear(names[1], network._header(names[2]), [dead])
    assert DEAD is network.states(names[0])[names[1]]


# Partitions


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(1, 7))
@pytest.mark.parametrize(
    ("count", "side", "loss", "seconds"),
    [(2, 1, 0, 3), (10, 5, 0, 4), (10, 1, 0.1, 10), (50, 25, 0, 4), (50, 1, 0, 4)],
)
def test_members_return_after_a_partition(
    make_network: MakeNetwork, count: int, side: int, loss: float, seconds: float, seed: int
) -> None:
    """
    All members are alive to all within seconds after a partition heals.

    One of fifty may miss a rumour, which anti-entropy would deliver.
    """
    network = make_network(seed, loss=loss)
    names = network.cluster(count)
    network.run(2)
    network.split(names[:side])
    network.run(60)
    assert {DEAD} == {network.states(near)[far] for far in names[side:] for near in names[:side]}

    network.heal()

    def united() -> bool:
        states = [state for name in names for state in network.states(name).values()]
        return len(states) - states.count(ALIVE) <= count // 50

    assert network.run(seconds, united) < seconds


def test_members_return_at_once_on_one_host(make_network: MakeNetwork) -> None:
    """With the settings for tests three daemons are together again within a second."""
    network = make_network(2, preset="test", delay_s=0.0002)
    names = network.cluster(3)
    network.split(names[:1])
    network.run(8)
    network.heal()

    assert network.run(1, lambda: network.all_see(ALIVE, names)) < 1


# Coming and going


@pytest.mark.slow
def test_a_restart_is_known_within_seconds(make_network: MakeNetwork) -> None:
    """A dead member that starts again is alive to all of fifty within five seconds."""
    network = make_network(1, loss=0.05)
    names = network.cluster(50)
    network.kill(names[0])
    network.run(30)
    assert network.all_see(DEAD, names[:1])

    network.start(names[0], contact=names[1])

    assert network.run(5, lambda: network.all_see(ALIVE, names)) < 5


@pytest.mark.slow
def test_dead_members_are_dropped(make_network: MakeNetwork) -> None:
    """Dead members are dropped after their retention time, and rumours about them end."""
    network = make_network(1)
    network.settings = GossipSettings(remember_s=60.0)
    names = network.cluster(6)
    network.kill(names[0])
    network.run(20)
    assert network.all_see(DEAD, names[:1])
    network.start("new", contact=names[1])
    network.run(30)
    assert network.states(names[0])["new"] is DEAD

    assert network.run(90, lambda: network.states(names[0]) == {}) < 90

    late = Rumour(Peer(names[0], 1), network.hosts[names[0]].gossip.members.me.endpoint, ALIVE, 0)
    for state in (DEAD, SUSPECT, ALIVE):
        network._hear(names[1], network._header(names[2]), [replace(late, state=state)])
        network.run(60 + 90)
        assert network.states(names[0]) == {}


def test_the_table_does_not_grow_with_old_names(make_network: MakeNetwork) -> None:
    """The member table does not grow with old names, beyond the members that left recently."""
    network = make_network(1)
    network.settings = GossipSettings(remember_s=30.0)
    names = network.cluster(4)
    most = 0
    for index in range(20):
        network.start(f"pod{index}", contact=names[0])
        network.run(5)
        network.leave(f"pod{index}")
        most = max(most, *(len(network.hosts[name].gossip.members.all()) for name in names))

    assert most <= 3 + 1 + 30 / 5 + 1


def test_a_new_member_becomes_known_to_all(make_network: MakeNetwork) -> None:
    """A daemon that joins through one member soon knows all members, and all know it."""
    network = make_network(1)
    names = network.cluster(10)
    network.run(2)
    network.start("new", contact=names[4])
    network.run(10)

    assert network.all_see(ALIVE, ["new"])
    assert len(network.hosts["new"].gossip.members.alive()) == 10


def test_a_member_that_left_is_not_dead(make_network: MakeNetwork) -> None:
    """A member that left is reported dead by none, and is not pinged any more."""
    network = make_network(1)
    names = network.cluster(10)
    network.run(2)
    network.leave(names[0])
    network.run(5)
    sent = len(network.sent)
    network.run(30)

    assert network.all_see(LEFT, names[:1])
    assert network.reported("member-dead") == []
    assert network.hosts[names[0]].gossip.members.me.endpoint not in {
        tell.target for tell in network.sent[sent:]
    }


def test_a_member_can_return_after_it_left(make_network: MakeNetwork) -> None:
    """A daemon that left and starts again with the same identity refutes that it has left."""
    network = make_network(1)
    names = network.cluster(5)
    network.leave(names[0])
    network.run(5)
    network.start(names[0], contact=names[1])
    network.run(8)

    assert network.all_see(ALIVE, names)


def test_after_leaving_only_acks_are_sent() -> None:
    """A daemon that has left acks pings, but probes nobody and needs no timer."""
    mine = gossip()
    mine.receive_header(HIS, 100.0)
    (notice,) = mine.leave(101.0)

    assert SendMessage(THERE, Rumour(ME, HERE, LEFT, 0)) == notice
    assert mine.wake_at > 1e9
    assert mine.wake(DIGEST, 200.0) == []
    assert [SendMessage(THERE, Ack(1, None, 0))] == mine.receive(HIS, Ping(1, ME, 7), DIGEST, 200.0)


def test_a_daemon_that_left_is_not_in_its_own_table() -> None:
    """A daemon that has left is absent from its own table, as it is from the tables of all others."""
    mine = gossip()
    mine.receive_header(HIS, 100.0)
    mine.leave(101.0)
    mine.receive_rumour(HIS, Rumour(ME, HERE, DEAD, 3), 102.0)

    assert (HIM,) == tuple(rumour.peer for rumour in mine.member_digest.share(0, PLACES).rumours)
    assert mine.member_digest.count(0, PLACES) == 1
    assert mine.member_digest.fingerprint == codec.member_digest(HIM, THERE, 0, b"")[1]


def test_a_new_identity_replaces_the_earlier_one(make_network: MakeNetwork) -> None:
    """All members see a daemon's new identity as alive, and its earlier identity as dead."""
    network = make_network(1)
    names = network.cluster(6)
    network.run(2)
    network.kill(names[0])
    network.run(0.5)
    network.start(names[0], 2, contact=names[1])
    network.run(6)

    assert network.all_see(ALIVE, names[:1])
    assert {DEAD} == {network.hosts[name].gossip.members.state_of(Peer(names[0], 1)) for name in names[1:]}
    assert network.reported("name-in-use") == []


def test_a_restart_with_a_new_address_is_found(make_network: MakeNetwork) -> None:
    """All members see an identity as alive at its new endpoint, once the old endpoint is dead."""
    network = make_network(1)
    names = network.cluster(4)
    network.run(2)
    network.kill(names[0])
    network.start(names[0], contact=names[1], at="moved")
    network.run(60)

    seen_as = {network.hosts[name].gossip.members.get(names[0]) for name in names[1:]}
    assert {(ALIVE, "moved.example")} == {
        (member.state, member.endpoint.host) for member in seen_as if member is not None
    }


# Namesakes


def test_both_daemons_report_a_duplicate_name(make_network: MakeNetwork) -> None:
    """Two daemons with the same name each report it once, and do not reply to each other forever."""
    network = make_network(1)
    names = network.cluster(4)
    network.start(names[0], 9, contact=names[1], at="namesake")
    network.run(20)
    reports = network.reported("name-in-use")

    assert sorted([names[0], "namesake"]) == sorted(name for name, _ in reports)
    assert {Level.ERROR} == {report.level for _, report in reports}
    for _, report in reports:
        assert {names[0], "namesake"} <= set(re.findall(r"[\w-]+", str(dict(report.fields)["detail"])))
    assert len(network.sent) < 20 * 5 * 12


@pytest.mark.parametrize("other", [Peer("me", 4), Peer("me", 6), ME])
def test_packets_with_this_name_are_reported(other: Peer) -> None:
    """A daemon reports its name at another endpoint at most once a minute."""
    mine = gossip()
    header = Header(b"cluster1", other, ELSEWHERE)
    effects = [*mine.receive_header(header, 100.0), *mine.receive_header(header, 100.1)]
    later = mine.receive_header(header, 101.0 + NAME_REPORT_INTERVAL_S)

    assert ["name-in-use"] == [effect.event for effect in effects if isinstance(effect, Report)]
    assert SendMessage(ELSEWHERE, Rumour(ME, HERE, ALIVE, 0)) in effects
    assert (other == ME) == any(
        isinstance(effect, SendMessage) and isinstance(effect.message, PresenceQuery) for effect in effects
    )
    assert ["name-in-use"] == [effect.event for effect in later if isinstance(effect, Report)]


def test_rumours_of_a_duplicate_are_not_answered() -> None:
    """A daemon does not reply to its duplicate's rumours, or the two would refute each other forever."""
    mine = gossip()
    clone = Header(b"cluster1", ME, ELSEWHERE)

    assert mine.receive(clone, Rumour(ME, ELSEWHERE, ALIVE, 9), DIGEST, 100.0) == []


def test_a_rumour_of_a_newer_identity_is_reported() -> None:
    """A rumour of a newer identity with this daemon's name at another endpoint is only reported."""
    mine = gossip()
    report, word = mine.receive(HIS, Rumour(Peer("me", 6), ELSEWHERE, ALIVE, 0), DIGEST, 100.0)

    assert isinstance(report, Report)
    assert SendMessage(ELSEWHERE, Rumour(ME, HERE, ALIVE, 0)) == word
    assert (Level.ERROR, "name-in-use") == (report.level, report.event)
    assert mine.members.me.peer == ME


def test_a_rumour_of_the_earlier_identity_is_corrected() -> None:
    """A daemon replies to a rumour about its earlier identity with its current identity."""
    mine = gossip()

    assert [SendMessage(THERE, Rumour(ME, HERE, ALIVE, 0))] == mine.receive(
        HIS, Rumour(Peer("me", 4), HERE, ALIVE, 3), DIGEST, 100.0
    )


def test_own_packets_are_ignored() -> None:
    """A daemon ignores its own packets, which can come back to it."""
    assert gossip().receive_header(Header(b"cluster1", ME, HERE), 100.0) == []


# Single packets


def test_a_ping_for_another_identity_gets_no_ack() -> None:
    """A ping for another identity gets no ack, but a rumour about the daemon at this endpoint."""
    for target in (Peer("me", 4), Peer("other", 5)):
        assert [SendMessage(THERE, Rumour(ME, HERE, ALIVE, 0))] == gossip().receive(
            HIS, Ping(1, target, 7), DIGEST, 100.0
        )


def test_an_old_suspicion_is_corrected() -> None:
    """The reply to a suspicion that was already refuted is the refutation."""
    mine = gossip()
    accusation = Rumour(ME, HERE, SUSPECT, 0)
    first = mine.receive(HIS, accusation, DIGEST, 100.0)
    second = mine.receive(HIS, accusation, DIGEST, 100.1)

    assert SendMessage(THERE, Rumour(ME, HERE, ALIVE, 1)) == first[0]
    assert [first[0]] == second


@pytest.mark.parametrize("state", [SUSPECT, DEAD])
def test_a_suspect_that_sends_a_packet_is_pinged(state: MemberState) -> None:
    """A suspect that sends a packet gets a ping and, once, the rumour. It stays suspect until it refutes."""
    mine = gossip()
    mine.receive(HIS, Rumour(HIM, THERE, state, 0), DIGEST, 100.0)

    effects = [*mine.receive_header(HIS, 100.0), *mine.receive_header(HIS, 100.1)]
    woken = mine.wake(DIGEST, mine.wake_at)

    assert [SendMessage(THERE, Rumour(HIM, THERE, state, 0))] == effects
    assert {THERE} == {effect.target for effect in woken if isinstance(effect, SendMessage)}
    assert state is mine.members.state_of(HIM)


def test_an_earlier_identity_gets_the_newer_one() -> None:
    """A packet from an earlier identity changes nothing, and its sender is told of the newer identity."""
    mine = gossip()
    mine.receive_header(HIS, 100.0)

    assert [SendMessage(ELSEWHERE, Rumour(HIM, THERE, ALIVE, 0))] == mine.receive_header(
        Header(b"cluster1", Peer("him", 4), ELSEWHERE), 101.0
    )


def test_an_unknown_sender_becomes_a_member() -> None:
    """An unknown sender becomes a member and is reported, and other members learn of it."""
    mine = gossip()
    (report,) = mine.receive_header(HIS, 100.0)

    assert isinstance(report, Report)
    assert report.event == "member-joined"
    assert [HIM] == [member.peer for member in mine.members.alive()]
    assert Rumour(HIM, THERE, ALIVE, 0) in mine.piggyback(1000)
    assert mine.receive_header(HIS, 101.0) == []


def test_the_latest_hints_are_stored() -> None:
    """A daemon stores the latest hints that arrive with pings and acks."""
    mine = gossip()
    mine.receive_header(HIS, 100.0)
    few, many = ((FreeHint("default", Family.V4, bucket),) for bucket in (3, 9))

    mine.receive(HIS, Ping(1, ME, 7, few), DIGEST, 100.0)
    assert few == mine.members.hints_of(HIM)

    mine.receive(HIS, Ack(1, HIM, 7, many), DIGEST, 101.0)
    assert many == mine.members.hints_of(HIM)


# Anti-entropy


def test_different_fingerprints_start_anti_entropy() -> None:
    """Different fingerprints start anti-entropy, at most once per interval."""
    mine = gossip()
    times = []
    for eighth in range(10):
        effects = mine.receive(HIS, Ping(1, ME, 8), DIGEST, 100 + eighth / 8)
        times += [eighth for effect in effects if effect == Reconcile(HIM, THERE)]

    assert [0, 2, 4, 6, 8] == times


def test_equal_fingerprints_start_no_exchange() -> None:
    """Equal fingerprints start no exchange. Nor do acks, so only the daemon that was pinged begins one."""
    mine = gossip()
    answer = mine.receive(HIS, Ping(1, ME, DIGEST.fingerprint), DIGEST, 100.0)

    assert not any(isinstance(effect, Reconcile) for effect in answer)
    assert mine.receive(HIS, Ack(1, HIM, 8), DIGEST, 100.0) == []


def test_anti_entropy_finds_a_lost_push(make_network: MakeNetwork) -> None:
    """Anti-entropy delivers a lost push within a few rounds."""
    network = make_network(1)
    names = network.cluster(3)
    network.run(1)
    network.hosts[names[0]].known[ownership(1)] = network.now
    network.run(4)

    assert all(host.reconciles for host in network.hosts.values())


# Pushes and packets


@pytest.mark.slow
@pytest.mark.parametrize(("loss", "copies_max"), [(0.0, 12.5), (0.05, 12.5), (0.25, 20.5)])
def test_a_push_reaches_fifty_members(make_network: MakeNetwork, loss: float, copies_max: float) -> None:
    """A push reaches fifty members in 0.4 s, with twelve copies per member, or twenty under heavy loss."""
    network = make_network(1, loss=loss)
    names = network.cluster(50)
    network.run(3)
    started = network.now
    network.push(names[0], ownership(1))
    network.run(2)

    times = [host.known[ownership(1)] - started for host in network.hosts.values()]
    copies = sum(ownership(1) in packet.messages for packet in network.sent)
    assert max(times) <= 0.4
    assert copies <= 50 * copies_max


@pytest.mark.parametrize(("rumours", "packets"), [(1, 4), (17, 8), (60, 16), (500, 16)])
def test_bursts_grow_with_the_number_of_rumours(rumours: int, packets: int) -> None:
    """A burst goes to four members, or to up to sixteen if many rumours are waiting."""
    mine = gossip()
    for index in range(100):
        mine.receive_header(Header(b"cluster1", Peer(f"n{index}", 1), THERE), 100.0)
    while mine.piggyback(1300):
        pass
    for index in range(rumours):
        mine.receive_rumour(HIS, Rumour(Peer(f"n{index % 100}", 2 + index), THERE, ALIVE, 0), 100.0)

    told = [
        effect
        for effect in mine.wake(DIGEST, 100.0)
        if isinstance(effect, SendMessage) and isinstance(effect.message, Rumour)
    ]

    assert len(told) == packets
    assert mine.wake(DIGEST, 100.0) == []


def test_rumours_count_dead_members_too() -> None:
    """After many failures a rumour is sent as often as before, for members that come back."""
    mine = gossip()
    for index in range(20):
        mine.receive_rumour(HIS, Rumour(Peer(f"n{index}", 1), ELSEWHERE, DEAD, 0), 100.0)
    news = Rumour(HIM, THERE, ALIVE, 1)
    mine.receive_rumour(HIS, news, 100.0)

    assert [news in mine.piggyback(1300) for _ in range(10)] == [True] * 8 + [False] * 2


def test_each_of_many_rumours_is_sent_less_often() -> None:
    """When there are many rumours, each is sent less often, and anti-entropy delivers the rest."""
    mine = gossip()
    names = [f"n{index}" for index in range(1000)]
    for name in names:
        mine.receive_rumour(HIS, Rumour(Peer(name, 1), ELSEWHERE, ALIVE, 0), 100.0)
    told: Counter[str] = Counter()
    while packet := mine.piggyback(1300):
        told.update(message.peer.name for message in packet if isinstance(message, Rumour))

    assert min(told[name] for name in names) == TRANSMISSIONS_MIN
    assert told.total() < 1000 * GossipSettings().retransmissions(1000) / 2
    news = Rumour(HIM, THERE, ALIVE, 1)
    mine.receive_rumour(HIS, news, 100.0)
    assert [news in mine.piggyback(1300) for _ in range(17)] == [True] * 16 + [False]


def test_new_names_in_bulk_are_not_spread() -> None:
    """Of rumours that arrive in bulk, a daemon spreads only those about known members."""
    mine = gossip()
    known = Rumour(HIM, THERE, ALIVE, 0)
    mine.receive_rumour(HIS, known, 100.0)
    while mine.piggyback(1300):
        pass
    told = [known, replace(known, refutation=1), Rumour(Peer("new", 1), ELSEWHERE, ALIVE, 0)]
    for rumour in told:
        mine.receive_rumour(HIS, rumour, 100.0, bulk=True)

    assert ALIVE is mine.members.state_of(Peer("new", 1))
    assert mine.piggyback(1300) == (replace(known, refutation=1),)


def test_a_push_is_due_at_once() -> None:
    """A push is due immediately, and goes to live members."""
    mine = gossip()
    mine.receive_header(HIS, 100.0)
    mine.push(ownership(1))

    assert mine.wake_at <= 100.0
    assert SendMessage(THERE, ownership(1)) in mine.wake(DIGEST, 100.0)


@given(
    members=st.integers(0, 40),
    pushes=st.lists(st.integers(1, 40), max_size=8),
    budgets=st.lists(st.integers(-50, 1400)),
)
@settings(max_examples=50, deadline=None)  # a shared machine may be slow now and then
def test_added_messages_fit_into_the_packet(members: int, pushes: list[int], budgets: list[int]) -> None:
    """Messages that are added to a packet never exceed the available room."""
    mine = gossip()
    for index in range(members):
        mine.receive_header(
            Header(b"cluster1", Peer(f"n{index}", 1), Endpoint("h" * (1 + index), 6783)), 100.0
        )
    for index, runs in enumerate(pushes):
        mine.push(ownership(1000 * index, runs))

    for budget in budgets:
        assert sum(map(codec.encoded_size, mine.piggyback(budget))) <= max(0, budget)


def test_ownership_gets_half_of_a_packet() -> None:
    """Rumours take at most half of a packet while pushes are in progress, and may fill it otherwise."""
    mine = gossip()
    for index in range(100):
        mine.receive_header(Header(b"cluster1", Peer(f"n{index}", 1), THERE), 100.0)

    def rumours_bytes() -> int:
        return sum(
            codec.encoded_size(message) for message in mine.piggyback(1000) if isinstance(message, Rumour)
        )

    assert 900 < rumours_bytes() <= 1000

    mine.push(ownership(1, 20))

    assert 400 < rumours_bytes() <= 500
    assert ownership(1, 20) in mine.piggyback(1000)


def test_a_quiet_cluster_sends_little(make_network: MakeNetwork) -> None:
    """In a quiet cluster, each member sends one ping and one ack per round, without rumours."""
    network = make_network(1)
    network.cluster(10)
    network.run(30)
    before = len(network.sent)
    network.run(10)
    sent = network.sent[before:]

    assert all(len(packet.messages) == 1 for packet in sent)
    assert len(sent) == pytest.approx(10 * 10 * 2, rel=0.15)
    assert max(len(packet.data) for packet in sent) < 120


@pytest.mark.slow
def test_a_seed_repeats_a_run(make_network: MakeNetwork) -> None:
    """Two runs with one seed send the same packets at the same times."""
    runs = []
    for _ in range(2):
        network = make_network(3, loss=0.1)
        network.cluster(8)
        network.run(30)
        runs.append([(packet.sent_at, packet.data) for packet in network.sent])

    assert runs[0] == runs[1]


@pytest.mark.slow
def test_the_number_of_members_is_limited() -> None:
    """Rumours about names beyond the member limit are ignored and reported. Known members stay."""
    one = gossip()
    for number in range(MEMBERS_MAX):
        one.receive_rumour(HIS, Rumour(Peer(f"n{number}", 1), THERE, ALIVE, 0), 100.0)
    told = one.receive_rumour(HIS, Rumour(Peer("more", 1), THERE, ALIVE, 0), 100.0)

    assert ["members-full"] == [effect.event for effect in told if isinstance(effect, Report)]
    assert one.members.known_count == MEMBERS_MAX
    assert one.members.get("more") is None
    one.receive_rumour(HIS, Rumour(Peer("n0", 2), THERE, ALIVE, 0), 100.0)
    assert one.members.get("n0").peer == Peer("n0", 2)  # type: ignore[union-attr] # known


@pytest.mark.slow
def test_dead_members_leave_room_for_new_ones() -> None:
    """New members are accepted, however many have died recently."""
    one = gossip()
    one.wake(DIGEST, 100.0)
    for number in range(MEMBERS_MAX):
        state = ALIVE if number % 4 == 0 else DEAD
        one.receive_rumour(HIS, Rumour(Peer(f"n{number}", 1), THERE, state, 0), 100.0)
    one.wake(DIGEST, 100.1)
    one.receive_rumour(HIS, Rumour(Peer("more", 1), THERE, ALIVE, 0), 100.2)

    assert one.members.get("more") is not None
    assert one.members.alive_count == MEMBERS_MAX // 4 + 1
