"""Messages fill packets as far as possible, and not further."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from random import Random

import pytest

from ring.address import Family, Range
from ring.changes import divide
from ring.ring import Peer
from weaveipam.core.gossip.gossip import Gossip
from weaveipam.core.gossip.packet_security import PacketSecurity
from weaveipam.core.gossip.settings import GossipSettings
from weaveipam.core.node.packets import BULK_BYTES, Packets
from weaveipam.core.protocol import codec
from weaveipam.core.protocol.decisions import Ballot, Command
from weaveipam.core.protocol.effects import DATAGRAM_BYTES_MAX, Channel, Send
from weaveipam.core.protocol.keyring import UNSEALED
from weaveipam.core.protocol.messages import Message
from weaveipam.core.protocol.messages.membership import FreeHint, Ping, Rumour
from weaveipam.core.protocol.messages.voting import Accept
from weaveipam.core.protocol.values import Endpoint, MemberState, RingId, RingRuns

ME, HERE, THERE = Peer("me", 1), Endpoint("me", 1), Endpoint("you", 1)


@pytest.fixture
def packets() -> Packets:
    """The packets of a node whose gossip has rumours of forty members."""
    gossip = Gossip(ME, HERE, GossipSettings(), Random(1), 0.0)
    for number in range(40):
        gossip._apply(Rumour(Peer(f"n{number}", 1), Endpoint(f"n{number}", 1), MemberState.ALIVE, 0), 0.0)
    made = Packets(ME, HERE, PacketSecurity(UNSEALED, b""), gossip)
    made.set_cluster_id(b"cluster1")
    return made


def pings(count: int) -> list[Message]:
    """Pings of some 220 bytes each."""
    return [Ping(number, Peer("n" * 200, 1), 7) for number in range(count)]


def said(sends: list[Send]) -> list[Message]:
    """All messages in some packets but rumours."""
    told = [message for send in sends for message in codec.decode_packet(send.packet)[1]]
    return [message for message in told if not isinstance(message, Rumour)]


@pytest.mark.parametrize("count", [0, 1, 6, 7, 30])
def test_datagrams_have_all_messages_in_order(packets: Packets, count: int) -> None:
    """Datagrams keep the messages in order and are within the size limit, and all but the last are full."""
    sends = list(packets.sends(THERE, pings(count)))

    assert said(sends) == pings(count)
    assert {Channel.DATAGRAM} == {send.channel for send in sends}
    assert max(len(send.packet) for send in sends) <= DATAGRAM_BYTES_MAX
    assert len(sends) == max(1, -(-count // 6))


def test_many_messages_go_on_a_stream(packets: Packets) -> None:
    """Many messages for one peer share a single packet on a stream."""
    many = pings(BULK_BYTES // 200)
    (bulk,) = packets.sends(THERE, many)
    (asked,) = packets.sends(THERE, pings(1), stream=True)

    assert [Channel.STREAM] * 2 == [bulk.channel, asked.channel]
    assert said([bulk]) == many
    assert list(packets.sends(THERE, [], stream=True)) == []


def test_a_long_message_goes_on_a_stream(packets: Packets) -> None:
    """A long message is sent over TCP, while the messages before and after it are sent as datagrams."""
    long = Ping(1, Peer("n", 1), 7, (FreeHint("p" * 250, Family.V4, 3),) * 6)
    sends = list(packets.sends(THERE, [*pings(1), long, *pings(1)]))

    assert [*pings(1), long, *pings(1)] == said(sends)
    assert [Channel.DATAGRAM, Channel.STREAM, Channel.DATAGRAM] == [send.channel for send in sends]


def test_a_proposal_is_encoded_once_for_all_members(
    packets: Packets, steps: Callable[[Callable[[], object]], int]
) -> None:
    """
    A proposal is encoded once for all members.

    A new pool has a run per member, so the proposer's pause would otherwise grow quadratically.
    """
    members = tuple(sorted(Peer(f"n{number}", 1) for number in range(1_000)))
    shares = RingRuns(RingId("default", Family.V4), tuple(divide(Range(0, 1 << 20), members)))
    command = Command((), (shares,), members[:7])
    requests = [Accept(2, Ballot(0, 1, ME), command, roster) for roster in ((), members, (), members)]
    sends: list[Send] = []

    costs = [
        steps(partial(sends.extend, packets.sends(Endpoint(f"n{number}", 1), [request])))
        for number, request in enumerate(requests)
    ]

    assert requests == said(sends)
    assert 10 * max(costs[2:]) < min(costs[:2])
