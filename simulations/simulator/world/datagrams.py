"""
Simulated UDP datagrams, which can be lost, duplicated, delayed, reordered, corrupted or replayed.

This module replaces `weaveipam.daemon.transport.udp` and the network below it. Each arrival is one event on
the timeline.
"""

from __future__ import annotations

from math import inf

from simulations.simulator.world.links import Quality
from simulations.simulator.world.medium import Listener, Medium
from weaveipam.core.protocol.effects import DATAGRAM_BYTES_MAX
from weaveipam.core.protocol.values import Endpoint

COUNTERS = (
    "datagram.lost",
    "datagram.duplicated",
    "datagram.late",
    "datagram.corrupted",
    "datagram.replayed",
    "datagram.cut",
    "datagram.oversize",
    "datagram.queue-full",
    "datagram.nobody",
)
"""
The counter names. `oversize` includes empty datagrams, and `nobody` means that no process was listening.
"""

QUEUE_BYTES_MAX = 1 << 18
"""The most bytes that can be queued on a link with limited bandwidth. Further datagrams are dropped."""
CORRUPT_BYTES_MAX = 4
"""The most bytes that are changed in a corrupted datagram."""
REPLAY_S = 20.0
"""The longest delay before a datagram is replayed. Daemons may restart in the meantime."""


class Datagrams:
    """Carries all the datagrams of one network."""

    def __init__(self, medium: Medium) -> None:
        self._medium = medium
        self._counters = medium.counters
        self._random = medium.rng.random
        # The time at which each slow link's queue will be empty, by source and target.
        self._free_at: dict[tuple[str, str], float] = {}

    @property
    def drained_at(self) -> float:
        """The virtual time at which all datagrams that are now queued on slow links will have been sent."""
        return max(self._free_at.values(), default=0.0)

    def send(self, source: Listener, target: Endpoint, packet: bytes) -> None:
        """
        Sends a datagram, subject to the faults of its link.

        This method and `_launch` are the hot path that limits the size of a simulation.
        """
        medium, counters = self._medium, self._counters
        size_bytes = len(packet)
        if not 0 < size_bytes <= DATAGRAM_BYTES_MAX:
            counters["datagram.oversize"] += 1
            return
        sender = source.machine
        medium.sent_bytes[sender] += size_bytes
        receiver = medium.machines.get(target)
        if receiver is None:
            counters["datagram.nobody"] += 1
            return
        link = medium.links.between(sender, receiver)
        if link.replay and self._random() < link.replay:
            medium.timeline.after(REPLAY_S * self._random(), self._replay, source.endpoint, packet)
        if not medium.links.reaches(sender, receiver):
            counters["datagram.cut"] += 1
            return
        if size_bytes > link.mtu_bytes:
            counters["datagram.oversize"] += 1
            return
        wait_s = self._enqueue(sender, receiver, link, size_bytes) if link.bytes_per_s < inf else 0.0
        if wait_s == inf:
            counters["datagram.queue-full"] += 1
            return
        if link.loss and self._random() < link.loss:
            counters["datagram.lost"] += 1
            return
        if link.duplicate and self._random() < link.duplicate:
            counters["datagram.duplicated"] += 1
            self._launch(source.endpoint, target, packet, link, wait_s)
        self._launch(source.endpoint, target, packet, link, wait_s)

    def _launch(
        self, source: Endpoint, target: Endpoint, packet: bytes, link: Quality, wait_s: float
    ) -> None:
        """Schedules the arrival of a datagram, and may delay or corrupt it."""
        medium = self._medium
        delay_s = wait_s + medium.delay_s(link)
        if link.late and self._random() < link.late:
            self._counters["datagram.late"] += 1
            delay_s += self._random() * link.late_s
        if link.corrupt and self._random() < link.corrupt:
            self._counters["datagram.corrupted"] += 1
            packet = self._corrupt(packet)
        medium.timeline.after(delay_s, self._arrive, source, target, packet)

    def _arrive(self, source: Endpoint, target: Endpoint, packet: bytes) -> None:
        listener = self._medium.listeners.get(target)
        if listener is None:
            self._counters["datagram.nobody"] += 1
        elif packet:
            listener.deliver(packet, source)

    def _replay(self, source: Endpoint, packet: bytes) -> None:
        """Replays a datagram, which may have been lost, to a random machine, unless the fault has ended."""
        medium = self._medium
        if medium.links.quality.replay:
            self._counters["datagram.replayed"] += 1
            self._arrive(source, medium.rng.choice(list(medium.machines)), packet)

    def _enqueue(self, sender: str, receiver: str, link: Quality, size_bytes: int) -> float:
        """Queues a datagram on a slow link. Returns its delay, or infinity if the queue is full."""
        now = self._medium.timeline.now
        free_at = max(now, self._free_at.get((sender, receiver), 0.0)) + size_bytes / link.bytes_per_s
        if (free_at - now) * link.bytes_per_s > QUEUE_BYTES_MAX:
            return inf
        self._free_at[sender, receiver] = free_at
        return free_at - now

    def _corrupt(self, packet: bytes) -> bytes:
        """Returns the packet either truncated or with a few bytes changed."""
        rng = self._medium.rng
        size_bytes = len(packet)
        if rng.random() < 1 / 2:
            return packet[: rng.randrange(size_bytes)]
        changed = bytearray(packet)
        for index in rng.sample(range(size_bytes), rng.randint(1, min(CORRUPT_BYTES_MAX, size_bytes))):
            changed[index] ^= rng.randint(1, 255)
        return bytes(changed)
