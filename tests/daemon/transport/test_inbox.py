"""The inbox keeps the newest packets if there are too many, or if they wait too long."""

from __future__ import annotations

from weaveipam.core.protocol.values import Endpoint
from weaveipam.daemon.transport.inbox import PACKETS_PER_BATCH_MAX, WAIT_MAX_S, Inbox

SOURCE = Endpoint("192.0.2.1", 6783)


def test_the_inbox_is_bounded_by_bytes() -> None:
    """Above the limit in bytes, the oldest packets are dropped. The newest is always kept."""
    inbox = Inbox(packets_max=100, bytes_max=10, clock=lambda: 0.0)

    for packet in (b"1234", b"5678", b"9abc", b"far too long for it"):
        inbox.deliver(packet, SOURCE)

    assert [(b"far too long for it", SOURCE)] == list(inbox.take(10))
    assert inbox.dropped_count == 3
    inbox.deliver(b"123456", SOURCE)
    inbox.deliver(b"1234", SOURCE)
    assert [(b"123456", SOURCE), (b"1234", SOURCE)] == list(inbox.take(10))


def test_old_packets_are_dropped_except_for_one_batch() -> None:
    """An overloaded daemon drops old packets to handle current ones, but a slow disk alone loses none."""
    now = 0.0
    inbox = Inbox(clock=lambda: now)
    packets = [b"%d" % number for number in range(3 * PACKETS_PER_BATCH_MAX)]
    for packet in packets:
        inbox.deliver(packet, SOURCE)

    now = WAIT_MAX_S
    assert [packet for packet, _ in inbox.take()] == packets[:PACKETS_PER_BATCH_MAX]
    now = 10 * WAIT_MAX_S
    assert [packet for packet, _ in inbox.take()] == packets[-PACKETS_PER_BATCH_MAX:]
    assert inbox.dropped_count == PACKETS_PER_BATCH_MAX
