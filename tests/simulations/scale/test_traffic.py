"""Counters of sent and received traffic, by machine and channel."""

from __future__ import annotations

from random import Random

from simulations.scale.traffic import CountingNetwork, Traffic
from simulations.simulator.world.network import Quality
from simulations.simulator.world.timeline import Timeline
from weaveipam.core.protocol.effects import Channel, Send
from weaveipam.core.protocol.values import Endpoint

HERE, THERE = Endpoint("192.0.2.1", 6783), Endpoint("192.0.2.2", 6783)


def test_both_ends_count_by_channel() -> None:
    """The sender and the receiver count bytes and packets of datagrams and streams."""
    timeline = Timeline()
    network = CountingNetwork(timeline, Random(1), Quality())
    heard: list[bytes] = []
    port = network.attach("a", HERE, lambda *_: None)
    network.attach("b", THERE, lambda packet, _source: heard.append(packet))
    port.send(Send(THERE, b"12345", Channel.DATAGRAM))
    port.send(Send(THERE, b"123", Channel.STREAM))
    timeline.run(1.0)

    both = Traffic(1, 5, 1, 3)
    assert sorted(heard) == [b"123", b"12345"]
    assert network.accounts["a"].sent == network.accounts["b"].received == network.total == both
    assert network.accounts["b"].sent == network.accounts["a"].received == Traffic()
    assert (both.packets, both.all_bytes) == (2, 8)


def test_what_is_lost_was_sent() -> None:
    """Only the sender counts a lost datagram."""
    timeline = Timeline()
    network = CountingNetwork(timeline, Random(1), Quality(loss=1.0))
    port = network.attach("a", HERE, lambda *_: None)
    network.attach("b", THERE, lambda *_: None)
    port.send(Send(THERE, b"12345", Channel.DATAGRAM))
    timeline.run(1.0)

    assert network.accounts["a"].sent.datagrams == 1
    assert network.accounts["b"].received.datagrams == 0


def test_a_machine_that_starts_again_has_the_account_it_had() -> None:
    """A machine keeps its counters over a restart. `since` returns the difference to an earlier copy."""
    network = CountingNetwork(Timeline(), Random(1), Quality())
    first = network.attach("a", HERE, lambda *_: None)
    first.send(Send(THERE, b"1", Channel.DATAGRAM))
    before = network.accounts["a"].sent.copy()
    first.abort()
    second = network.attach("a", first.endpoint, lambda *_: None)
    second.send(Send(THERE, b"123", Channel.DATAGRAM))
    second.close()

    assert network.accounts["a"].sent.since(before).datagram_bytes == 3
