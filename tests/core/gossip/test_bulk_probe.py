"""Probing many members at once."""

from __future__ import annotations

from random import Random

import pytest

from ring.ring import Peer
from weaveipam.core.gossip.gossip import Digest, Gossip, GossipSettings
from weaveipam.core.protocol.effects import SendMessage
from weaveipam.core.protocol.messages import Header
from weaveipam.core.protocol.messages.membership import Ack, Ping, PingRequest
from weaveipam.core.protocol.values import Endpoint

DIGEST = Digest(7)


def header(peer: Peer) -> Header:
    """The header of this member's packets."""
    return Header(b"cluster1", peer, Endpoint(f"{peer.name}.example", 6783))


class Survivor:
    """The gossip of one daemon. The other members reply only if a test does it for them."""

    def __init__(self, others_count: int) -> None:
        self.now = 0.0
        self.gossip = Gossip(Peer("me", 1), Endpoint("me.example", 6783), GossipSettings(), Random(1), 0.0)
        self.others = [Peer(f"n{index}", 1) for index in range(others_count)]
        for peer in self.others:
            self.gossip.receive_header(header(peer), self.now)

    def run(self, seconds: float) -> list[SendMessage]:
        """Let time pass, and return what the daemon has sent."""
        end = self.now + seconds
        tells: list[SendMessage] = []
        while self.gossip.wake_at <= end:
            self.now = max(self.now, self.gossip.wake_at)
            tells += [step for step in self.gossip.wake(DIGEST, self.now) if isinstance(step, SendMessage)]
        self.now = end
        return tells

    def present(self) -> set[Peer]:
        """The other members that do not count as dead."""
        return {member.peer for member in self.gossip.members.alive()}


@pytest.mark.parametrize("count", [12, pytest.param(1000, marks=pytest.mark.slow)])
def test_named_members_are_dead_after_16_seconds(count: int) -> None:
    """Probed members are dead after 16 seconds, however many there are, even if the request is repeated."""
    survivor = Survivor(count)
    for _ in range(16):
        survivor.gossip.start_bulk_probe(survivor.others, survivor.now)
        survivor.run(1)

    assert not survivor.present()


def test_one_late_answer_keeps_a_member() -> None:
    """One late reply keeps a member alive, whether it is the member's own packet or a relayed ack."""
    survivor = Survivor(12)
    helper, hidden = survivor.others[:2]
    survivor.gossip.start_bulk_probe(survivor.others, survivor.now)
    survivor.run(14)
    survivor.gossip.receive_header(header(helper), survivor.now)
    survivor.gossip.receive(header(helper), Ack(1, hidden, 7), DIGEST, survivor.now)
    survivor.run(2)

    assert survivor.present() == {helper, hidden}


def test_silent_members_are_tried_on_other_paths() -> None:
    """An unresponsive member is also pinged over a stream, and through a member that is not being probed."""
    survivor = Survivor(12)
    helper, *named = survivor.others
    survivor.gossip.start_bulk_probe(named, survivor.now)
    tells = survivor.run(6)
    streamed = [tell.message for tell in tells if tell.stream]
    relayed = [tell.message for tell in tells if tell.target == header(helper).endpoint]

    assert {ping.target for ping in streamed if isinstance(ping, Ping)} >= set(named)
    assert {request.target for request in relayed if isinstance(request, PingRequest)} == set(named)


def test_a_stall_takes_no_time_from_members() -> None:
    """A stall does not count against the probed members, because the daemon could not read their replies."""
    survivor = Survivor(12)
    survivor.gossip.start_bulk_probe(survivor.others, survivor.now)
    survivor.run(2)
    survivor.now += 60
    survivor.run(10)

    assert survivor.present() == set(survivor.others)


def test_failed_probes_begin_no_bulk_probe() -> None:
    """Without a removal, a daemon that hears nobody gives each suspect the longest time."""
    survivor = Survivor(12)
    survivor.run(35)

    assert survivor.present() == set(survivor.others)


@pytest.mark.parametrize(("answering", "is_dead"), [(0, False), (1, False), (2, True)])
def test_pings_count_only_while_helpers_answer(answering: int, *, is_dead: bool) -> None:
    """
    Unanswered pings count only while helpers reply.

    A daemon that is isolated from most remaining members is therefore no quicker than without a removal.
    """
    survivor = Survivor(12)
    named = survivor.others[3:]
    for _ in range(70):
        survivor.gossip.start_bulk_probe(named, survivor.now)
        survivor.run(0.5)
        for helper in survivor.others[:answering]:
            survivor.gossip.receive_header(header(helper), survivor.now)

    assert survivor.present().intersection(named) == (set() if is_dead else set(named))


def test_a_probe_without_a_result_ends() -> None:
    """A bulk probe without a result ends, so that an isolated daemon does not send pings for minutes."""
    survivor = Survivor(40)
    survivor.gossip.start_bulk_probe(survivor.others[3:], survivor.now)
    survivor.run(31)

    assert len({tell.target for tell in survivor.run(1) if isinstance(tell.message, Ping)}) < 20
