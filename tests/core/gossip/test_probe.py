"""Rounds, helpers, suspicions, and pings of dead members."""

from __future__ import annotations

from dataclasses import replace
from itertools import pairwise
from math import inf
from random import Random

import pytest

from ring.ring import Peer
from weaveipam.core.gossip.members import Members
from weaveipam.core.gossip.probe import (
    GRACE_ROUNDS,
    HEALING_PROBES_MAX,
    RELAYS_MAX,
    Digest,
    FailureDetector,
)
from weaveipam.core.gossip.settings import GossipSettings
from weaveipam.core.protocol.effects import SendMessage
from weaveipam.core.protocol.messages import Header
from weaveipam.core.protocol.messages.membership import Ack, Ping, PingRequest, Rumour
from weaveipam.core.protocol.values import Endpoint, MemberState

ALIVE, SUSPECT, DEAD, LEFT = MemberState
SETTINGS = GossipSettings()
DIGEST = Digest(7)
ME = Peer("me", 1)
HERE = Endpoint("192.0.2.99", 6783)


def endpoint(index: int) -> Endpoint:
    """The endpoint of the member with this number."""
    return Endpoint(f"192.0.2.{index}", 6783)


class Prober:
    """A failure detector with its table, driven by hand from 100 s on."""

    def __init__(self, count: int, seed: int = 1) -> None:
        self.now = 100.0
        self.members = Members(ME, HERE, self.now)
        self.probe = FailureDetector(self.members, SETTINGS, Random(seed), self.now)
        for index in range(count):
            self.hear(index, ALIVE)

    def hear(self, index: int, state: MemberState, refutation: int = 0) -> None:
        """Apply a rumour about the member with this number."""
        rumour = Rumour(Peer(f"n{index}", 1), endpoint(index), state, refutation)
        change = self.members.hear(rumour, self.now)
        assert change is not None
        self.probe.note(change, self.now)

    def wake(self) -> list[SendMessage]:
        """Go to the next deadline, and do what is due. Returns pings and requests."""
        self.now = max(self.now, self.probe.wake_at)
        self.probe.detect_stall(self.now)
        for verdict in self.probe.verdicts(self.now):
            change = self.members.hear(verdict, self.now)
            if change is None:
                self.probe.suspicions.confirm(verdict.peer.name, verdict.accuser, self.now)
            else:
                self.probe.note(change, self.now, verdict.accuser)
        return self.probe.pings(DIGEST, self.now)

    def ack(self, tells: list[SendMessage]) -> None:
        """Acks every ping."""
        for tell in tells:
            if isinstance(tell.message, Ping):
                self.probe.receive_ack(Ack(tell.message.probe, tell.message.target, 7), self.now)

    def pinged(self, rounds: int) -> list[str]:
        """Returns the members that are pinged in this many wake-ups. All of them ack."""
        names = []
        for _ in range(rounds):
            tells = self.wake()
            names += [tell.message.target.name for tell in tells if isinstance(tell.message, Ping)]
            self.ack(tells)
        return names

    def state(self, index: int) -> MemberState:
        """The state of the member with this number."""
        member = self.members.get(f"n{index}")
        assert member is not None
        return member.state


def test_each_member_is_probed_once_a_traversal() -> None:
    """Each member is probed once per traversal, and the next traversal has a different order."""
    prober = Prober(8)
    first, second = prober.pinged(8), prober.pinged(8)

    assert sorted(first) == sorted(second) == [f"n{index}" for index in range(8)]
    assert first != second


def test_a_returning_member_is_probed_once_a_traversal() -> None:
    """A member that dies and returns while it waits for its turn is still probed once per traversal."""
    prober = Prober(6)
    prober.pinged(1)
    for state, refutation in ((DEAD, 0), (ALIVE, 1), (DEAD, 1), (ALIVE, 2)):
        for index in range(6):
            prober.hear(index, state, refutation)
    prober.probe.pings(DIGEST, prober.now)  # those that came back are looked for besides
    names = prober.probe._order

    assert sorted(set(names)) == sorted(names)


def test_rounds_keep_their_interval() -> None:
    """Rounds are a second apart, a tenth more or less."""
    prober = Prober(3)
    times = []
    for _ in range(50):
        prober.ack(prober.wake())
        times.append(prober.now)

    assert all(0.9 <= later - earlier <= 1.1 for earlier, later in pairwise(times))
    assert len(set(times)) == 50


def test_a_missing_ack_leads_to_a_suspicion() -> None:
    """A member that does not ack is pinged again, also by three helpers, and is suspect after the round."""
    prober = Prober(6)
    (tell,) = prober.wake()
    ping, started = tell.message, prober.now
    assert isinstance(ping, Ping)

    *requests, again, direct = prober.wake()

    assert prober.now == pytest.approx(started + 0.3)
    assert {PingRequest(ping.probe, ping.target, tell.target)} == {request.message for request in requests}
    assert len({request.target for request in requests} - {tell.target}) == 3
    assert tell == again
    assert SendMessage(tell.target, replace(ping, stream=True), stream=True) == direct

    prober.wake()

    assert 0.9 <= prober.now - started <= 1.1
    assert SUSPECT is prober.state(int(ping.target.name[1:]))


def test_both_pings_carry_the_suspicion() -> None:
    """Both pings of a suspect carry the suspicion, because the first datagram may be lost."""
    prober = Prober(6)
    for index in range(6):
        prober.hear(index, SUSPECT)
    first = prober.wake()

    assert 2 == len(first)
    assert set(first) < set(prober.wake())


def test_acks_of_one_ping_count_once() -> None:
    """Several late acks of one ping improve the daemon's own health once."""
    prober = Prober(20)
    tells: list[SendMessage] = []
    while prober.probe.health < 4:
        tells += prober.wake()
    pings = [tell.message for tell in tells if isinstance(tell.message, Ping)]
    target = pings[0].target
    first, *_, last = sorted({ping.probe for ping in pings if ping.target == target})
    for number, health in ((first, 3), (first, 3), (last, 2), (first, 2), (last, 2)):
        prober.probe.receive_ack(Ack(number, target, 7), prober.now)
        assert health == prober.probe.health


@pytest.mark.parametrize("wrong", ["probe", "subject"])
def test_other_acks_do_not_count(wrong: str) -> None:
    """An ack with another number, or of another identity, does not end the probe."""
    prober = Prober(1)
    (tell,) = prober.wake()
    ping = tell.message
    assert isinstance(ping, Ping)
    ack = Ack(ping.probe, ping.target, 7)
    prober.probe.receive_ack(
        replace(ack, probe=99) if wrong == "probe" else replace(ack, subject=Peer("n0", 2)), prober.now
    )
    prober.wake()
    prober.wake()

    assert SUSPECT is prober.state(0)


def test_a_late_ack_still_counts() -> None:
    """A late ack, direct or relayed, ends the probe even after helpers were asked."""
    prober = Prober(4)
    tells = prober.wake()
    prober.wake()
    prober.ack(tells)
    prober.wake()

    assert [ALIVE] * 4 == [prober.state(index) for index in range(4)]


def test_the_accuser_pings_a_suspect_in_each_round() -> None:
    """The accuser pings a suspect in each round, with the suspicion, until the member is dead."""
    prober = Prober(8)
    accusation = Rumour(Peer("n0", 1), endpoint(0), SUSPECT, 0)
    told: list[float] = []
    while prober.state(0) is not DEAD:
        tells = prober.wake()
        told += [prober.now for tell in tells if tell == SendMessage(endpoint(0), accusation)]
        prober.ack([tell for tell in tells if tell.target != endpoint(0)])

    assert len(set(told)) >= 4
    assert all(later - earlier <= 1.1 * (1 + SETTINGS.health_max) for earlier, later in pairwise(told))
    assert SETTINGS.suspicion_s(9, 0) == pytest.approx(prober.now - told[0])


def test_a_refutation_ends_the_suspicion() -> None:
    """A member that has refuted a suspicion is not declared dead at that suspicion's deadline."""
    prober = Prober(1)
    prober.hear(0, SUSPECT)
    prober.hear(0, ALIVE, 1)
    prober.pinged(20)

    assert ALIVE is prober.state(0)


def test_members_that_left_are_not_pinged() -> None:
    """Members that have left are not pinged, either in rounds or on request."""
    prober = Prober(2)
    prober.hear(0, LEFT)
    prober.probe.ping_soon("n0", prober.now)

    assert set(prober.pinged(30)) == {"n1"}


def test_dead_members_are_pinged_now_and_then() -> None:
    """While others are alive, one of ten rounds pings a dead member, with the rumour of its death."""
    prober = Prober(2)
    prober.hear(0, DEAD)
    tells: list[SendMessage] = []
    for _ in range(100):
        woken = prober.wake()
        prober.ack(woken)
        tells += woken

    dead = [tell.message for tell in tells if tell.target == endpoint(0)]

    assert sum(isinstance(message, Ping) for message in dead) == 10
    assert dead.count(Rumour(Peer("n0", 1), endpoint(0), DEAD, 0)) == 10


def test_a_lone_daemon_pings_a_dead_member_each_round() -> None:
    """A daemon without any live member pings a dead member in each round."""
    prober = Prober(3)
    for index in range(3):
        prober.hear(index, DEAD)

    assert len(prober.pinged(10)) == 10


@pytest.mark.parametrize(("count", "expected"), [(3, 2), (10, 4), (200, HEALING_PROBES_MAX)])
def test_a_returning_member_starts_a_search_for_others(count: int, expected: int) -> None:
    """When a dead member returns, the members on one side of a partition together ping all dead members."""
    prober = Prober(count)
    for index in range(count):
        prober.hear(index, DEAD)
    if count == 10:
        for index in range(100, 150):
            prober.hear(index, ALIVE)

    prober.hear(0, ALIVE, 1)

    assert len({tell.target for tell in prober.probe.pings(DIGEST, prober.now)} - {endpoint(0)}) == expected


def test_a_new_member_joins_the_present_traversal() -> None:
    """A new member joins the current traversal, and is pinged before any member is pinged twice."""
    prober = Prober(6)
    prober.pinged(2)
    prober.hear(6, ALIVE)

    assert "n6" in prober.pinged(5)


def test_a_stalled_daemon_suspects_nobody() -> None:
    """After a long stall, a daemon does not count missing acks and refutations."""
    prober = Prober(3)
    prober.hear(0, SUSPECT)
    prober.wake()
    prober.now += 60

    prober.wake()

    assert [SUSPECT, ALIVE, ALIVE] == [prober.state(index) for index in range(3)]


def test_a_stall_extends_only_earlier_suspicions() -> None:
    """A suspicion that began before the stall was noticed has its normal time."""
    prober = Prober(3)
    prober.wake()
    prober.now += 60
    prober.hear(0, SUSPECT)
    suspected = prober.now

    while prober.state(0) is SUSPECT:
        prober.ack(prober.wake())

    assert prober.now - suspected == pytest.approx(SETTINGS.suspicion_s(4, 0))


@pytest.mark.parametrize(("lost", "lossy"), [(0.0, False), (0.05, False), (0.25, True), (1.0, True)])
def test_missed_acks_show_packet_loss(lost: float, lossy: bool) -> None:
    """A loss of a quarter is noticed most of the time, and one of a twentieth hardly ever."""
    prober, rng = Prober(30), Random(7)
    said = []
    for _ in range(600):
        tells = prober.wake()
        arrived = rng.random() > lost and rng.random() > lost
        prober.ack([tell for tell in tells if arrived or tell.stream])
        said.append(prober.probe.lossy)

    assert (sum(said) > len(said) / 2) is lossy


def test_missed_acks_of_dead_members_do_not_count() -> None:
    """Missed acks of members that neither helpers nor streams reach do not count as packet loss."""
    prober = Prober(30)
    for _ in range(100):
        prober.wake()

    assert not prober.probe.lossy


def test_a_helper_relays_an_ack_once() -> None:
    """A helper pings with its own sequence number, and relays the ack once with the requester's number."""
    prober = Prober(2)
    asker = Header(b"cluster1", Peer("n1", 1), endpoint(1))
    target = Peer("n0", 1)
    (tell,) = prober.probe.relay(asker, PingRequest(5, target, endpoint(0)), DIGEST, prober.now)
    assert isinstance(tell, SendMessage)
    ping = tell.message
    assert isinstance(ping, Ping)
    assert (endpoint(0), target) == (tell.target, ping.target)

    ack = Ack(ping.probe, target, 8)

    assert [SendMessage(endpoint(1), Ack(5, target, 8))] == prober.probe.receive_ack(ack, prober.now)
    assert prober.probe.receive_ack(ack, prober.now) == []


def test_the_number_of_relays_is_limited() -> None:
    """If there are too many relays, the oldest is dropped, and that is reported."""
    prober = Prober(2)
    asker = Header(b"cluster1", Peer("n1", 1), endpoint(1))
    request = PingRequest(5, Peer("n0", 1), endpoint(0))
    numbers: list[int] = []
    for _ in range(RELAYS_MAX + 1):
        tell, *reports = prober.probe.relay(asker, request, DIGEST, prober.now)
        assert isinstance(tell, SendMessage)
        assert isinstance(tell.message, Ping)
        assert bool(reports) == (len(numbers) == RELAYS_MAX)
        numbers.append(tell.message.probe)

    assert prober.probe.receive_ack(Ack(numbers[0], Peer("n0", 1), 7), prober.now) == []
    assert len(prober.probe.receive_ack(Ack(numbers[1], Peer("n0", 1), 7), prober.now)) == 1


def test_a_lone_daemon_continues_its_rounds() -> None:
    """A lone daemon continues its rounds, because members may join or come back."""
    prober = Prober(0)

    assert prober.pinged(3) == []
    assert prober.probe.wake_at < inf


def test_few_members_of_a_large_cluster_ping_a_dead_one() -> None:
    """A large cluster sends a dead member two pings a second in total, so it can recover from overload."""
    prober = Prober(400)
    prober.hear(0, DEAD)
    began = prober.now

    pings = prober.pinged(4000).count("n0")

    assert 1 < 400 * pings / (prober.now - began) < 3


def test_a_member_that_has_just_refuted_gets_a_respite() -> None:
    """For a few rounds after a member refutes, its missing acks cause no further pings and no suspicion."""
    prober = Prober(1)
    prober.hear(0, SUSPECT)
    prober.hear(0, ALIVE, refutation=1)
    ends_at = prober.now + GRACE_ROUNDS * SETTINGS.probe_interval_s
    tells: list[SendMessage] = []
    while prober.probe.wake_at < ends_at:
        tells += prober.wake()

    assert 3 <= len(tells) <= GRACE_ROUNDS + 1
    assert not prober.probe.suspicions
    for _ in range(4):
        prober.wake()
    assert prober.probe.suspicions


def test_a_late_daemon_waits_longer_for_an_ack() -> None:
    """A daemon whose timers are late waits longer for an ack before it asks helpers."""
    prober = Prober(5)
    for _ in range(10):
        prober.now = prober.probe.wake_at + 0.25
        prober.ack(prober.wake())
    while not prober.wake():
        pass
    pinged_at, patience_s = prober.now, prober.probe.lateness.round_trip_s
    while not prober.wake():
        pass

    assert patience_s > 0.5
    assert prober.now == pytest.approx(pinged_at + SETTINGS.probe_timeout_s + patience_s)
