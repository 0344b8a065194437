"""Encryption: packets that were changed, repeated or encrypted with another key are refused."""

from __future__ import annotations

import tracemalloc
from collections.abc import Sequence

import pytest
from hypothesis import given
from hypothesis import strategies as st

from weaveipam.core.gossip import seal
from weaveipam.core.gossip.replay import WINDOW
from weaveipam.core.gossip.seal import OVERHEAD_BYTES, RejectedPacketError, Seal
from weaveipam.core.protocol import codec
from weaveipam.core.protocol.effects import STREAM_BYTES_MAX
from weaveipam.core.protocol.keyring import PLAIN, UNSEALED, Key, KeyRing
from weaveipam.errors import PeerError

OLD, NEW = Key(bytes(range(16))), Key(bytes(range(32)))
CONTENT = codec.WIRE_VERSION.to_bytes(1, "big") + b"what is said"


def one(*keys: Key, session: bytes = b"sender..") -> Seal:
    """A daemon with these keys."""
    return Seal(KeyRing(keys or (OLD,)), session)


def other(*keys: Key) -> Seal:
    """Another daemon with these keys."""
    return one(*keys, session=b"receiver")


def event(receiver: Seal, packet: bytes) -> str:
    """Returns the event for a rejected packet, or an empty string if the packet was opened."""
    try:
        receiver.open(packet)
    except RejectedPacketError as error:
        return error.event
    except PeerError:
        return "bad-packet"
    return ""


def sealed(sender: Seal, count: int) -> Sequence[bytes]:
    """Some packets of one sender, in the order of their counters."""
    return [sender.seal(CONTENT, stream=False) for _ in range(count)]


@given(st.binary(max_size=2000), st.sampled_from([OLD, NEW]), st.booleans())
def test_round_trip(content: bytes, key: Key, stream: bool) -> None:
    """Opening a packet returns its content and key. A packet is at most 32 bytes longer than its content."""
    packet = one(key).seal(content, stream=stream)

    assert (content, key) == other(NEW, OLD).open(packet)
    assert len(content) + 32 == len(content) + OVERHEAD_BYTES == len(packet)


@given(st.binary(min_size=1, max_size=200).map(lambda tail: CONTENT[:1] + tail))
def test_without_a_key_there_is_a_checksum(content: bytes) -> None:
    """Without a key, a packet has a checksum, and is no longer than an encrypted packet."""
    packet = Seal(UNSEALED, b"").seal(content, stream=False)

    assert codec.plain_packet(content) == packet
    assert (content, PLAIN) == Seal(UNSEALED, b"").open(packet)
    assert len(packet) <= len(content) + OVERHEAD_BYTES


@pytest.mark.parametrize("key", [OLD, NEW])
def test_every_flipped_bit_is_refused(key: Key) -> None:
    """A packet with any flipped bit is rejected, and the correct packet can still be opened afterwards."""
    packet = one(key).seal(CONTENT, stream=False)
    receiver = other(key, PLAIN)
    for bit in range(8 * len(packet)):
        changed = bytearray(packet)
        changed[bit // 8] ^= 1 << bit % 8
        assert event(receiver, bytes(changed)) in {"forged-packet", "unknown-key", "bad-packet"}
    assert not event(receiver, packet)


def test_a_packet_of_another_length_is_refused() -> None:
    """A packet with missing or additional bytes is rejected."""
    packet = one().seal(CONTENT, stream=False)
    receiver = other()

    assert {"forged-packet", "bad-packet"} == {event(receiver, packet[:end]) for end in range(len(packet))}
    assert "forged-packet" == event(receiver, packet + b"\0")
    assert not event(receiver, packet)


def test_a_packet_above_the_limit_is_refused() -> None:
    """A packet above the size limit is rejected by its length alone."""
    head = one().seal(CONTENT, stream=True)[:16]

    assert "forged-packet" == event(other(), head + bytes(STREAM_BYTES_MAX))


@pytest.mark.parametrize(("first", "copies"), [(bytes((seal.SEALED,)) + OLD.tag, 1), (b"\x01", 0)])
def test_a_large_invalid_packet_is_not_copied(first: bytes, copies: int) -> None:
    """A large invalid packet is not copied. Only its content needs memory, if it names a known key."""
    garbage, receiver = first + bytes(1 << 20), other()
    tracemalloc.start()
    try:
        assert event(receiver, garbage)
        assert tracemalloc.get_traced_memory()[1] < (copies + 0.5) * len(garbage)
    finally:
        tracemalloc.stop()


@given(st.binary(max_size=100), st.booleans())
def test_any_bytes_are_opened_or_refused(garbage: bytes, sealed_first: bool) -> None:
    """Arbitrary bytes are either opened or rejected, and raise no other error."""
    first = bytes((seal.SEALED,)) + OLD.tag if sealed_first else b""

    assert event(other(), first + garbage)


def test_another_key_is_refused() -> None:
    """A packet with an unknown key is rejected with an error that names the key."""
    packet = one(NEW).seal(CONTENT, stream=False)

    assert "unknown-key" == event(other(OLD), packet)
    with pytest.raises(RejectedPacketError, match=f"encrypted with key {NEW.id}"):
        other(OLD).open(packet)


def test_a_key_of_the_same_id_is_refused() -> None:
    """A packet with the id of another key is recognised as forged."""
    packet = one(NEW).seal(CONTENT, stream=False)

    assert "forged-packet" == event(other(OLD), packet[:1] + OLD.tag + packet[4:])


def test_unencrypted_packets_need_the_key_plain() -> None:
    """Unencrypted packets are accepted only if the key ring has `plain`."""
    packet = codec.plain_packet(CONTENT)

    assert "unsealed-packet" == event(other(OLD), packet)
    assert not event(other(OLD, PLAIN), packet)
    assert "bad-packet" == event(other(OLD, PLAIN), packet[:-1])


def test_a_packet_is_opened_once() -> None:
    """A repeated packet is rejected, both immediately and after many other packets."""
    sender, receiver = one(), other()
    packets = sealed(sender, 10)
    for packet in packets:
        assert not event(receiver, packet)

    assert ["replayed-packet"] * 10 == [event(receiver, packet) for packet in packets]


@given(st.permutations(range(40)))
def test_order_does_not_matter(order: list[int]) -> None:
    """Packets within the window are opened in any order, each once."""
    packets = sealed(one(), 40)
    receiver = other()

    assert [""] * 40 == [event(receiver, packets[number]) for number in order]
    assert ["replayed-packet"] * 40 == [event(receiver, packets[number]) for number in order]


def test_the_edge_of_the_window() -> None:
    """A packet with the oldest counter of the window is opened once. An earlier one is refused."""
    packets = sealed(one(), WINDOW + 1)
    receiver = other()
    assert not event(receiver, packets[-1])

    assert "replayed-packet" == event(receiver, packets[0])
    assert ["", "replayed-packet"] == [event(receiver, packets[1]) for _ in range(2)]


def test_a_forgery_moves_no_window() -> None:
    """A forged counter does not cause later packets to be refused."""
    first, second = sealed(one(), 2)
    receiver = other()
    receiver.open(first)

    assert "forged-packet" == event(receiver, second[:12] + b"\xff\xff\xff\xff" + second[16:])
    assert not event(receiver, second)


def test_streams_have_their_own_counters() -> None:
    """Streams have their own counters, because thousands of datagrams may overtake a stream."""
    sender, receiver = one(), other()
    late = sender.seal(CONTENT, stream=True)
    for packet in sealed(sender, 2 * WINDOW):
        receiver.open(packet)

    assert not event(receiver, late)
    assert "replayed-packet" == event(receiver, late)


def test_a_restart_begins_another_session() -> None:
    """A restart begins a new session, with new counters and another derived key."""
    before, after = one(session=b"first..."), one(session=b"second..")
    packets = [each.seal(CONTENT, stream=False) for each in (before, after)]
    receiver = other()

    assert packets[0][12:16] == packets[1][12:16]
    assert packets[0][16:] != packets[1][16:]
    assert ["", ""] == [event(receiver, packet) for packet in packets]


@pytest.mark.parametrize(("limit", "value"), [("_counter", seal.PACKETS_MAX), ("_blocks", seal.BLOCKS_MAX)])
def test_a_session_is_limited(limit: str, value: int) -> None:
    """When a session reaches its limit, the next packet begins a new one, so that no counter repeats."""
    sender, receiver = one(), other()
    first = sender.seal(CONTENT, stream=False)
    setattr(sender._datagrams, limit, value - 1)
    last, *after = sealed(sender, 3)

    assert [first[4:12]] == [last[4:12]]
    assert [b"\0\0\0\1", b"\0\0\0\2"] == [packet[12:16] for packet in after]
    assert 1 == len({packet[4:12] for packet in after} - {first[4:12]})
    assert [""] * 4 == [event(receiver, packet) for packet in (first, last, *after)]


def test_a_new_key_keeps_the_session() -> None:
    """After a key change, replays of packets that were opened under the old key are still rejected."""
    sender, receiver = one(OLD, NEW), other(OLD, NEW)
    before = sender.seal(CONTENT, stream=False)
    assert not event(receiver, before)
    for each in (sender, receiver):
        each.use(KeyRing((NEW, OLD)))
    after = sender.seal(CONTENT, stream=False)

    assert not event(receiver, after)
    assert ["replayed-packet"] * 2 == [event(receiver, packet) for packet in (before, after)]
    receiver.use(KeyRing((NEW,)))
    assert "unknown-key" == event(receiver, before)


def test_a_forged_packet_begins_no_session() -> None:
    """A forged packet does not displace a session whose counters are stored."""
    receiver = other()
    packet = one().seal(CONTENT, stream=False)

    assert "forged-packet" == event(receiver, packet[:4] + b"made up." + packet[12:])
    assert b"made up." not in receiver._replay
    assert not event(receiver, packet)
    assert packet[4:12] in receiver._replay


def test_a_key_needs_a_session() -> None:
    """A key cannot be used without a session, because the daemon would use counters twice."""
    with pytest.raises(AssertionError):
        Seal(KeyRing((OLD,)), b"")
    unsealed = Seal(UNSEALED, b"")
    with pytest.raises(AssertionError):
        unsealed.use(KeyRing((OLD, PLAIN)))


def test_a_notice_says_which_key() -> None:
    """A notice tells the operator which key the peer uses."""
    with pytest.raises(RejectedPacketError, match=f"it uses key {NEW.id}, this daemon no key") as caught:
        Seal(UNSEALED, b"").open(seal.notice(KeyRing((NEW,))))
    assert "refused-by-peer" == caught.value.event
    with pytest.raises(RejectedPacketError, match=f"it uses no key, this daemon key {OLD.id}"):
        other(OLD).open(seal.notice(UNSEALED))
