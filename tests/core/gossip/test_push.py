"""Bursts of ownership."""

from __future__ import annotations

from math import inf
from random import Random

import pytest

from ring.address import Family
from ring.ring import Peer, Run, Token
from weaveipam.core.gossip.members import Member
from weaveipam.core.gossip.push import RUNS_MAX, Push
from weaveipam.core.gossip.settings import GossipSettings
from weaveipam.core.protocol.codec import encoded_size
from weaveipam.core.protocol.effects import SendMessage
from weaveipam.core.protocol.messages.anti_entropy import Ownership
from weaveipam.core.protocol.values import Endpoint, MemberState, RingId

OWNER = Peer("owner", 1)
MEMBERS = [
    Member(Peer(f"n{index}", 1), Endpoint(f"192.0.2.{index}", 6783), MemberState.ALIVE, 0, 0.0)
    for index in range(20)
]


def ownership(start: int, runs: int = 1) -> Ownership:
    """Statements about neighbouring addresses from `start` on."""
    token = Token(0, 1)
    return Ownership(
        RingId("default", Family.V4),
        tuple(Run(start + index, start + index + 1, token, OWNER, OWNER) for index in range(runs)),
    )


def queue(budget_bytes: int = 1000, push_queue_max: int = 256) -> Push:
    """An empty queue at 10 s, with bursts 20 ms apart, repeated after 100 and 200 ms."""
    return Push(GossipSettings(push_queue_max=push_queue_max), Random(1), encoded_size, budget_bytes, 10.0)


def messages(tells: list[SendMessage]) -> list[Ownership]:
    """The messages to the first member."""
    return [tell.message for tell in tells if tell.target == tells[0].target and _is_ownership(tell)]  # type: ignore[misc]


def _is_ownership(tell: SendMessage) -> bool:
    return isinstance(tell.message, Ownership)


def test_a_push_is_sent_three_times() -> None:
    """A push goes to four members immediately, and to four more after 100 ms and after 200 ms."""
    push = queue()
    push.add(ownership(1))
    bursts = []
    now = 11.0
    while push.wake_at < inf:
        now = max(now, push.wake_at)
        bursts.append((now, len({tell.target for tell in push.burst(MEMBERS, now)})))

    assert [(11.0, 4), (pytest.approx(11.1), 4), (pytest.approx(11.2), 4)] == bursts


def test_packet_loss_causes_more_repeats() -> None:
    """A push that begins while many packets are lost is sent five times instead of three."""
    push = queue()
    push.lossy = True
    push.add(ownership(1))
    push.lossy = False
    times = []
    now = 11.0
    while push.wake_at < inf:
        now = max(now, push.wake_at)
        push.burst(MEMBERS, now)
        times.append(now)

    assert [11.0, *(pytest.approx(11 + later) for later in (0.1, 0.2, 0.3, 0.4))] == times


def test_each_burst_goes_to_other_members() -> None:
    """Each burst goes to a new random choice of members."""
    push = queue()
    push.add(ownership(1))
    chosen = [{tell.target for tell in push.burst(MEMBERS, now)} for now in (11.0, 11.1, 11.2)]

    assert len(set.union(*chosen)) > 4


def test_pushes_share_bursts() -> None:
    """A push soon after a burst waits until 20 ms have passed, and travels with later ones."""
    push = queue()
    push.add(ownership(1))
    push.burst(MEMBERS, 11.0)
    push.add(ownership(2))
    push.add(ownership(3))

    assert push.wake_at == pytest.approx(11.02)
    assert push.burst(MEMBERS, 11.01) == []
    assert [ownership(3), ownership(2)] == messages(push.burst(MEMBERS, 11.02))


def test_a_burst_fits_into_a_datagram() -> None:
    """A burst has the newest pushes that fit into a datagram, and the others wait."""
    push = queue(budget_bytes=100)
    for index in range(10):
        push.add(ownership(index))
    burst = messages(push.burst(MEMBERS, 11.0))

    assert burst[0] == ownership(9)
    assert sum(map(encoded_size, burst)) <= 100
    assert ownership(9 - len(burst)) == messages(push.burst(MEMBERS, push.wake_at))[0]


def test_the_number_of_pushes_is_limited() -> None:
    """If there are too many pushes, the oldest are dropped and counted."""
    push = queue(push_queue_max=3)

    assert [push.add(ownership(index)) for index in range(5)] == [0, 0, 0, 1, 1]
    assert [ownership(4), ownership(3), ownership(2)] == messages(push.burst(MEMBERS, 11.0))


def test_a_large_push_is_divided() -> None:
    """A large push is divided into parts that each fit into a datagram, and together have all runs."""
    push = queue(budget_bytes=300)
    push.add(ownership(0, 100))
    said: list[Ownership] = []
    while push.wake_at < inf:
        burst = messages(push.burst(MEMBERS, max(11.0, push.wake_at)))
        assert sum(map(encoded_size, burst)) <= 300
        said += burst

    assert set(ownership(0, 100).runs) == {run for message in said for run in message.runs}
    assert len(said) == 3 * len(set(said))


@pytest.mark.parametrize("runs", [0, RUNS_MAX + 1])
def test_very_large_pushes_are_left_to_anti_entropy(runs: int) -> None:
    """A very large message is left to anti-entropy, and an empty message is not pushed either."""
    push = queue()
    push.add(ownership(0, runs))

    assert push.wake_at == inf


def test_a_push_without_members_ends() -> None:
    """A push ends if there are no members to send it to. Anti-entropy delivers it later."""
    push = queue()
    push.add(ownership(1))

    assert [[], [], []] == [push.burst([], now) for now in (11.0, 11.1, 11.2)]
    assert push.wake_at == inf


def test_pushes_also_travel_on_other_packets() -> None:
    """Pushes also travel on other packets, except for the latest burst's, which the packet may contain."""
    push = queue()
    push.add(ownership(1))
    assert [ownership(1)] == [message for message, _ in push.offered()]

    push.burst(MEMBERS, 11.0)
    assert push.offered() == []

    push.add(ownership(2))
    push.burst(MEMBERS, 11.05)
    assert [ownership(1)] == [message for message, _ in push.offered()]


def test_a_run_too_long_for_a_datagram_is_dropped() -> None:
    """A run that is too long for a datagram is left to anti-entropy, or it would wake the daemon forever."""
    push = queue(budget_bytes=20)
    push.add(ownership(1))

    assert push.wake_at == inf


def test_a_late_daemon_sends_each_push_once_and_seldom() -> None:
    """
    A daemon whose timers are late sends each push only once.

    Pushes that are added during the longer pause share one burst, and travel on no other packet.
    """
    push = queue()
    push.pause_s = 1.0
    push.add(ownership(1))
    assert messages(push.burst(MEMBERS, 12.0)) == [ownership(1)]
    push.add(ownership(3))
    push.add(ownership(5))

    assert push.offered() == []
    assert push.wake_at == pytest.approx(13.02)
    assert messages(push.burst(MEMBERS, 13.1)) == [ownership(5), ownership(3)]
    assert push.burst(MEMBERS, 15.0) == []
    assert push.wake_at == inf
