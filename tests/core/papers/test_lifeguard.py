"""
The parts of Lifeguard that this project uses, claim by claim, and its deliberate differences.

A. Dadgar, J. Phillips, J. Currey: "Lifeguard: Local Health Awareness for More Accurate Failure Detection",
DSN 2018 workshops, arXiv 1707.00788v2.
"""

from __future__ import annotations

from dataclasses import replace
from math import log, log10
from random import Random

import pytest

from ring.ring import Peer
from weaveipam.core.gossip.gossip import Digest, Gossip
from weaveipam.core.gossip.settings import GossipSettings
from weaveipam.core.gossip.suspicions import Suspicions
from weaveipam.core.protocol.effects import SendMessage
from weaveipam.core.protocol.messages import Header
from weaveipam.core.protocol.messages.membership import Ack, Nack, Ping, PingRequest, Rumour
from weaveipam.core.protocol.values import Endpoint, MemberState

ALIVE, SUSPECT, DEAD, _ = MemberState
SETTINGS = GossipSettings()
DIGEST = Digest(0)
CLUSTER = b"cluster1"


def peer(index: int) -> Peer:
    """The member with this number. 0 is the tested one."""
    return Peer(f"m{index}", 1)


def endpoint(index: int) -> Endpoint:
    """The endpoint of the member with this number."""
    return Endpoint("192.0.2.1", 1 + index)


def header(index: int) -> Header:
    """The header of packets from the member with this number."""
    return Header(CLUSTER, peer(index), endpoint(index))


class Member:
    """The tested member, which knows some others, from 100 s on. The test plays the others."""

    def __init__(self, count: int, seed: int = 1) -> None:
        self.now = 100.0
        self.gossip = Gossip(peer(0), endpoint(0), SETTINGS, Random(seed), self.now)
        for index in range(1, count):
            self.gossip.receive_header(header(index), self.now)
        self.begun_at, self.ping = 0.0, Ping(0, peer(0), 0)
        """The start of the latest round, and its ping."""
        self.told: list[Rumour] = []
        """The rumours that the member has sent since the last check."""
        self.next_round()
        self.tell_all()

    def tell_all(self) -> list[Rumour]:
        """Sends all waiting rumours with other packets. Returns those since the last call."""
        while riding := self.gossip.piggyback(1300):
            self.told += [message for message in riding if isinstance(message, Rumour)]
        told, self.told = self.told, []
        return told

    def wake(self) -> list[SendMessage]:
        """Goes to the next deadline, and returns the messages of that time."""
        self.now = max(self.now, self.gossip.wake_at)
        tells = [effect for effect in self.gossip.wake(DIGEST, self.now) if isinstance(effect, SendMessage)]
        self.told += [tell.message for tell in tells if isinstance(tell.message, Rumour)]
        pings = [tell.message for tell in tells if isinstance(tell.message, Ping)]
        if pings and not any(ping.stream for ping in pings):  # otherwise it repeats the round's ping
            self.begun_at, self.ping = self.now, pings[0]  # the round's ping comes before pings of suspects
        return tells

    def next_round(self) -> None:
        """Goes to the start of the next round."""
        begun_at = self.begun_at
        while self.begun_at == begun_at:
            self.wake()

    def requests(self) -> list[SendMessage]:
        """Goes to the time when helpers are asked, and returns the requests."""
        while True:
            asked = [tell for tell in self.wake() if isinstance(tell.message, PingRequest)]
            if asked:
                return asked

    def ack(self) -> None:
        """Lets the target of this round ack the ping."""
        self.hear(int(self.ping.target.name[1:]), Ack(self.ping.probe, self.ping.target, 0))

    def nack(self, requests: list[SendMessage]) -> None:
        """Lets the helpers reply that they have no ack."""
        for tell in requests:
            assert isinstance(tell.message, PingRequest)
            self.hear(tell.target.port - 1, Nack(tell.message.probe))

    def hear(self, index: int, message: Ack | Nack | Ping | PingRequest | Rumour) -> list[SendMessage]:
        """Delivers a message from the member with this number, and returns the replies."""
        effects = self.gossip.receive(header(index), message, DIGEST, self.now)
        return [effect for effect in effects if isinstance(effect, SendMessage)]

    def fall_ill(self, score: int) -> None:
        """Fails this many rounds without any reply."""
        while self.gossip.health < score:
            self.wake()

    def state(self, index: int) -> MemberState:
        """The state of the member with this number, as the tested member sees it."""
        member = self.gossip.members.get(f"m{index}")
        assert member is not None
        return member.state


# IV-A: Local Health Aware Probe


def test_section_4_a_a_helper_without_an_ack_says_so_in_time() -> None:
    """If its ping is not acked, a helper sends a nack at 80 % of the probe timeout."""
    helper = Member(3)
    asked_at = helper.now
    (relayed,) = helper.hear(1, PingRequest(7, peer(2), endpoint(2)))
    assert endpoint(2) == relayed.target
    said: list[SendMessage] = []
    while not said:
        said = [tell for tell in helper.wake() if isinstance(tell.message, Nack)]

    assert [SendMessage(endpoint(1), Nack(7))] == said
    assert helper.now - asked_at == pytest.approx(0.8 * SETTINGS.probe_timeout_s)


def test_section_4_a_a_helper_with_an_ack_says_no_nack() -> None:
    """A helper that has relayed an ack sends no nack. After a nack it still relays a late ack."""
    helper = Member(3)
    (first,) = helper.hear(1, PingRequest(7, peer(2), endpoint(2)))
    assert isinstance(first.message, Ping)
    assert [SendMessage(endpoint(1), Ack(7, peer(2), 0))] == helper.hear(
        2, Ack(first.message.probe, peer(2), 0)
    )
    (second,) = helper.hear(1, PingRequest(8, peer(2), endpoint(2)))
    assert isinstance(second.message, Ping)
    nacks: list[Nack] = []
    while not nacks:
        nacks = [tell.message for tell in helper.wake() if isinstance(tell.message, Nack)]

    assert [Nack(8)] == nacks
    assert [SendMessage(endpoint(1), Ack(8, peer(2), 0))] == helper.hear(
        2, Ack(second.message.probe, peer(2), 0)
    )


def test_section_4_a_the_score_saturates() -> None:
    """The health score starts at 0. It never exceeds its maximum, and is never negative."""
    member = Member(40)
    assert member.gossip.health == 0
    member.fall_ill(SETTINGS.health_max)
    for _ in range(20):
        member.wake()
    assert member.gossip.health == SETTINGS.health_max == 8

    for _ in range(12):
        member.ack()
        member.next_round()
    assert member.gossip.health == 0


def test_section_4_a_a_missing_ack_without_nacks_is_a_sign_of_illness() -> None:
    """If a round has no ack and a helper sent no nack, the score rises by one."""
    member = Member(8)
    member.nack(member.requests()[1:])
    member.fall_ill(1)

    assert [index for index in range(1, 8) if member.state(index) is SUSPECT] != []


def test_section_4_a_an_ack_is_a_sign_of_health() -> None:
    """A successful probe lowers the score by one."""
    member = Member(8)
    member.fall_ill(3)
    member.ack()

    assert member.gossip.health == 2


def test_section_4_a_to_have_to_refute_is_a_sign_of_illness() -> None:
    """A member that must refute a suspicion raises its score by one, once for each suspicion."""
    member = Member(4)
    accusation = Rumour(peer(0), endpoint(0), SUSPECT, 0, "m1")
    answers = [*member.hear(1, accusation), *member.hear(2, accusation)]

    assert [Rumour(peer(0), endpoint(0), ALIVE, 1)] * 2 == [tell.message for tell in answers]
    assert member.gossip.health == 1


def test_section_4_a_differs_nacks_of_all_helpers_acquit() -> None:
    """In the paper, each failed probe raises the score. Here it stays if all helpers sent a nack."""
    member = Member(8)
    member.nack(member.requests())
    while not any(member.state(index) is SUSPECT for index in range(1, 8)):
        member.wake()

    assert member.gossip.health == 0


def test_section_4_a_differs_any_whom_it_accused_may_show_its_health() -> None:
    """
    In the paper, only an ack of the round's target lowers the score.

    Here an ack of any suspect does too.
    """
    member = Member(40)
    member.fall_ill(4)
    for index in [index for index in range(1, 40) if member.state(index) is SUSPECT][:3]:
        member.hear(index, Ack(99, peer(index), 0))
    healed = member.gossip.health
    stranger = next(index for index in range(1, 40) if member.state(index) is ALIVE)
    member.hear(stranger, Ack(99, peer(stranger), 0))

    assert healed == member.gossip.health == 1


@pytest.mark.parametrize("score", [0, 1, 8])
def test_section_4_a_interval_and_time_out_are_stretched(score: int) -> None:
    """Rounds, and the wait before asking helpers, are (score + 1) times as long."""
    member = Member(40)
    member.fall_ill(score)
    begun_at = member.begun_at
    member.requests()
    asked_at = member.now
    member.next_round()

    assert asked_at - begun_at == pytest.approx((score + 1) * SETTINGS.probe_timeout_s)
    assert member.begun_at - begun_at == pytest.approx((score + 1) * SETTINGS.probe_interval_s, rel=0.11)


# IV-B: Local Health Aware Suspicion


@pytest.mark.parametrize("members", [10, 1000, 5000])
@pytest.mark.parametrize("confirmations", [0, 1, 2, 3, 4])
def test_section_4_b_the_time_out_falls_with_the_logarithm(members: int, confirmations: int) -> None:
    """The timeout is max(Min, Max - (Max - Min) log(C + 1) / log(K + 1)) for C confirmations."""
    least, wanted = SETTINGS.suspicion_s(members, 99), SETTINGS.suspicion_confirmations
    most = SETTINGS.suspicion_max_factor * least
    formula = max(least, most - (most - least) * log(confirmations + 1) / log(wanted + 1))

    assert SETTINGS.suspicion_s(members, confirmations) == pytest.approx(formula)


def test_section_4_b_the_time_out_grows_with_the_logarithm_of_the_group() -> None:
    """Min is alpha log10(n) probe intervals, and Max is beta Min."""
    for members in (1000, 5000):
        least = SETTINGS.suspicion_multiplier * log10(members) * SETTINGS.probe_interval_s
        assert SETTINGS.suspicion_s(members, 3) == pytest.approx(least)
        assert SETTINGS.suspicion_s(members, 0) == pytest.approx(SETTINGS.suspicion_max_factor * least)


def test_section_4_b_differs_small_groups_have_no_shorter_time_outs() -> None:
    """In the paper, Min is alpha intervals or less in a small group. Here it is that of 1,000 members."""
    assert SETTINGS.suspicion_s(5, 3) == SETTINGS.suspicion_s(1000, 3) == pytest.approx(6.0)


def test_section_4_b_differs_too_few_are_not_waited_for() -> None:
    """
    In the paper, K is the same for all groups.

    Here a suspect has Min if fewer than K members can confirm.
    """
    assert SETTINGS.suspicion_s(4, 0) == SETTINGS.suspicion_s(4, 3)
    assert SETTINGS.suspicion_s(5, 0) == 6 * SETTINGS.suspicion_s(5, 3)


def accused(by: list[str], members: int = 100) -> Suspicions:
    """A suspicion that started at 0 s, with its accusers."""
    suspicions = Suspicions(SETTINGS)
    suspicions.begin("m", by[0], members, 0.0)
    for accuser in by[1:]:
        suspicions.confirm("m", accuser, 1.0)
    return suspicions


def test_section_4_b_independent_accusers_shorten_the_time() -> None:
    """Each further accuser counts once, however often it is heard. After K of them, there is no effect."""
    expected = [SETTINGS.suspicion_s(100, confirmations) for confirmations in range(4)]

    assert accused(["a"]).wake_at == expected[0]
    assert accused(["a", "a", "a"]).wake_at == expected[0]
    assert accused(["a", "b", "b"]).wake_at == expected[1]
    assert accused(["a", "b", "c"]).wake_at == expected[2]
    assert accused(["a", "b", "c", "d"]).wake_at == accused(["a", "b", "c", "d", "e"]).wake_at == expected[3]


def test_section_4_b_the_time_counts_from_the_beginning() -> None:
    """After a late confirmation, only the rest of the shorter timeout is left, or nothing."""
    suspicions = accused(["a"])
    for accuser in "bcd":
        suspicions.confirm("m", accuser, 1.0)

    assert suspicions.due(5.9, unhealthy=False) == []
    assert suspicions.due(SETTINGS.suspicion_s(100, 3), unhealthy=False) == ["m"]


def test_section_4_b_the_first_accusers_are_passed_on() -> None:
    """The first K confirmations are gossiped, so that all members can count them. Later ones are not."""
    member = Member(10)
    passed_on = []
    for index in [2, 3, 3, 4, 5, 6]:
        rumour = Rumour(peer(1), endpoint(1), SUSPECT, 0, f"m{index}")
        member.hear(index, rumour)
        passed_on.append(rumour in member.tell_all())

    assert [True, True, False, True, True, False] == passed_on


def test_section_4_b_an_own_failed_probe_confirms() -> None:
    """A member whose probe of a suspect fails confirms the suspicion, and gossips that."""
    member = Member(6)
    index = int(member.ping.target.name[1:])
    accusation = Rumour(peer(index), endpoint(index), SUSPECT, 0, "m9")
    member.hear(index % 5 + 1, accusation)
    member.tell_all()
    member.next_round()

    assert replace(accusation, accuser="m0") in member.tell_all()


def test_section_4_b_a_lone_accuser_has_to_wait() -> None:
    """An isolated member declares no other member dead before Max."""
    member = Member(100)
    began = member.now
    while not any(member.state(index) is DEAD for index in range(1, 100)):
        member.wake()

    assert member.now - began > SETTINGS.suspicion_s(100, 0) == pytest.approx(36.0)


@pytest.mark.parametrize("ill", [False, True])
def test_section_4_b_differs_the_ill_wait_for_max(*, ill: bool) -> None:
    """In the paper, confirmations always count. Here a member with a bad health score waits until Max."""
    member = Member(100)
    began = member.now
    for accuser in ("a", "b", "c", "d"):
        member.hear(2, Rumour(peer(1), endpoint(1), SUSPECT, 0, accuser))
    while member.state(1) is SUSPECT:
        if not ill and member.ping.target != peer(1):
            member.ack()
        member.wake()

    expected = SETTINGS.suspicion_s(100, 0 if ill else 3)
    assert expected <= member.now - began <= expected + SETTINGS.probe_interval_s


# IV-C: Buddy System


def test_section_4_c_a_suspect_is_told_with_the_ping() -> None:
    """A ping of a suspect comes with the suspicion, which precedes all other rumours."""
    member = Member(3)
    for index in (1, 2):
        member.hear(3 - index, Rumour(peer(index), endpoint(index), SUSPECT, 0, "x"))
    tells: list[SendMessage] = []
    before = member.ping
    while member.ping == before:
        tells = member.wake()
    at = [tell.message for tell in tells].index(member.ping)
    suspect = int(member.ping.target.name[1:])

    assert tells[at + 1] == SendMessage(
        endpoint(suspect), Rumour(peer(suspect), endpoint(suspect), SUSPECT, 0)
    )
