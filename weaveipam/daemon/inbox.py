"""
The packets that wait for the driver.

If a daemon cannot keep up, it drops the oldest. Their senders have given up or repeated them by now, and an
answer to each would only cause more packets.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Iterator

from weaveipam.core.protocol.effects import STREAM_BYTES_MAX
from weaveipam.core.protocol.values import Endpoint

PACKETS_PER_BATCH_MAX = 64
"""
Packets in one batch, so that a request never waits for more than these.

At 0.1 to 0.2 ms each, this is about 10 ms.  With smaller batches fewer packets share a commit.
"""
PACKETS_MAX = 4096
BYTES_MAX = 4 * STREAM_BYTES_MAX
"""Limits of the packets that wait. The newest one is always kept."""
WAIT_MAX_S = 1.0
"""Packets that have waited longer are dropped, except for one batch. So a slow disk alone loses none."""


def _loop_time() -> float:
    return asyncio.get_running_loop().time()


class Inbox:
    """
    A queue of packets. It exists before the transport and the driver, so that neither needs the other first.

    Args:
        packets_max: As `PACKETS_MAX`.
        bytes_max: As `BYTES_MAX`.
        clock: Returns seconds on the clock of the node.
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
        """When each arrived, the packet, and its source; oldest first."""
        self._bytes = 0
        self._closed = False
        self.on_arrival: Callable[[], None] | None = None
        """Called by `deliver` after each packet that is kept. Set by the driver."""
        self.dropped_count = 0

    def __len__(self) -> int:
        return len(self._packets)

    def deliver(self, packet: bytes, source: Endpoint) -> None:
        """Keeps a packet for the driver. Call it in the event loop's thread. Ignored after `close`."""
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
        """Removes and returns the oldest packets that are not too old, with their sources."""
        while len(self._packets) > PACKETS_PER_BATCH_MAX and self.has_before(self._clock() - WAIT_MAX_S):
            self._drop()
        for _ in range(min(count_max, len(self._packets))):
            yield self._pop()

    def has_before(self, moment: float) -> bool:
        """Whether a packet waits that arrived before this time."""
        return bool(self._packets) and self._packets[0][0] < moment

    def close(self) -> None:
        """Accepts no more packets. Those that wait can still be taken."""
        self._closed = True

    def _pop(self) -> tuple[bytes, Endpoint]:
        _, packet, source = self._packets.popleft()
        self._bytes -= len(packet)
        return packet, source

    def _drop(self) -> None:
        self._pop()
        self.dropped_count += 1
