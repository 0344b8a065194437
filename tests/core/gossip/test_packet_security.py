"""Packets that cannot be opened, and the keys of other members."""

from __future__ import annotations

import pytest

from weaveipam.core.gossip.packet_security import NOTICE_INTERVAL_S, PacketSecurity
from weaveipam.core.gossip.seal import RejectedPacketError, Seal, notice
from weaveipam.core.protocol import codec
from weaveipam.core.protocol.effects import Channel, Effect, HangUp, Level, Notify, Report, Send
from weaveipam.core.protocol.keyring import PLAIN, UNSEALED, Key, KeyRing
from weaveipam.core.protocol.notifications import KeyMismatch
from weaveipam.core.protocol.requests.settings import Keyring, KeyView
from weaveipam.core.protocol.values import Endpoint
from weaveipam.errors import PeerError

OLD, NEW = Key(bytes(range(16))), Key(bytes(range(32)))
THERE = Endpoint("192.0.2.7", 6783)
CONTENT = codec.WIRE_VERSION.to_bytes(1, "big") + b"what is said"


def guard(*keys: Key) -> PacketSecurity:
    """The packet security of a daemon with these keys."""
    return PacketSecurity(KeyRing(keys), b"receiver")


def refused(one: PacketSecurity, packet: bytes, now: float = 0.0) -> tuple[Effect, ...]:
    """The effects of a packet that cannot be opened."""
    with pytest.raises(PeerError) as caught:
        one.open(packet)
    return one.reject(caught.value, THERE, now)


def sealed(key: Key) -> bytes:
    """A packet that another daemon encrypted."""
    return Seal(KeyRing((key,)), b"sender..").seal(CONTENT, stream=False)


def test_a_packet_with_another_key_is_reported() -> None:
    """A packet with another key, or with none, is reported, and its sender gets a short notice."""
    for packet, event in ((sealed(NEW), "unknown-key"), (codec.plain_packet(CONTENT), "unsealed-packet")):
        report, notify, hang_up, send = refused(guard(OLD), packet)

        assert isinstance(report, Report)
        assert (Level.WARNING, event) == (report.level, report.event)
        assert str(THERE) == dict(report.fields)["source"]
        assert Notify(KeyMismatch()) == notify
        assert HangUp(THERE) == hang_up
        assert Send(THERE, notice(KeyRing((OLD,))), Channel.DATAGRAM) == send


def test_notices_are_limited() -> None:
    """At most one notice is sent per interval, but all rejected packets are counted."""
    one = guard(OLD)
    flood = [refused(one, sealed(NEW), now=number / 100) for number in range(200)]

    assert 200 == sum(isinstance(effects[0], Report) for effects in flood)
    assert 2 * NOTICE_INTERVAL_S == sum(isinstance(effects[-1], Send) for effects in flood)


def test_a_flood_causes_one_warning_a_minute() -> None:
    """A flood causes one warning a minute for each kind of packet. The other packets are only counted."""
    one = guard(OLD)
    reports = [
        refused(one, packet, now=float(second))[0]
        for second in range(180)
        for packet in (sealed(NEW), codec.plain_packet(CONTENT), b"garbage")
    ]

    loud = [each.event for each in reports if isinstance(each, Report) and each.level is Level.WARNING]
    assert ["unknown-key", "unsealed-packet", "bad-packet"] * 3 == loud
    assert 3 * 180 == len(reports)


def test_other_packets_are_not_answered() -> None:
    """Notices and forged, replayed or invalid packets are reported, but get no reply."""
    one = guard(OLD)
    packet = sealed(OLD)
    one.open(packet)
    forged = packet[:-1] + bytes((packet[-1] ^ 1,))

    events = []
    for attempt in (notice(UNSEALED), packet, forged[:12] + b"\0\0\0\7" + forged[16:], b"garbage"):
        report, *_, hang_up = refused(one, attempt)
        assert HangUp(THERE) == hang_up
        assert isinstance(report, Report)
        events.append((report.level, report.event))
    assert events == [
        (Level.WARNING, "refused-by-peer"),
        (Level.DEBUG, "replayed-packet"),
        (Level.WARNING, "forged-packet"),
        (Level.WARNING, "bad-packet"),
    ]


def test_reports_show_no_content() -> None:
    """A report names the key by its id, and contains nothing of the packet."""
    with pytest.raises(RejectedPacketError) as caught:
        guard(OLD).open(sealed(NEW))

    assert f"it is encrypted with key {NEW.id}, which is not in the key ring" == str(caught.value)


def test_members_are_listed_with_their_keys() -> None:
    """After a change, each member is listed with the old key until it sends with the new one."""
    one = guard(OLD, NEW)
    assert Keyring((KeyView(OLD.id, True, ()), KeyView(NEW.id, False, ()))) == one.show(["a", "b", "c"])
    one.heard("b", NEW)
    assert ("b",) == one.show(["a", "b", "c"]).keys[1].members

    one.change(KeyRing((NEW, OLD)), ["a", "b", "c"])
    assert Keyring((KeyView(NEW.id, True, ()), KeyView(OLD.id, False, ("a", "c")))) == one.show(
        ["a", "b", "c"]
    )
    one.heard("a", NEW)
    assert ("c",) == one.show(["a", "b", "c"]).keys[1].members
    assert () == one.show(["a", "b"]).keys[1].members
    one.heard("a", OLD)
    assert ("a", "c") == one.show(["a", "b", "c"]).keys[1].members


def test_other_changes_of_the_ring_keep_the_list() -> None:
    """Adding and removing keys does not change which member uses which key."""
    one = guard(OLD)
    one.change(KeyRing((OLD, NEW)), ["a"])
    assert () == one.show(["a"]).keys[0].members == one.show(["a"]).keys[1].members
    one.heard("a", NEW)
    one.change(KeyRing((OLD, NEW, PLAIN)), ["a"])

    assert ("a",) == one.show(["a"]).keys[1].members


@pytest.mark.parametrize(
    ("keys", "expected"), [((OLD,), True), ((OLD, NEW), True), ((PLAIN,), False), ((OLD, PLAIN), False)]
)
def test_sealed(keys: tuple[Key, ...], expected: bool) -> None:
    """A daemon is sealed if it sends and accepts only encrypted packets."""
    assert expected == guard(*keys).sealed
