"""
The parts of SWIM that this project uses, claim by claim, and its deliberate differences.

A. Das, I. Gupta, A. Motivala: "SWIM: Scalable Weakly-consistent Infection-style Process Group Membership
Protocol", DSN 2002. SWIM's incarnation number is called refutation here, and its "confirm" is the state
dead.
"""

from __future__ import annotations

from collections import Counter, deque
from itertools import pairwise
from random import Random
from statistics import mean

import pytest

from ring.ring import Peer
from weaveipam.core.gossip.gossip import Digest, Effect, Gossip
from weaveipam.core.gossip.members import supersedes
from weaveipam.core.gossip.settings import GossipSettings
from weaveipam.core.protocol.effects import SendMessage
from weaveipam.core.protocol.messages import Header, Message
from weaveipam.core.protocol.messages.membership import Ack, Nack, Ping, PingRequest, Rumour
from weaveipam.core.protocol.values import Endpoint, MemberState

ALIVE, SUSPECT, DEAD, _ = MemberState
SETTINGS = GossipSettings()
DIGEST = Digest(0)
HERE = Endpoint("192.0.2.1", 6783)


class Group:
    """Members that know each other. The network has no delay, and drops packets to members that are down."""

    def __init__(self, count: int, seed: int = 1) -> None:
        rng = Random(seed)
        self.now = 0.0
        self.sent: list[tuple[float, int, int, tuple[Message, ...]]] = []
        self.down: list[int] = []
        self.members = [
            Gossip(
                Peer(f"m{index}", 1), Endpoint("192.0.2.1", 1 + index), SETTINGS, Random(rng.random()), 0.0
            )
            for index in range(count)
        ]
        for member in self.members:
            for other in self.members:
                member.receive_header(self.header(other), 0.0)
            while member.piggyback(1300):
                pass  # sends the first rumours

    def header(self, member: Gossip) -> Header:
        """The header of packets from a member."""
        return Header(b"cluster1", member.members.me.peer, member.members.me.endpoint)

    def perform(self, index: int, effects: list[Effect]) -> None:
        """Immediately delivers the messages of a member, and all replies."""
        queue = deque((index, effect) for effect in effects)
        while queue:
            source, effect = queue.popleft()
            if not isinstance(effect, SendMessage):
                continue
            target = effect.target.port - 1
            messages = (effect.message, *self.members[source].piggyback(1300))
            self.sent.append((self.now, source, target, messages))
            if target in self.down:
                continue
            header = self.header(self.members[source])
            queue.extend((target, effect) for effect in self.members[target].receive_header(header, self.now))
            for message in messages:
                assert isinstance(message, Ping | Ack | PingRequest | Nack | Rumour)
                answers = self.members[target].receive(header, message, DIGEST, self.now)
                queue.extend((target, effect) for effect in answers)

    def run(self, until: float) -> None:
        """Lets time pass until this second."""
        while True:
            running = [index for index in range(len(self.members)) if index not in self.down]
            index = min(running, key=lambda index: self.members[index].wake_at)
            if self.members[index].wake_at > until:
                break
            self.now = max(self.now, self.members[index].wake_at)
            self.perform(index, self.members[index].wake(DIGEST, self.now))
        self.now = until

    def pings(self, source: int) -> list[int]:
        """The targets of a member's pings, in order."""
        return [
            target for _, by, target, messages in self.sent if by == source and isinstance(messages[0], Ping)
        ]

    def state(self, index: int, of: int) -> MemberState:
        """The state of a member, as another one sees it."""
        member = self.members[index].members.get(f"m{of}")
        assert member is not None
        return member.state


def test_section_3_1_one_ping_and_its_ack_each_period() -> None:
    """
    In each period, a member pings one other member, which acks.

    In a healthy group, no helpers are asked.
    """
    group = Group(6)
    group.run(60.0)
    kinds = Counter(type(messages[0]) for _, _, _, messages in group.sent)

    assert kinds[Ping] == kinds[Ack] == pytest.approx(6 * 60, rel=0.05)
    assert set(kinds) == {Ping, Ack}


def test_section_3_1_helpers_are_asked_after_the_direct_ping_failed() -> None:
    """If there is no ack after the timeout, k members are asked to ping the target, in the same period."""
    group = Group(8)
    group.down = [0]
    group.run(12.0)
    asked = [(at, by) for at, by, _, messages in group.sent if isinstance(messages[0], PingRequest)]
    pinged = {
        (at, by) for at, by, target, messages in group.sent if target == 0 and isinstance(messages[0], Ping)
    }

    at, by = asked[0]
    assert [at] * SETTINGS.helpers == [then for then, who in asked if who == by and then < at + 1]
    assert any(who == by and then == pytest.approx(at - SETTINGS.probe_timeout_s) for then, who in pinged)


def test_section_3_1_a_helper_passes_the_ack_on() -> None:
    """A target that only helpers can reach is not suspected."""
    asker, helper, target = (Group(3).members[index] for index in range(3))
    tells = [effect for effect in asker.wake(DIGEST, asker.wake_at) if isinstance(effect, SendMessage)]
    direct = tells[0].message
    assert isinstance(direct, Ping)
    far, near = (target, helper) if direct.target.name == "m2" else (helper, target)
    requests = [
        effect.message for effect in asker.wake(DIGEST, asker.wake_at) if isinstance(effect, SendMessage)
    ]
    message: Message = requests[0]
    chain = [(asker, near), (near, far), (far, near), (near, asker)]

    for source, sink in chain:
        header = Group.header(Group(1), source)
        assert isinstance(message, Ping | Ack | PingRequest)
        answers = sink.receive(header, message, DIGEST, 1.0)
        message = answers[0].message if answers and isinstance(answers[0], SendMessage) else message
    asker.wake(DIGEST, asker.wake_at)

    assert ALIVE is asker.members.state_of(direct.target)


def test_section_3_1_load_does_not_grow_with_the_group() -> None:
    """The number of packets of a member in a period does not depend on the size of the group."""
    loads = []
    for count in (4, 16):
        group = Group(count)
        group.run(20.0)
        loads.append(len(group.sent) / count)

    assert loads[0] == pytest.approx(loads[1], rel=0.05)


@pytest.mark.slow
def test_section_3_1_the_first_to_notice_needs_a_constant_time() -> None:
    """On average, a failed member is pinged within e / (e - 1) periods, whatever the group's size is."""
    for count in (5, 20):
        first = []
        for seed in range(20):
            group = Group(count, seed)
            group.run(10.0)
            group.down = [0]
            group.run(16.0)
            first.append(min(at for at, _, target, _ in group.sent if target == 0 and at > 10.0) - 10.0)
        assert mean(first) < 1.58


def test_section_4_1_rumours_ride_on_pings_and_acks() -> None:
    """Rumours reach all members on packets that are sent anyway, within a few times log n periods."""
    group = Group(20)
    news = Rumour(Peer("news", 1), Endpoint("192.0.2.1", 1), ALIVE, 0)
    group.members[3].receive(group.header(group.members[4]), news, DIGEST, 0.0)
    group.run(8.0)

    assert all(member.members.get("news") for member in group.members)
    news_senders = {by for _, by, _, messages in group.sent if news in messages}
    assert len(news_senders) == 20


def test_section_4_1_a_rumour_rides_on_the_next_ack() -> None:
    """A rumour travels on the next ack, and needs no separate packet."""
    group = Group(20)
    news = Rumour(Peer("news", 1), Endpoint("192.0.2.1", 1), ALIVE, 0)
    group.members[3].receive(group.header(group.members[4]), news, DIGEST, 0.0)
    group.perform(5, [SendMessage(Endpoint("192.0.2.1", 4), Ping(7, Peer("m3", 1), 0))])
    (answer,) = [messages for _, by, _, messages in group.sent if by == 3]

    assert isinstance(answer[0], Ack)
    assert news in answer


def test_section_4_1_a_rumour_is_told_lambda_log_n_times() -> None:
    """A member sends each rumour at most lambda log n times."""
    group = Group(20)
    news = Rumour(Peer("news", 1), Endpoint("192.0.2.1", 1), ALIVE, 0)
    group.members[3].receive(group.header(group.members[4]), news, DIGEST, 0.0)
    group.run(40.0)
    told = Counter(by for _, by, _, messages in group.sent if news in messages)

    assert max(told.values()) == SETTINGS.retransmissions(21)
    assert max(at for at, _, _, messages in group.sent if news in messages) < 20.0


def test_section_4_1_what_was_told_least_is_told_first() -> None:
    """If not all rumours fit into a packet, those that were sent less often come first."""
    (member,) = Group(1).members
    for name in ("a", "b"):
        rumour = Rumour(Peer(name, 1), HERE, ALIVE, 0)
        member.receive(Header(b"cluster1", Peer("x", 1), HERE), rumour, DIGEST, 0.0)
        assert rumour in member.piggyback(40)


RULES = [
    # message, its number, known state, its number, overridden: the list in section 4.2
    (ALIVE, 2, SUSPECT, 1, True),
    (ALIVE, 1, SUSPECT, 1, False),
    (ALIVE, 2, ALIVE, 1, True),
    (ALIVE, 1, ALIVE, 1, False),
    (SUSPECT, 2, SUSPECT, 1, True),
    (SUSPECT, 1, SUSPECT, 1, False),
    (SUSPECT, 1, ALIVE, 1, True),
    (SUSPECT, 2, ALIVE, 1, True),
    (SUSPECT, 0, ALIVE, 1, False),
    (DEAD, 1, ALIVE, 1, True),
    (DEAD, 2, ALIVE, 1, True),
    (DEAD, 1, SUSPECT, 1, True),
    (DEAD, 2, SUSPECT, 1, True),
    (ALIVE, 1, DEAD, 1, False),
    (SUSPECT, 1, DEAD, 1, False),
]


@pytest.mark.parametrize(("said", "number", "held", "other", "overridden"), RULES)
def test_section_4_2_what_overrides_what(
    said: MemberState, number: int, held: MemberState, other: int, overridden: bool
) -> None:
    """Incarnation numbers decide which of alive, suspect and confirm wins, as listed in the paper."""
    peer = Peer("m", 1)

    assert overridden == supersedes(Rumour(peer, HERE, said, number), Rumour(peer, HERE, held, other))


@pytest.mark.parametrize("held", [ALIVE, SUSPECT])
def test_section_4_2_differs_an_outdated_death_overrides_nothing(held: MemberState) -> None:
    """
    In the paper, a confirm overrides alive and suspect with any number.

    Here its own number is the limit.
    """
    peer = Peer("m", 1)

    assert not supersedes(Rumour(peer, HERE, DEAD, 1), Rumour(peer, HERE, held, 2))


def test_section_4_2_differs_death_is_not_final() -> None:
    """In the paper, a confirmed member needs a new identity. Here it can refute, so that partitions heal."""
    peer = Peer("m", 1)

    assert supersedes(Rumour(peer, HERE, ALIVE, 2), Rumour(peer, HERE, DEAD, 1))


def test_section_4_2_differs_hearsay_of_a_death_that_nobody_suspected() -> None:
    """In the paper, a confirm takes effect at once. Here a member that had no suspicion first suspects."""
    group = Group(3)
    dead = Rumour(Peer("m2", 1), Endpoint("192.0.2.1", 3), DEAD, 0)
    group.members[0].receive(group.header(group.members[1]), dead, DIGEST, 0.0)

    assert SUSPECT is group.state(0, of=2)


def test_section_4_2_only_the_member_itself_raises_its_number() -> None:
    """Only the suspect itself raises its incarnation number, when it hears of the suspicion."""
    group = Group(6)
    accused = Rumour(Peer("m5", 1), Endpoint("192.0.2.1", 6), SUSPECT, 0)
    group.members[0].receive(group.header(group.members[1]), accused, DIGEST, 0.0)
    group.run(3.9)
    said = [
        (by, message)
        for _, by, _, messages in group.sent
        for message in messages
        if isinstance(message, Rumour) and message.refutation
    ]

    assert said[0][0] == 5
    assert {Rumour(accused.peer, accused.endpoint, ALIVE, 1)} == {message for _, message in said}
    assert {ALIVE} == {group.state(index, of=5) for index in range(5)}


def test_section_4_2_suspects_are_still_probed() -> None:
    """A suspect stays in the order of probes, like a live member."""
    group = Group(3)
    group.down = [2]
    group.run(1.0)
    rumour = Rumour(Peer("m2", 1), Endpoint("192.0.2.1", 3), SUSPECT, 0)
    group.members[0].receive(group.header(group.members[1]), rumour, DIGEST, 1.0)
    before = len(group.sent)
    group.run(3.9)

    assert SUSPECT is group.state(0, of=2)
    assert 2 in {target for _, by, target, _ in group.sent[before:] if by == 0}


def test_section_4_2_a_suspect_is_dead_after_the_time_out() -> None:
    """If a suspect does not refute in time, it is declared dead, and all members learn that."""
    group = Group(6)
    group.down = [5]
    group.run(30.0)

    assert {DEAD} == {group.state(index, of=5) for index in range(5)}


@pytest.mark.parametrize("count", [3, 8])
def test_section_4_3_probes_are_at_most_two_traversals_apart(count: int) -> None:
    """Two pings of a member to the same target are at most 2 n - 1 periods apart, with n other members."""
    group = Group(count)
    group.run(100.0)
    pings = group.pings(0)
    gaps = [
        later - earlier
        for target in range(1, count)
        for earlier, later in pairwise(index for index, pinged in enumerate(pings) if pinged == target)
    ]

    assert max(gaps) <= 2 * (count - 1) - 1
    assert len(set(gaps)) > 1


def test_section_4_3_a_newcomer_is_placed_at_random() -> None:
    """A new member gets a random place in the order of probes."""
    places = []
    for seed in range(12):
        group = Group(9, seed)
        group.run(1.5)
        member, before = group.members[0], len(group.pings(0))
        member.receive_header(Header(b"cluster1", Peer("new", 1), Endpoint("192.0.2.1", 9)), 1.5)
        aimed: list[str] = []
        while "new" not in aimed:
            group.now = member.wake_at
            group.perform(0, member.wake(DIGEST, group.now))
            said = (messages[0] for _, by, _, messages in group.sent if by == 0)
            aimed = [message.target.name for message in said if isinstance(message, Ping)]
        places.append(aimed.index("new") - before)

    assert max(places) <= 7
    assert len(set(places)) > 3
