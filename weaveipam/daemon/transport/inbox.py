"""
The bounded queue of received packets that are waiting for the driver.

A daemon that cannot keep up drops its oldest packets. By then their senders have given up or retransmitted,
so responding to each one would only cause more packets.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Iterator

from weaveipam.core.protocol.effects import STREAM_BYTES_MAX
from weaveipam.core.protocol.values import Endpoint

PACKETS_PER_BATCH_MAX = 64
"""
The most packets in one batch, which limits how long a client's request waits behind packets.

At 0.1 to 0.2 ms per packet, a batch takes about 10 ms. With smaller batches, fewer packets would share a
commit.
"""
PACKETS_MAX = 4096
BYTES_MAX = 4 * STREAM_BYTES_MAX
"""The limits on the number and total size of queued packets. The newest packet is always kept."""
WAIT_MAX_S = 1.0
"""
Seconds after which a queued packet is stale, and is dropped.

Stale packets are only dropped while the queue is longer than one batch. A slow disk can delay even a short
queue for this long, and that alone must not cause packet loss.
"""


def _loop_time() -> float:
    return asyncio.get_running_loop().time()


class Inbox:
    """
    The queue between the transport and the driver.

    It is created before both, so that neither has to be constructed before the other.

    Args:
        packets_max: The most packets to queue.
        bytes_max: The most bytes to queue.
        clock: Returns the time in seconds on the node's clock.
    """

    def __init__(
        self,
        packets_max: int = PACKETS_MAX,
        bytes_max: int = BYTES_MAX,
        clock: Callable[[], float] = _loop_time,
    ) -> None:
        self._packets_max = packets_max
        self._bytes_max = bytes_max
        self._clock = clock
        self._packets: deque[tuple[float, bytes, Endpoint]] = deque()
        """The arrival time, content and source of each packet, oldest first."""
        self._bytes = 0
        self._closed = False
        self.on_arrival: Callable[[], None] | None = None
        """Called after each packet that `deliver` queues. The driver sets it."""
        self.dropped_count = 0

    def __len__(self) -> int:
        return len(self._packets)

    def deliver(self, packet: bytes, source: Endpoint) -> None:
        """Queues a packet, unless the inbox is closed. Call it in the event loop's thread."""
        if self._closed:
            return
        self._packets.append((self._clock(), packet, source))
        self._bytes += len(packet)
        while len(self._packets) > 1 and (
            len(self._packets) > self._packets_max or self._bytes > self._bytes_max
        ):
            self._drop()
        if self.on_arrival is not None:
            self.on_arrival()

    def take(self, count_max: int = PACKETS_PER_BATCH_MAX) -> Iterator[tuple[bytes, Endpoint]]:
        """Drops stale packets, and then removes and yields the oldest packets with their sources."""
        while len(self._packets) > PACKETS_PER_BATCH_MAX and self.has_before(self._clock() - WAIT_MAX_S):
            self._drop()
        for _ in range(min(count_max, len(self._packets))):
            yield self._pop()

    def has_before(self, moment: float) -> bool:
        """Returns whether any queued packet arrived before `moment`."""
        return bool(self._packets) and self._packets[0][0] < moment

    def close(self) -> None:
        """Stops accepting packets. Packets that are already queued can still be taken."""
        self._closed = True

    def _pop(self) -> tuple[bytes, Endpoint]:
        _, packet, source = self._packets.popleft()
        self._bytes -= len(packet)
        return packet, source

    def _drop(self) -> None:
        self._pop()
        self.dropped_count += 1
