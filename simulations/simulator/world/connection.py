"""
A simulated TCP connection that carries whole packets in one direction and in order.

If a partition or packet loss holds up a packet, it is retransmitted with exponential backoff until it arrives
or the connection times out. When the connection breaks, all pending packets are lost. If the receiving
process has exited, its machine resets the connection immediately, unless the machine is powered off or
partitioned. Each delivery attempt is one event on the timeline.
"""

from __future__ import annotations

from collections import deque
from math import ceil, inf
from typing import NamedTuple

from simulations.simulator.world.links import Quality
from simulations.simulator.world.medium import Listener, Medium
from weaveipam.core.protocol.effects import DATAGRAM_BYTES_MAX
from weaveipam.core.protocol.values import Endpoint
from weaveipam.daemon.transport.streams import StreamLimits

COUNTERS = (
    "stream.opened",
    "stream.unreachable",
    "stream.crowded",
    "stream.repeated",
    "stream.reset",
    "stream.broken",
    "stream.half-open",
    "stream.queue-full",
    "stream.lost",
)
"""
The names of the counters that connections update.

Four of them count connections by the reason why they ended:

- `unreachable`: the connection could not be established.
- `crowded`: the receiver had reached its connection limit.
- `reset`: a fault or the receiver reset the connection while packets were in flight.
- `broken`: the connection made no progress for too long.

`repeated` counts retransmissions, `half-open` counts packets that arrived for an unknown connection,
`queue-full` counts packets that were dropped for newer ones, and `lost` counts packets that were lost with
their connection.
"""

RETRANSMIT_S = 0.2
"""The initial retransmission timeout, which is the minimum on Linux. It doubles after each attempt."""
REDIAL_S = 1.0
"""Seconds until the second attempt to connect. The delay doubles after each attempt."""
SEGMENT_BYTES = DATAGRAM_BYTES_MAX
WINDOW_BYTES = 1 << 16
"""The most unacknowledged bytes in flight. The packet that crosses this limit is still sent."""
EPHEMERAL_PORTS = range(32768, 61000)
"""The source ports for connections, which are used in turn."""


class _InFlight(NamedTuple):
    """A packet that the kernel has accepted for sending."""

    arrives_at: float
    """The earliest time of arrival. An earlier packet can delay it further."""
    left_at: float
    """The time at which its last byte leaves the machine."""
    deadline: float
    """The time at which the connection breaks if the packet has not arrived."""
    packet: bytes


class Connection:
    """A connection from one process to one endpoint. It starts to connect as soon as it is created."""

    def __init__(self, medium: Medium, source: Listener, target: Endpoint, limits: StreamLimits) -> None:
        self.is_closed = False
        """Whether the connection has ended. Any packets that are offered afterwards are lost."""
        self.used_at = medium.timeline.now
        """The time at which the latest packet was offered."""
        self._medium = medium
        self._sender = source.machine
        self._receiver = medium.machines[target]
        port = EPHEMERAL_PORTS[next(medium.connections) % len(EPHEMERAL_PORTS)]
        self._source = Endpoint(source.endpoint.host, port)
        self._target = target
        self._limits = limits
        self._peer: Listener | None = None
        """
        The listener that has accepted the connection, or None while the connection is being established.
        """
        self._queue: deque[bytes] = deque()
        self._queue_bytes = 0
        self._in_flight: deque[_InFlight] = deque()
        self._unacked_bytes = 0
        self._ack_deadline = inf
        """The deadline for an overdue acknowledgement, or infinity if none is overdue."""
        self._free_at = 0.0
        """The time at which the link will have transmitted all packets that the kernel has accepted."""
        self._closing = False
        self._powerless = False
        """Whether the sender's machine has lost power, so that nothing is retransmitted."""
        medium.timeline.after(limits.connect_s, self._time_out_connect)
        self._dial(REDIAL_S)

    @property
    def idle(self) -> bool:
        """Whether no packet is queued, in flight or unacknowledged."""
        return not self._queue and not self._in_flight and self._ack_deadline == inf

    def offer(self, packet: bytes) -> None:
        """Queues a packet for sending. If the queue overflows, the oldest queued packets are dropped."""
        limits = self._limits
        self.used_at = self._medium.timeline.now
        self._queue.append(packet)
        self._queue_bytes += len(packet)
        if self._peer is not None:
            self._write()
        while len(self._queue) > 1 and (
            len(self._queue) > limits.queue_max or self._queue_bytes > limits.queue_bytes_max
        ):
            self._queue_bytes -= len(self._queue.popleft())
            self._medium.counters["stream.queue-full"] += 1

    def finish(self) -> None:
        """
        Closes the connection gracefully.

        Queued packets have `close_s` to be passed to the kernel, which continues to send what it has
        accepted.
        """
        self._closing = True
        if self.idle:
            self._end()
        else:
            self._medium.timeline.after(self._limits.close_s, self._drop_queue)

    def abandon(self, *, lost_power: bool = False) -> None:
        """
        Closes the connection because its process has exited. Queued and partly sent packets are lost.

        Args:
            lost_power: Whether the machine has lost power, so that its kernel cannot retransmit either.
        """
        self._closing = True
        self._powerless = lost_power
        now = self._medium.timeline.now
        while self._in_flight and self._in_flight[-1].left_at > now:
            self._in_flight.pop()
            self._medium.counters["stream.lost"] += 1
        self._drop_queue()

    def refuse(self) -> None:
        """Resets the connection. The process that opened it notices only if the reset reaches it."""
        medium = self._medium
        if medium.links.reaches(self._receiver, self._sender):
            medium.timeline.after(medium.delay_s(self._reverse_link()), self._receive_reset)

    # Closing

    def _drop_queue(self) -> None:
        self._medium.counters["stream.lost"] += len(self._queue)
        self._queue.clear()
        self._end_if_done()

    def _receive_reset(self) -> None:
        if not self.is_closed:
            self._end("" if self.idle else "stream.reset")

    def _time_out_connect(self) -> None:
        if self._peer is None and not self.is_closed:
            self._end("stream.unreachable")

    def _end_if_done(self) -> None:
        if self._closing and self.idle:
            self._end()

    def _end(self, counter: str = "") -> None:
        self.is_closed = True
        if counter:
            self._medium.counters[counter] += 1
        self._medium.counters["stream.lost"] += len(self._queue) + len(self._in_flight)
        self._queue.clear()
        self._in_flight.clear()
        if self._peer is not None:
            self._peer.incoming.pop(self, None)

    # Reachability

    def _forward_link(self) -> Quality:
        return self._medium.links.between(self._sender, self._receiver)

    def _reverse_link(self) -> Quality:
        return self._medium.links.between(self._receiver, self._sender)

    def _reaches_receiver(self) -> bool:
        return self._medium.links.reaches(self._sender, self._receiver)

    def _reaches_sender(self) -> bool:
        """Returns whether the receiver's replies arrive. A machine that is powered off sends none."""
        medium = self._medium
        return medium.links.reaches(self._receiver, self._sender) and self._receiver not in medium.powered_off

    # Opening

    def _dial(self, wait_s: float) -> None:
        """Starts an attempt to connect, which takes one round trip."""
        medium = self._medium
        if not self.is_closed:
            round_trip_s = medium.delay_s(self._forward_link()) + medium.delay_s(self._reverse_link())
            medium.timeline.after(round_trip_s, self._finish_dial, medium.timeline.now + wait_s, wait_s)

    def _finish_dial(self, redial_at: float, wait_s: float) -> None:
        """Completes an attempt to connect, or schedules another attempt if the handshake was lost."""
        medium = self._medium
        if self.is_closed:
            return
        if not self._reaches_receiver() or not self._reaches_sender() or self._loses_segment():
            medium.timeline.at(redial_at, self._dial, 2 * wait_s)
            return
        peer = medium.listeners.get(self._target)
        if peer is None:
            self._end("stream.unreachable")
        elif not self._admit(peer):
            self._end("stream.crowded")
        else:
            medium.counters["stream.opened"] += 1
            self._peer = peer
            peer.incoming[self] = None
            self._write()

    def _loses_segment(self) -> bool:
        random = self._medium.rng.random
        return any(
            link.loss and random() < link.loss for link in (self._forward_link(), self._reverse_link())
        )

    def _admit(self, peer: Listener) -> bool:
        """Returns whether the receiver has room, after closing an idle connection if necessary."""
        if len(peer.incoming) < self._limits.incoming_max:
            return True
        longest_idle = next((incoming for incoming in peer.incoming if incoming.idle), None)
        if longest_idle is None:
            return False
        del peer.incoming[longest_idle]
        longest_idle.refuse()
        return True

    # Sending

    def _write(self) -> None:
        """Passes queued packets to the kernel until the window is full."""
        medium = self._medium
        while self._queue and self._unacked_bytes < WINDOW_BYTES:
            packet = self._queue.popleft()
            size_bytes = len(packet)
            self._queue_bytes -= size_bytes
            self._unacked_bytes += size_bytes
            medium.sent_bytes[self._sender] += size_bytes
            link = self._forward_link()
            begins_at = max(medium.timeline.now, self._free_at)
            left_at = (
                begins_at + size_bytes / link.bytes_per_s + self._retransmission_delay_s(size_bytes, link)
            )
            self._free_at = left_at
            arrives_at = left_at + medium.delay_s(link)
            self._in_flight.append(_InFlight(arrives_at, left_at, begins_at + self._limits.packet_s, packet))
            if len(self._in_flight) == 1:
                self._await_arrival()

    def _retransmission_delay_s(self, size_bytes: int, link: Quality) -> float:
        """Returns the delay that lost segments add to a packet. Sampling stops at the packet's deadline."""
        total_s = 0.0
        if link.loss:
            random = self._medium.rng.random
            for _ in range(ceil(size_bytes / SEGMENT_BYTES)):
                wait_s = RETRANSMIT_S
                while total_s <= self._limits.packet_s and random() < link.loss:
                    self._medium.counters["stream.repeated"] += 1
                    total_s += wait_s
                    wait_s *= 2
        return total_s

    # Arriving

    def _await_arrival(self) -> None:
        first = self._in_flight[0]
        self._medium.timeline.at(min(first.arrives_at, first.deadline), self._arrive, RETRANSMIT_S)

    def _arrive(self, wait_s: float) -> None:
        """Tries to deliver the oldest packet in flight, which is now due."""
        if self.is_closed or not self._in_flight:
            return
        medium, peer, first = self._medium, self._peer, self._in_flight[0]
        assert peer is not None
        link = self._forward_link()
        if medium.timeline.now >= first.deadline:
            self._end("stream.broken")
        elif not self._reaches_receiver():
            self._retransmit(first, wait_s)
        elif link.reset and medium.rng.random() < link.reset:
            self._end("stream.reset")
        elif self in peer.incoming:
            self._in_flight.popleft()
            # Re-insert the connection, which marks it as the receiver's most recently used one.
            del peer.incoming[self]
            peer.incoming[self] = None
            if self._in_flight:
                self._await_arrival()
            self._acknowledge(first)
            peer.deliver(first.packet, self._source)  # must come last, as it may send on this connection
        else:
            medium.counters["stream.half-open"] += 1
            if self._reaches_sender():
                self.refuse()
            else:
                self._retransmit(first, wait_s)

    def _retransmit(self, first: _InFlight, wait_s: float) -> None:
        if self._powerless:
            self._end()
            return
        timeline = self._medium.timeline
        self._medium.counters["stream.repeated"] += 1
        timeline.at(min(timeline.now + wait_s, first.deadline), self._arrive, 2 * wait_s)

    # Acknowledging

    def _acknowledge(self, arrived: _InFlight) -> None:
        """Acknowledges a packet. Without acknowledgements, the sender stalls and eventually times out."""
        if self._reaches_sender():
            self._receive_ack()
        elif self._ack_deadline == inf:
            self._ack_deadline = arrived.deadline
            self._await_ack(RETRANSMIT_S)

    def _await_ack(self, wait_s: float) -> None:
        timeline, deadline = self._medium.timeline, self._ack_deadline
        timeline.at(min(timeline.now + wait_s, deadline), self._retry_ack, deadline, 2 * wait_s)

    def _retry_ack(self, deadline: float, wait_s: float) -> None:
        if self.is_closed or self._ack_deadline != deadline:
            return
        if self._medium.timeline.now >= deadline:
            self._end("stream.broken")
        elif self._reaches_receiver() and self._reaches_sender():  # the retransmission gets through
            self._receive_ack()
        else:
            self._medium.counters["stream.repeated"] += 1
            self._await_ack(wait_s)

    def _receive_ack(self) -> None:
        """Marks all delivered packets as acknowledged, which reopens the window."""
        self._ack_deadline = inf
        self._unacked_bytes = sum(len(flight.packet) for flight in self._in_flight)
        self._write()
        self._end_if_done()
