"""
The simulated TCP connections of one process.

This module replaces `weaveipam.daemon.transport.streams` and the kernel below it, and enforces the same
limits.
"""

from __future__ import annotations

from collections import OrderedDict

from simulations.simulator.world import connection as connections
from simulations.simulator.world.connection import Connection
from simulations.simulator.world.medium import Listener, Medium
from weaveipam.core.protocol.effects import STREAM_BYTES_MAX
from weaveipam.core.protocol.values import Endpoint
from weaveipam.daemon.transport.streams import StreamLimits

COUNTERS = (*connections.COUNTERS, "stream.oversize", "stream.nobody")
"""The counter names. `nobody` counts packets to an endpoint at which no process has ever listened."""


class Streams:
    """The outgoing connections of one process, and its end of the incoming connections."""

    def __init__(self, medium: Medium, listener: Listener, limits: StreamLimits) -> None:
        self._medium = medium
        self._listener = listener
        self._limits = limits
        # Ordered from the least to the most recently used.
        self._outgoing: OrderedDict[Endpoint, Connection] = OrderedDict()

    def send(self, packet: bytes, target: Endpoint) -> None:
        """Queues a packet. Empty and oversized packets, and packets to an unknown endpoint, are dropped."""
        if not 0 < len(packet) <= STREAM_BYTES_MAX:
            self._medium.counters["stream.oversize"] += 1
            return
        if target not in self._medium.machines:
            self._medium.counters["stream.nobody"] += 1
            return
        connection = self._outgoing.get(target)
        if connection is not None and self._has_idled_out(connection):
            connection.finish()
        if connection is None or connection.is_closed:
            self._make_room()
            connection = Connection(self._medium, self._listener, target, self._limits)
            self._outgoing[target] = connection
        self._outgoing.move_to_end(target)
        connection.offer(packet)

    def close(self) -> None:
        """Closes the outgoing connections gracefully, and resets the incoming ones."""
        for connection in self._outgoing.values():
            connection.finish()
        self._drop_incoming(send_reset=True)

    def abort(self, *, silent: bool) -> None:
        """Closes all connections immediately. Peers get a reset unless `silent` indicates a power failure."""
        for connection in self._outgoing.values():
            connection.abandon(lost_power=silent)
        self._drop_incoming(send_reset=not silent)

    def _drop_incoming(self, *, send_reset: bool) -> None:
        incoming = list(self._listener.incoming)
        self._listener.incoming.clear()
        if send_reset:
            for connection in incoming:
                connection.refuse()

    def _has_idled_out(self, connection: Connection) -> bool:
        return connection.idle and self._medium.timeline.now - connection.used_at >= self._limits.idle_s

    def _make_room(self) -> None:
        """Discards ended connections, and closes the least recently used idle one if there are too many."""
        for target in [target for target, connection in self._outgoing.items() if connection.is_closed]:
            del self._outgoing[target]
        idle = (target for target, connection in self._outgoing.items() if connection.idle)
        for target in self._limits.to_close(self._outgoing, idle):
            self._outgoing.pop(target).abandon()
