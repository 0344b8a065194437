"""A measured cluster starts in the state that it would have long after it was formed."""

from __future__ import annotations

import pytest

from simulations.scale.fleet import Fleet
from weaveipam.core.protocol.requests import Response
from weaveipam.core.protocol.requests.allocation import Allocate, Allocated
from weaveipam.core.protocol.values import MemberState

pytestmark = pytest.mark.computes


def test_all_serve_know_each_other_and_agree(fleet: Fleet) -> None:
    """Each node is ready, sees all others alive, and has the same data."""
    hosts = fleet.running()

    assert [host.reports["ready"] for host in hosts] == [1] * 12
    assert {host.gossip.members.alive_count for host in hosts} == {11}
    assert all(member.state is MemberState.ALIVE for host in hosts for member in host.gossip.members.all())
    assert len({host.fingerprint for host in hosts}) == 1


@pytest.mark.slow
def test_nothing_is_under_way(fleet: Fleet) -> None:
    """For a minute, each node sends only small probes and digests, and nothing on streams."""
    before = fleet.network.total.copy()
    fleet.run(60.0)
    sent = fleet.network.total.since(before)

    assert 1.8 < sent.datagrams / 60 / 12 < 2.2 + 0.5  # two per second for probes, and the digests
    assert sent.datagram_bytes / sent.datagrams < 150
    assert sent.streamed == 0


def test_nodes_serve_clients(fleet: Fleet) -> None:
    """The simulated nodes are real nodes: a client gets an address."""
    heard: list[Response | None] = []
    host = fleet.hosts["node-0003"]
    host.ask(
        1, Allocate("key", wants=()), lambda reply: heard.append(None if reply is None else reply.response)
    )
    fleet.run(1.0)

    assert [type(answer) for answer in heard] == [Allocated]


def test_a_statement_changes_every_ring_in_the_same_way(fleet: Fleet) -> None:
    """When a change has spread, all nodes agree on the new ring."""
    before = fleet.hosts["node-0001"].fingerprint
    start, epoch = fleet.publish_change(fleet.hosts["node-0007"])
    fleet.run(5.0)

    assert epoch == 2
    assert fleet.ring is not None
    assert start > 0
    (after,) = {host.fingerprint for host in fleet.running()}
    assert after != before


def test_a_node_starts_again_with_few_acquaintances(fleet: Fleet) -> None:
    """A restarted node sees no member alive until it contacts those on its disk, and then sees them all."""
    host = fleet.hosts["node-0005"]
    host.lose_power()
    host.start()
    assert host.gossip.members.alive_count == 0

    fleet.run(3.0)
    assert host.gossip.members.alive_count == 11


@pytest.mark.slow
def test_large_rings_are_large(large_ring: Fleet) -> None:
    """The ring has as many runs as requested, and all nodes know them."""
    assert len({host.fingerprint for host in large_ring.running()}) == 1
    before = large_ring.network.total.copy()
    newcomer = large_ring.newcomer()
    newcomer.start()
    large_ring.run(3.0)

    assert newcomer.fingerprint == large_ring.hosts["node-0000"].fingerprint
    assert large_ring.network.total.since(before).streamed_bytes > 1000 * 30


def test_chance_can_be_drawn_anew(fleet: Fleet) -> None:
    """Equal seeds give equal random numbers in the same cluster, and other seeds give others."""
    copies = []
    for seed in ("1", "1", "2"):
        fleet.reseed(seed)
        copies.append([fleet.network._medium.rng.random() for _ in range(3)])
    assert copies[0] == copies[1] != copies[2]
