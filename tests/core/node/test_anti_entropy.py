"""Anti-entropy finds and reconciles all differences between nodes when nothing else does."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from random import Random
from typing import Any

import pytest

from ring.address import Family
from ring.ring import Peer, Ring, Token
from support.cluster import Cluster, MakeCluster, MakePool
from weaveipam.core.gossip.reconcile import FOLLOWED_PARTS_MAX
from weaveipam.core.node.anti_entropy import AntiEntropy
from weaveipam.core.node.startup import REJOIN_S
from weaveipam.core.protocol import codec
from weaveipam.core.protocol.effects import Channel, Send
from weaveipam.core.protocol.messages import Header, Message
from weaveipam.core.protocol.messages.anti_entropy import (
    MemberShare,
    Ownership,
    RingShare,
    Sync,
    Synced,
    TableDigest,
)
from weaveipam.core.protocol.messages.identity import DuplicateNotice
from weaveipam.core.protocol.messages.membership import Ack, Ping, Rumour
from weaveipam.core.protocol.messages.names import NameReply, NameRequest
from weaveipam.core.protocol.messages.voting import Candidacy, ConfigSummary
from weaveipam.core.protocol.records import KnownPeer
from weaveipam.core.protocol.requests.allocation import Allocate, Release
from weaveipam.core.protocol.values import Endpoint, MemberState, RingId

V4 = RingId("default", Family.V4)
NAMES = ("a", "b", "c", "d", "e")


@pytest.fixture
def five(cluster: MakeCluster, make_pool: MakePool) -> Cluster:
    """Five nodes that serve, and have no news for each other."""
    made = cluster()
    for name in NAMES:
        made.add(name, seeds="a,b,c,d,e", join="a,b", pools=(make_pool("blue", "10.0.0.0/24"),))
    made.run(3)
    return made


def fingerprints(cluster: Cluster) -> set[int]:
    """Returns the set of all nodes' fingerprints, which has one element if they know the same."""
    exchanges: list[AntiEntropy] = [host.node._anti_entropy for host in cluster.hosts.values()]
    return {exchange.fingerprint for exchange in exchanges}


def says(*kinds: type) -> Callable[[str, Send], bool]:
    """Selects packets with a message of some kinds."""
    return lambda _name, send: any(
        isinstance(message, kinds) for message in codec.decode_packet(send.packet)[1]
    )


def packets(cluster: Cluster, *told: Message, at: str = "a") -> list[Send]:
    """The packets that a node sends when it gets these messages from "b"."""
    header = Header(cluster.hosts[at].node._joiner.cluster_id, Peer("b", 1), Endpoint("b", 1))
    effects = cluster.hosts[at].node.receive(codec.encode_packet(header, told), header.endpoint, cluster.now)
    return [effect for effect in effects if isinstance(effect, Send)]


def said(sent: list[Send]) -> set[type]:
    """The kinds of messages on streams. Rumours on datagrams do not count."""
    streams = [send for send in sent if send.channel is Channel.STREAM]
    return {type(message) for stream in streams for message in codec.decode_packet(stream.packet)[1]}


def move_space(cluster: Cluster) -> None:
    """Use up the addresses of "a", so that others grant it some."""
    for index in range(80):
        cluster.allocate("a", f"k{index}")


@pytest.mark.slow
def test_lost_pushes_are_repaired(five: Cluster) -> None:
    """If every push is lost, pings show the difference, and soon all nodes know the same."""
    five.drop = says(Ownership)
    move_space(five)
    # Stop at the first agreement, because defragmentation soon makes new differences.
    deadline = five.now + 3
    while len(fingerprints(five)) > 1 and five.now < deadline:
        five.run(0.1)

    assert len(fingerprints(five)) == 1
    assert len({five.ring(name, V4) for name in NAMES}) == 1
    assert any(run.token.epoch for run in five.hosts["e"].node._local.rings[V4])


def test_lost_rumours_of_a_member_are_repaired(five: Cluster, make_pool: MakePool) -> None:
    """A node that missed the rumour of a new member learns of it from the table of members."""
    five.drop = lambda name, send: (
        {name, send.target.host} == {"e", "f"} or (send.target.host == "e" and says(Rumour)(name, send))
    )
    five.add("f", join="a", pools=(make_pool("blue", "10.0.0.0/24"),))
    five.run(0.5)

    assert five.states("a")["f"] is MemberState.ALIVE
    assert "f" in five.states("e")


def test_idle_nodes_send_no_more_than_pings(five: Cluster) -> None:
    """Nodes that are in sync send only pings: they compare nothing, and use no stream."""
    five.run(5)
    five.sent.clear()
    five.run(5)

    assert len(fingerprints(five)) == 1
    assert {Channel.DATAGRAM} == {send.channel for _, send in five.sent}
    assert max(len(send.packet) for _, send in five.sent) < 200


def test_a_restarted_node_learns_what_it_missed_before_it_serves(five: Cluster) -> None:
    """Before it serves, a restarted node learns all transfers that happened while it was down."""
    five.crash("e")
    move_space(five)
    for index in range(80):
        five.answer("a", Release(f"k{index}"))
    five.start("e")
    five.run(0.2)

    assert five.status("e").ready
    assert five.ring("e", V4).runs == five.ring("a", V4).runs


@pytest.mark.slow
def test_a_restarted_node_finds_the_only_member_that_runs(five: Cluster) -> None:
    """A restarted node syncs with the only running member and serves, although all its witnesses are gone."""
    for number in range(2000):
        gone = KnownPeer(Peer(f"gone{number}", 1), Endpoint(f"gone{number}", 1))
        five.hosts["e"].disk[gone.record_key] = codec.encode_record(gone)
    five.hosts["e"].settings = replace(five.hosts["e"].settings, join=())
    five.crash("e")
    move_space(five)
    five.start("e")
    five.run(2.1)

    assert five.status("e").ready
    assert five.ring("e", V4).runs == five.ring("a", V4).runs


@pytest.mark.slow
def test_a_late_denial_of_its_name_does_not_keep_a_node_from_serving(five: Cluster) -> None:
    """
    A node at a new endpoint serves although a denial of its name arrives late.

    The members that saw the node at its old endpoint deny its name at first.
    """
    for name in NAMES:
        five.allocate(name, name)
    five.run(3)
    old = five.hosts.pop("a")
    five.hosts["z"] = replace(old, settings=replace(old.settings, endpoint=Endpoint("z", 1)))
    five.sent.clear()
    five.start("z")
    node = five.hosts["z"].node
    while not node._startup._synced_at < five.now:
        five.run(0.0005)
    assert not node._manager.serving
    late = next(
        send for name, send in five.sent if send.target.host == "z" and says(DuplicateNotice)(name, send)
    )
    five._perform("z", node.receive(late.packet, Endpoint("b", 1), five.now))
    five.run(30)

    assert five.status("z").ready


@pytest.mark.slow
def test_an_isolated_node_goes_on_working(five: Cluster) -> None:
    """An isolated node that knows thousands of members asks a few at a time for news, and pings others."""
    for number in range(5000):
        met = KnownPeer(Peer(f"met{number}", 1), Endpoint(f"met{number}", 1))
        five.hosts["e"].disk[met.record_key] = codec.encode_record(met)
    five.crash("e")
    five.cut = {"e"}
    five.start("e")
    for _ in range(3):
        five.sent.clear()
        five.run(REJOIN_S)

        asked = [send for name, send in five.sent if name == "e" and says(Sync)(name, send)]
        assert 0 < len(asked) <= 3 * (1 + REJOIN_S / five.hosts["e"].settings.allocation.inquiry_s)
    five.cut = set()
    five.run(3 * REJOIN_S)
    assert len(fingerprints(five)) == 1


@pytest.mark.slow
def test_a_newcomer_asks_less_often_while_answers_are_slow(five: Cluster, make_pool: MakePool) -> None:
    """A newcomer asks less often while replies are slow, or members would keep sending it the same data."""
    five.drop = says(Synced)
    five.add("f", join="a,b", pools=(make_pool("blue", "10.0.0.0/24"),))
    five.sent.clear()
    five.run(10)

    assert 3 < sum(says(Sync)(name, send) for name, send in five.sent) < 36


def test_a_newcomer_without_an_answer_suspects_its_firewall(five: Cluster, make_pool: MakePool) -> None:
    """Gossip works through a default firewall, but the state arrives on an incoming connection."""
    five.drop = says(Synced)
    five.add("f", join="a,b", pools=(make_pool("blue", "10.0.0.0/24"),))
    five.run(1)
    assert "firewall" not in five.status("f").why_not_ready
    five.run(6)

    assert "allow incoming TCP and UDP port" in five.status("f").why_not_ready


def test_an_answer_to_an_earlier_process_does_not_count(five: Cluster) -> None:
    """A late reply to a request from before a restart does not let a node serve."""
    five.crash("e")
    five.drop = says(Synced)
    five.start("e")
    five.run(0.5)
    late = [codec.decode_packet(send.packet)[1][-1] for name, send in five.sent if says(Synced)(name, send)]
    five.crash("e")
    five.start("e")
    five.run(0.2)
    header = codec.decode_packet(next(send.packet for name, send in five.sent if name == "a"))[0]
    five._perform(
        "e", five.hosts["e"].node.receive(codec.encode_packet(header, late), header.endpoint, five.now)
    )

    assert late
    assert not five.status("e").ready


@pytest.mark.slow
def test_a_newcomer_never_says_that_its_answer_is_complete(five: Cluster, make_pool: MakePool) -> None:
    """A newcomer shares the cluster's genesis, which is all that it knows, without a `Synced`."""
    five.drop = says(Synced)
    five.add("f", join="a", pools=(make_pool("blue", "10.0.0.0/24"),))
    five.run(2)
    assert five.status("f").state == "syncing"
    assert "alone" not in five.status("f").why_not_ready
    early = said(packets(five, Sync(1, (), 1), at="f"))
    five.drop = lambda _name, _send: False
    five.run(6)

    assert {RingShare, MemberShare} == early
    assert five.status("f").ready
    assert {RingShare, MemberShare, Synced} == said(packets(five, Sync(1, (), 9), at="f"))


def test_nodes_that_restart_together_serve_without_waiting(five: Cluster) -> None:
    """Nodes that restart together send each other what was on their disks, and serve without waiting."""
    for name in NAMES:
        five.crash(name)
    for name in NAMES:
        five.start(name)
    five.run(0.5)

    assert all(five.status(name).ready for name in NAMES)
    assert "serving-alone" not in five.events()


@pytest.mark.slow
def test_both_sides_of_a_partition_agree_again(five: Cluster) -> None:
    """After a partition in which both sides transferred addresses, all nodes know all transfers."""
    five.cut = {"a", "b"}
    five.run(5)
    for name in ("a", "c"):
        for index in range(100):
            five.ask(name, Allocate(f"{name}{index}", wait_s=0.2), wait_s=0.02)
    five.cut = set()
    five.run(6)

    assert len(fingerprints(five)) == 1
    assert len({five.ring(name, V4) for name in NAMES}) == 1


def accuse(cluster: Cluster, rng: Random, at: str) -> None:
    """Tell a node that another one is suspect or dead."""
    node = cluster.hosts[at].node
    member = rng.choice(node._gossip.members.all() or [node._gossip.members.me])
    state = rng.choice([MemberState.SUSPECT, MemberState.DEAD])
    header = Header(node._joiner.cluster_id, Peer("b", 1), Endpoint("b", 1))
    told = (Rumour(member.peer, member.endpoint, state, member.refutation, "b"),)
    cluster._perform(at, node.receive(codec.encode_packet(header, told), header.endpoint, cluster.now))


def live(cluster: Cluster, rng: Random) -> None:
    """Let one random event happen to a cluster."""
    name = rng.choice(NAMES)
    host = cluster.hosts[name]
    match rng.randrange(7):
        case 0 if name != "a":
            cluster.crash(name)
        case 1 if name not in "ab":
            cluster.lose_disk(name)
        case 2 | 3 if host.node is None:
            cluster.start(name)
        case 4:
            cluster.cut = set(rng.sample(NAMES, 2))
        case 5:
            cluster.cut, cluster.loss = set(), rng.choice([0.0, 0.3])
        case 6 if host.node is not None and host.node._joiner.genesis is not None:
            accuse(cluster, rng, name)
            cluster.ask(name, Allocate(f"k{cluster.now}", wait_s=0.2))


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(6))
def test_comparisons_end_after_any_history(five: Cluster, seed: int) -> None:
    """After crashes, restarts and wrong suspicions, all nodes agree, and send only pings and digests."""
    rng = Random(seed)
    for name in NAMES:
        gossip = replace(five.hosts[name].settings.gossip, remember_s=4.0)
        five.hosts[name].settings = replace(five.hosts[name].settings, gossip=gossip)
        five.crash(name)
        five.start(name)
    for _ in range(20):
        live(five, rng)
        five.run(rng.choice([0.05, 0.5, 2.0, 8.0]))
    five.cut, five.loss = set(), 0.0
    five.start("b")
    five.run(40)
    five.sent.clear()
    five.run(10)
    sent = [message for _, send in five.sent for message in codec.decode_packet(send.packet)[1]]

    assert len({host.node._anti_entropy.fingerprint for host in five.hosts.values() if host.node}) == 1
    assert set(map(type, sent)) <= {Ping, Ack, Candidacy, Rumour, ConfigSummary, NameRequest, NameReply}
    assert all(message.agrees for message in sent if isinstance(message, NameReply))


@pytest.mark.slow
def test_corrupted_statements_in_memory_are_repaired(five: Cluster) -> None:
    """If a flipped bit changes a statement in memory, the node gets it again from other members."""
    move_space(five)
    five.run(3)
    rings = five.hosts["e"].node._local.rings
    whole = rings[V4]
    late = next(run for run in whole if run.token.epoch)
    rings._rings[V4] = Ring.of(run if run != late else late._replace(token=Token(0, 0)) for run in whole)
    five.run(1)
    assert rings[V4] != whole
    five.run(60)

    assert rings[V4] == whole
    assert "memory-damaged" in five.events("e")
    assert len(fingerprints(five)) == 1


@pytest.mark.slow
@pytest.mark.parametrize(
    "change",
    [
        {"refutation": 1 << 20},
        {"peer": Peer("a", 1 | 1 << 30)},
        {"peer": Peer("q", 1)},
        {"state": MemberState.DEAD},
    ],
)
def test_a_corrupted_member_in_memory_is_learned_again(five: Cluster, change: dict[str, Any]) -> None:
    """
    A node learns a corrupted member entry again, and never sends it.

    A wrong incarnation would replace the real one.
    """
    members = five.hosts["e"].node._gossip.members
    wrong = replace(members.get("a"), **change)
    members._others["a"] = wrong
    members._present = [wrong if member.peer.name == "a" else member for member in members._present]
    five.start("b")
    five.add("f", join="e")
    five.run(200)

    assert five.hosts["a"].peer == Peer("a", 1)
    assert five.hosts["a"].node._gossip.members.me.rumour() == members.get("a").rumour()
    assert len(fingerprints(five)) == 1


@pytest.mark.slow
def test_corrupted_sums_in_memory_are_corrected(five: Cluster) -> None:
    """A node corrects corrupted sums in memory, or it would compare its members with others forever."""
    digest = five.hosts["e"].node._gossip.member_digest
    digest.fingerprint ^= 1 << 7
    digest._totals[500] ^= 1 << 7
    five.run(200)

    assert len(fingerprints(five)) == 1


@pytest.mark.slow
@pytest.mark.parametrize(
    "asked",
    [
        Sync(1, ()),
        Sync(1, (TableDigest(V4, 0, (1 << 32,), b"differs"[:6]),) * 20),
        RingShare(0, 1 << 32, True, V4, ()),
        MemberShare(0, 1 << 10, True, ()),
        TableDigest(V4, 0, (1 << 32,), b"differs"[:6]),
        TableDigest(None, 0, (1 << 10,), b"differs"[:6]),
    ],
)
def test_the_answer_to_one_packet_is_bounded(five: Cluster, asked: Message) -> None:
    """Repeating a request many times in one packet does not multiply the reply."""
    move_space(five)
    sent = packets(five, *[asked] * 4000)

    assert sent
    assert sum(len(send.packet) for send in sent) < 50_000


def test_an_unknown_outline_is_answered_in_parts(five: Cluster) -> None:
    """If an entire outline differs, the reply covers part of the members, but the whole of a ring."""
    wrong = [TableDigest(of, 0, (1 << bits,) * 16, b"differ" * 16) for of, bits in ((None, 6), (V4, 28))]
    answers = [
        [
            sum(message.lengths) if isinstance(message, TableDigest) else message.high - message.low
            for send in packets(five, outline)
            for message in codec.decode_packet(send.packet)[1]
            if isinstance(message, TableDigest | MemberShare | RingShare)
        ]
        for outline in wrong
    ]

    assert [sum(answer) for answer in answers] == [FOLLOWED_PARTS_MAX << 6, 1 << 32]


@pytest.mark.slow
@pytest.mark.parametrize(
    "told",
    [
        Ping(1, Peer("a", 1), 0),
        MemberShare(0, 1, False, (Rumour(Peer("a", 0), Endpoint("a", 1), MemberState.ALIVE, 0),) * 2),
    ],
)
def test_many_answers_go_into_valid_packets(five: Cluster, told: Message) -> None:
    """The replies to a packet full of requests go into packets that can be decoded."""
    for packet in packets(five, *[told] * codec.MESSAGES_MAX):
        assert codec.decode_packet(packet.packet)


@pytest.mark.nightly
def test_no_member_is_removed_when_a_partition_heals(cluster: MakeCluster, make_pool: MakePool) -> None:
    """Suspicions from one side do not make the other side take its own members for dead."""
    made = cluster(3)
    names = [f"n{number:02}" for number in range(20)]
    for name in names:
        made.add(name, seeds="n00", join="n00,n01", pools=(make_pool("blue", "10.0.0.0/24"),))
    made.run(4)
    made.cut = set(names[:10])
    made.run(6)
    made.reports.clear()
    made.cut = set()
    made.run(4)

    assert "member-dead" not in made.events()
    assert all(set(made.states(name).values()) == {MemberState.ALIVE} for name in names)
