"""Nodes that encrypt their packets, in virtual time."""

from __future__ import annotations

from random import Random

import pytest

from ring.address import Family
from ring.ring import Peer
from support.cluster import Cluster, MakeCluster, MakePool
from weaveipam.core.gossip.gossip import MEMBERS_MAX
from weaveipam.core.gossip.seal import SEALED, Seal
from weaveipam.core.protocol import codec
from weaveipam.core.protocol.effects import DATAGRAM_BYTES_MAX, Channel, HangUp, Report, Send
from weaveipam.core.protocol.keyring import PLAIN, UNSEALED, Key, KeyRing
from weaveipam.core.protocol.messages import Header, Message
from weaveipam.core.protocol.messages.forming import Inquiry
from weaveipam.core.protocol.messages.identity import WitnessReply
from weaveipam.core.protocol.messages.membership import Rumour
from weaveipam.core.protocol.messages.voting import AdmissionRequest, AdmissionVote
from weaveipam.core.protocol.requests.allocation import Allocate, Release
from weaveipam.core.protocol.requests.settings import GetKeyring, Keyring, KeyView, SetKeyring
from weaveipam.core.protocol.values import Endpoint, MemberState, RingId

OLD, NEW = Key(bytes(range(16))), Key(bytes(range(32)))
V4 = RingId("default", Family.V4)
REFUSED = {
    "bad-packet",
    "unsealed-packet",
    "unknown-key",
    "forged-packet",
    "replayed-packet",
    "refused-by-peer",
}


@pytest.fixture
def sealed(cluster: MakeCluster, make_pool: MakePool) -> Cluster:
    """Daemons a, b and c, with one key and a pool of 64 addresses, that have formed a cluster."""
    one = cluster(keyring=KeyRing((OLD,)))
    for name in "abc":
        others = ",".join(set("abc") - {name})
        one.add(name, seeds="a,b,c", join=others, pools=(make_pool("blue", "10.0.0.0/26"),))
    one.run(2.0)
    assert all(one.status(name).ready for name in "abc")
    return one


def shown(cluster: Cluster, name: str) -> tuple[object, ...]:
    """The shared state of a daemon, and when it must be woken."""
    node = cluster.hosts[name].node
    return cluster.ring(name, V4), cluster.states(name), cluster.status(name), node.wake_at


def use_up(cluster: Cluster) -> None:
    """Allocate and release all addresses of a daemon and some of others, so that there are transfers."""
    for number in range(40):
        cluster.allocate("a", f"k{number}")
    for number in range(40):
        cluster.answer("a", Release(key=f"k{number}"))
    cluster.run(1.0)


def owners(cluster: Cluster, name: str) -> list[tuple[int, int, str]]:
    """The owners of all addresses, as one daemon knows them."""
    return [(run.start, run.stop, run.owner.name) for run in cluster.ring(name, V4).runs]


def test_all_packets_are_encrypted(sealed: Cluster) -> None:
    """All packets are encrypted, none repeats a session and counter, and datagrams are within the limit."""
    use_up(sealed)
    packets = [send.packet for _, send in sealed.sent]

    assert {SEALED} == {packet[0] for packet in packets}
    assert not any(b"blue" in packet for packet in packets)
    assert len(packets) == len({packet[4:16] for packet in packets})
    sizes = [len(send.packet) for _, send in sealed.sent if send.channel is Channel.DATAGRAM]
    assert DATAGRAM_BYTES_MAX >= max(sizes)
    assert not sealed.events() & REFUSED
    assert all(sealed.status(name).sealed for name in "abc")


@pytest.mark.slow
def test_rumours_fill_an_encrypted_datagram(cluster: MakeCluster) -> None:
    """An encrypted datagram that is filled with rumours is exactly as large as allowed."""
    one = cluster(keyring=KeyRing((OLD,)))
    names = [f"a-daemon-of-a-rather-long-name-{number:02}" for number in range(40)]
    one.add(names[0], seeds=names[0])
    for name in names[1:]:
        one.add(name, join=names[0])
    one.run(3.0)
    sizes = [len(send.packet) for _, send in one.sent if send.channel is Channel.DATAGRAM]

    assert DATAGRAM_BYTES_MAX - 150 < max(sizes) <= DATAGRAM_BYTES_MAX


def test_a_flipped_bit_changes_nothing(sealed: Cluster) -> None:
    """The receiver reports each packet with a flipped bit, and its state does not change."""
    sealed.drop = lambda name, send: name == "b" and send.target.host == "a"
    sealed.sent.clear()
    sealed.run(1.0)
    kept = [send for name, send in sealed.sent if sealed.drop(name, send)]
    before = shown(sealed, "a")
    rng = Random(1)
    for send in kept:
        for _ in range(50):
            changed = bytearray(send.packet)
            changed[rng.randrange(len(changed))] ^= 1 << rng.randrange(8)
            effects = sealed.hosts["a"].node.receive(bytes(changed), Endpoint("b", 1), sealed.now)
            events = [effect.event for effect in effects if isinstance(effect, Report)]
            assert len(events) == 1
            assert set(events) <= REFUSED
            assert events == ["unknown-key"] or all(isinstance(effect, Report | HangUp) for effect in effects)
        assert before == shown(sealed, "a")
    assert len(kept) >= 5


def test_replayed_packets_change_nothing(sealed: Cluster) -> None:
    """A daemon reports all packets that it received before, and its state does not change."""
    use_up(sealed)
    before = shown(sealed, "b")
    node = sealed.hosts["b"].node
    heard = [send.packet for _, send in sealed.sent if send.target.host == "b"]
    effects = [effect for packet in heard for effect in node.receive(packet, Endpoint("x", 1), sealed.now)]

    assert {"replayed-packet"} == {effect.event for effect in effects if isinstance(effect, Report)}
    assert len(heard) == sum(isinstance(effect, Report) for effect in effects)
    assert all(isinstance(effect, Report | HangUp) for effect in effects)
    assert before == shown(sealed, "b")


@pytest.mark.slow
def test_replays_after_a_restart_do_no_lasting_harm(sealed: Cluster) -> None:
    """After all packets are replayed to restarted daemons, each address ends up with one owner."""
    use_up(sealed)
    held = {key: sealed.allocate(name, key) for name, key in (("a", "one"), ("b", "two"), ("c", "three"))}
    recorded = list(sealed.sent)
    for name in "abc":
        sealed.crash(name)
        sealed.start(name)
    sealed.run(0.5)
    for _, send in recorded:
        for name in "abc":
            effects = sealed.hosts[name].node.receive(send.packet, Endpoint("x", 1), sealed.now)
            sealed._perform(name, effects)
    sealed.run(10.0)

    assert owners(sealed, "a") == owners(sealed, "b") == owners(sealed, "c")
    assert 64 == sum(stop - start for start, stop, _ in owners(sealed, "a"))
    for name, key in (("a", "one"), ("b", "two"), ("c", "three")):
        assert held[key] == sealed.allocate(name, key)
    assert () == sum((sealed.status(name).conflicts for name in "abc"), ())
    assert all(sealed.status(name).outgoing == 0 for name in "abc")


def test_a_restarted_daemon_is_heard(sealed: Cluster) -> None:
    """A daemon's first packet after a restart is accepted."""
    sealed.crash("b")
    sealed.start("b")
    sealed.run(1.0)

    assert not sealed.events() & REFUSED
    assert sealed.status("b").ready


def test_a_daemon_without_the_key_cannot_join(sealed: Cluster) -> None:
    """A daemon without the key cannot join, and both it and the members report the reason."""
    sealed.keyring = UNSEALED
    sealed.add("d", join="a,b,c")
    sealed.run(3.0)

    assert "joining" == sealed.status("d").state
    assert f"it uses key {OLD.id}, this daemon no key" in sealed.status("d").why_not_ready
    assert "refused-by-peer" in sealed.events("d")
    assert "unsealed-packet" in sealed.events("a")
    assert set("abc") == set(sealed.states("a"))


def test_two_clusters_with_one_key_stay_apart(sealed: Cluster, make_pool: MakePool) -> None:
    """Two clusters with the same key stay separate, and report each other."""
    sealed.add("d", seeds="d", pools=(make_pool("blue", "10.0.0.0/26"),))
    sealed.run(1.0)
    recorded = [send.packet for name, send in sealed.sent if name == "a"]
    sealed.add("e", join="d")
    sealed.run(1.0)
    node, before = sealed.hosts["d"].node, owners(sealed, "d")
    effects = [effect for packet in recorded for effect in node.receive(packet, Endpoint("a", 1), sealed.now)]

    assert {"foreign-cluster", "seeds-differ"} == {
        effect.event for effect in effects if isinstance(effect, Report)
    }
    assert {"d", "e"} == set(sealed.states("d"))
    assert before == owners(sealed, "d")


def test_a_daemon_without_a_cluster_accepts_only_its_key(cluster: MakeCluster) -> None:
    """A daemon without a cluster replies only to requests that are encrypted with its key."""
    one = cluster(keyring=KeyRing((OLD,)))
    one.add("a", seeds="a,b", join="b")
    node, header = one.running("a"), Header(bytes(8), Peer("b", 1), Endpoint("b", 1))
    content = codec.encode_content(header, (Inquiry(("a", "b")),))
    for key, event in ((PLAIN, "unsealed-packet"), (NEW, "unknown-key"), (OLD, "")):
        packet = Seal(KeyRing((key,)), b"somebody").seal(content, stream=False)
        effects = node.receive(packet, header.endpoint, one.now)
        assert [event] * bool(event) == [effect.event for effect in effects if isinstance(effect, Report)]
        answers = [effect for effect in effects if isinstance(effect, Send) and effect.packet[0] == SEALED]
        assert bool(answers) == (not event)


def test_keys_change_under_load(sealed: Cluster) -> None:
    """A key is changed in three steps, each at one daemon after the other, and no packet is refused."""
    expected = Keyring((KeyView(OLD.id, True, ()),))
    assert expected == sealed.answer("a", GetKeyring())
    for step, keys in enumerate(((OLD, NEW), (NEW, OLD), (NEW,))):
        for name in "abc":
            sealed.answer(name, SetKeyring(KeyRing(keys)))
            sealed.allocate("a", f"{step}{name}", Allocate(f"{step}{name}"))
        sealed.run(2.0)
        assert not sealed.events() & REFUSED
        shown = [sealed.answer(name, GetKeyring()) for name in "abc"]
        assert [Keyring(tuple(KeyView(key.id, key == keys[0], ()) for key in keys))] * 3 == shown
    assert {"keyring-changed"} <= sealed.events("a")
    sealed.reports.clear()
    sealed.answer("a", SetKeyring(KeyRing((NEW,))))
    assert "keyring-changed" not in sealed.events("a"), "they are those that it had"


def test_members_with_the_old_key_are_named(sealed: Cluster) -> None:
    """Members that use the old key are listed until they send with the new one."""
    for name in "abc":
        sealed.answer(name, SetKeyring(KeyRing((OLD, NEW))))
    for name in "ab":
        sealed.answer(name, SetKeyring(KeyRing((NEW, OLD))))
    at_once = sealed.answer("a", GetKeyring()).keys[1]
    sealed.run(2.0)

    assert KeyView(OLD.id, False, ("b", "c")) == at_once
    assert KeyView(OLD.id, False, ("c",)) == sealed.answer("a", GetKeyring()).keys[1]
    assert KeyView(NEW.id, False, ("a", "b")) == sealed.answer("c", GetKeyring()).keys[1]


def test_a_key_that_is_used_too_early_is_reported(sealed: Cluster) -> None:
    """A key that is used too early is reported by the daemons that still reject its packets."""
    sealed.answer("a", SetKeyring(KeyRing((NEW, OLD))))
    sealed.run(1.0)

    assert {"unknown-key"} <= sealed.events("b")
    assert {"refused-by-peer"} <= sealed.events("a")


@pytest.mark.slow
def test_only_members_keys_are_stored(sealed: Cluster) -> None:
    """Key use is recorded only for members, so packets with invented senders cannot exhaust memory."""
    node = sealed.hosts["a"].node
    sealed.ask("a", SetKeyring(KeyRing((OLD, PLAIN))))
    for number in range(MEMBERS_MAX):
        one = Rumour(Peer(f"n{number}", 1), Endpoint("n", 1), MemberState.ALIVE, 0)
        node._gossip.members.hear(one, sealed.now)
    for number in range(10):
        header = Header(node._joiner.cluster_id, Peer(f"made-up{number}", 1), Endpoint("z", 1))
        node.receive(codec.encode_packet(header, ()), header.endpoint, sealed.now)
    header = Header(node._joiner.cluster_id, Peer("n7", 1), Endpoint("n", 1))
    node.receive(codec.encode_packet(header, ()), header.endpoint, sealed.now)

    assert node._security.show(["n7", "made-up0", "made-up9"]).keys[1].members == ("n7",)


# What is said again


def said_in(packet: bytes) -> tuple[Message, ...]:
    """The messages of a packet."""
    return codec.decode_content(Seal(KeyRing((OLD,)), b"observer").open(packet)[0])[1]


def play(cluster: Cluster, name: str, recorded: list[tuple[str, Send]], what: type[Message]) -> None:
    """Send a daemon for a second what was sent to another one."""
    kept = [(source, send.packet) for source, send in recorded if what in map(type, said_in(send.packet))]
    assert kept
    for _ in range(10):
        cluster.run(0.1)
        for source, packet in kept:
            node = cluster.hosts[name].node
            cluster._perform(name, node.receive(packet, Endpoint(source, 1), cluster.now))


def test_a_replayed_admission_admits_no_other_newcomer(sealed: Cluster) -> None:
    """
    A replayed admission admits no other newcomer.

    Decisions would not ask a member that is on no roster about its addresses.
    """
    sealed.sent.clear()
    sealed.add("x", join="a")
    sealed.run(2.0)
    recorded = [(name, send) for name, send in sealed.sent if send.target.host == "x"]
    assert "admitted" in sealed.events("x")
    sealed.drop = lambda source, send: source == "y" and AdmissionRequest in map(type, said_in(send.packet))

    sealed.add("y", join="a")
    play(sealed, "y", recorded, AdmissionVote)

    assert sealed.status("y").why_not_ready.startswith("waiting for a majority of the electors")
    assert sealed.events("y").isdisjoint({"admitted", "ready"})


def test_a_replayed_witness_reply_does_not_confirm_an_old_disk(sealed: Cluster) -> None:
    """A replayed witness reply does not confirm an old disk, because it was meant for an earlier process."""
    sealed.allocate("a", "one")
    sealed.run(2.0)
    sealed.crash("a")
    sealed.sent.clear()
    sealed.start("a")
    sealed.run(2.0)
    recorded = [(name, send) for name, send in sealed.sent if send.target.host == "a"]
    before = dict(sealed.hosts["a"].disk)
    sealed.allocate("a", "two")
    sealed.run(2.0)
    sealed.crash("a")
    sealed.hosts["a"].disk = before
    sealed.drop = lambda _, send: send.target.host == "a" and WitnessReply in map(type, said_in(send.packet))

    sealed.start("a")
    play(sealed, "a", recorded, WitnessReply)

    assert not sealed.status("a").ready
    sealed.drop = lambda _source, _send: False
    sealed.run(2.0)
    assert "next-life" in sealed.events("a")
