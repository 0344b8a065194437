"""
Sends packets that are too big for a datagram over TCP.

Each side sends only on connections that it has opened.

On the wire each packet follows its length, 4 bytes in network order.  Connections are kept and reused. When
one breaks, its packets are lost.  Network errors are counted, and never raised.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
from collections import Counter, OrderedDict, deque
from collections.abc import Callable, Collection, Iterable
from dataclasses import dataclass
from functools import partial
from io import BytesIO
from itertools import islice
from typing import TypeVar

from weaveipam.core.protocol.effects import STREAM_BYTES_MAX
from weaveipam.core.protocol.values import Endpoint
from weaveipam.daemon.flood_filter import FloodFilter, shut_out

T = TypeVar("T")

COUNTERS = (
    "packets.in.stream",
    "packets.out.stream",
    "bytes.in.stream",
    "bytes.out.stream",
    "dropped.stream-oversize",
    "dropped.stream-queue-full",
    "dropped.stream-unreachable",
    "dropped.stream-broken",
    "connections.in",
    "connections.out",
    "closed.garbage",
    "closed.slow",
    "closed.crowded",
    "closed.flood",
)
"""
Names of the counters.

`dropped` counts packets that were not sent. `closed` counts connections from peers that this side has ended:
because of a wrong length, a packet that could not be opened or took too long, a full buffer, or too many
connections of its host in a short time.
"""

LENGTH_BYTES = 4
"""In front of each packet: its length, 1 to STREAM_BYTES_MAX, in network order."""
READ_AHEAD_BYTES = 1 << 18
"""Bytes that asyncio buffers for each connection. Big packets are read in pieces of this size."""

assert STREAM_BYTES_MAX < 1 << 8 * LENGTH_BYTES


@dataclass(frozen=True, slots=True, kw_only=True)
class StreamLimits:
    """Limits of sizes, numbers and times. The defaults are for daemons."""

    connect_s: float = 3.0
    """
    Seconds to connect, enough for two lost SYNs (1 s and 2 s later).

    Then the waiting packets are dropped.
    """
    packet_s: float = 30.0
    """Seconds for one packet from its first byte to its last, on both sides: 4 MiB at 140 KB/s."""
    idle_s: float = 60.0
    """
    Seconds after which the opener closes an unused connection.

    The other side waits twice as long, so it only closes connections whose peer has disappeared.
    """
    outgoing_max: int = 64
    """Connections opened. If there are more, those that are idle for the longest time are closed."""
    busy_max: int = 256
    """The same if all have packets, as for a proposal to all members. The oldest then loses its packets."""
    incoming_max: int = 128
    """
    Connections accepted.

    If there are more, the one idle for the longest time is closed, or the new one if all are busy.
    """
    queue_max: int = 32
    """Packets that wait for one peer. If there are more, the oldest is dropped."""
    queue_bytes_max: int = STREAM_BYTES_MAX
    """Bytes of those packets. The newest packet is always kept."""
    outgoing_bytes_max: int = 4 * STREAM_BYTES_MAX
    """Bytes of the packets that wait for all peers. A packet that would exceed them is dropped."""
    incoming_bytes_max: int = 4 * STREAM_BYTES_MAX
    """Bytes of all packets that are being received. A connection that would exceed them is closed."""
    incoming_host_max: int = 32
    """Connections accepted from one host. Further ones are treated as those beyond `incoming_max`."""
    incoming_host_burst: int = 64
    """
    Connections accepted from one host in a quarter of a second.

    If there are more, it is shut out for a second.

    Each READ_AHEAD_BYTES of a packet that could not be opened count as one connection.
    """
    incoming_host_bytes_max: int = STREAM_BYTES_MAX
    """Bytes of `incoming_bytes_max` for one host."""
    close_s: float = 1.0
    """Seconds to send what is queued when closing."""

    def to_close(self, outgoing: Collection[T], idle: Iterable[T]) -> list[T]:
        """The connections that make room for a new one. Both arguments begin with the one unused longest."""
        closed = list(islice(idle, max(0, len(outgoing) + 1 - self.outgoing_max)))
        return closed or list(islice(outgoing, len(outgoing) >= self.busy_max))


class _Outgoing:
    """The connection to one peer, and the packets that wait for it."""

    def __init__(
        self,
        address: tuple[str, int],
        local_host: str | None,
        limits: StreamLimits,
        counters: Counter[str],
    ) -> None:
        self._address = address
        self._local = (local_host, 0) if local_host is not None else None
        self._limits = limits
        self._counters = counters
        self._queue: deque[bytes] = deque()
        self.queue_bytes = 0
        """Bytes of the waiting packets. Not updated after the end."""
        self._something_to_send = asyncio.Event()
        self._last = False
        self.busy = False
        """Whether it sends a packet, or has one to send."""
        self.ended = False
        """
        Whether it has ended.

        Then it must not get packets, because they would be lost without being counted.
        """
        self.task = asyncio.get_running_loop().create_task(self._run(), name=f"stream to {address}")

    def offer(self, packet: bytes) -> None:
        self._queue.append(packet)
        self.queue_bytes += len(packet)
        self.busy = True
        limits = self._limits
        while len(self._queue) > 1 and (
            len(self._queue) > limits.queue_max or self.queue_bytes > limits.queue_bytes_max
        ):
            self.queue_bytes -= len(self._queue.popleft())
            self._counters["dropped.stream-queue-full"] += 1
        self._something_to_send.set()

    def finish(self) -> None:
        """Ends the connection after the waiting packets were sent."""
        self._last = True
        self._something_to_send.set()

    async def _run(self) -> None:
        stream: tuple[asyncio.StreamReader, asyncio.StreamWriter] | None = None
        trouble = "dropped.stream-unreachable"
        in_flight_count = 0
        try:
            while await self._wait_for_packet():
                if stream is not None and _is_over(*stream):
                    stream[1].transport.abort()
                    stream = None
                if stream is None:
                    trouble = "dropped.stream-unreachable"
                    stream = await self._connect()
                    trouble = "dropped.stream-broken"
                packet = self._queue.popleft()
                self.queue_bytes -= len(packet)
                in_flight_count = 1
                await self._write(stream[1], packet)
                in_flight_count = 0
        except OSError:  # includes TimeoutError
            self._counters[trouble] += len(self._queue) + in_flight_count
        except asyncio.CancelledError:
            self._counters["dropped.stream-broken"] += len(self._queue) + in_flight_count
            raise
        finally:
            self.ended = True
            if stream is not None:
                # After an error the unsent bytes are useless, and otherwise there are none.
                stream[1].transport.abort()
                with contextlib.suppress(OSError):
                    await stream[1].wait_closed()

    async def _wait_for_packet(self) -> bool:
        """True when there is a packet to send, False after the idle time or if this is to end."""
        if not self._queue and not self._last:
            self.busy = False
            self._something_to_send.clear()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(self._limits.idle_s):
                    await self._something_to_send.wait()
        return bool(self._queue)

    async def _connect(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        host, port = self._address
        async with asyncio.timeout(self._limits.connect_s):
            reader, writer = await asyncio.open_connection(host, port, local_addr=self._local)
        # So `drain` waits until the kernel has all bytes, and the time limit covers the whole packet.
        writer.transport.set_write_buffer_limits(high=0)
        # Otherwise the connection to a peer without power would seem to work for many minutes.
        with contextlib.suppress(OSError):
            writer.get_extra_info("socket").setsockopt(
                socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, int(self._limits.packet_s * 1000)
            )
        self._counters["connections.out"] += 1
        return reader, writer

    async def _write(self, writer: asyncio.StreamWriter, packet: bytes) -> None:
        async with asyncio.timeout(self._limits.packet_s):
            # Not `writelines`: in CPython 3.12 and 3.13.0, `drain` does not wait after it.
            writer.write(len(packet).to_bytes(LENGTH_BYTES, "big") + packet)
            await writer.drain()
        self._counters["packets.out.stream"] += 1
        self._counters["bytes.out.stream"] += len(packet)


def _is_over(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> bool:
    """Whether the peer has closed or broken the connection, found out without sending anything."""
    return reader.at_eof() or reader.exception() is not None or writer.is_closing()


async def _whole(reader: asyncio.StreamReader, size_bytes: int) -> bytes:
    """Reads a packet in pieces. `readexactly` copies a big packet at the end, which blocks the event loop."""
    packet = BytesIO()
    while missing_bytes := size_bytes - packet.tell():
        piece = await reader.read(min(missing_bytes, READ_AHEAD_BYTES))
        if not piece:
            raise EOFError
        packet.write(piece)
    return packet.getvalue()


@dataclass(slots=True, eq=False)
class _Incoming:
    writer: asyncio.StreamWriter
    task: asyncio.Task[None] | None
    source: Endpoint
    busy: bool = False
    """Whether a packet is being received."""
    claimed_bytes: int = 0
    """Bytes of that packet."""
    last_bytes: int = 0
    """Bytes of the packet before."""


class Streams:
    """Sends and receives packets over TCP. Create it with `open`, end it with `close`."""

    def __init__(
        self,
        deliver: Callable[[bytes, Endpoint], None],
        counters: Counter[str],
        limits: StreamLimits,
        local_host: str | None,
        flood_filter: FloodFilter,
    ) -> None:
        self._deliver = deliver
        self._counters = counters
        self._limits = limits
        self._local_host = local_host
        self._filter = flood_filter
        self._server: asyncio.Server | None = None
        # The one unused for the longest time comes first.
        self._outgoing: OrderedDict[tuple[str, int], _Outgoing] = OrderedDict()
        # Includes connections that have ended, but are still closing their socket.
        self._sending: set[asyncio.Task[None]] = set()
        # By the `source` object that its packets are delivered with. The one idle for the longest time comes
        # first.
        self._incoming: OrderedDict[int, _Incoming] = OrderedDict()
        self._closing = False

    @classmethod
    async def open(
        cls,
        sock: socket.socket,
        deliver: Callable[[bytes, Endpoint], None],
        counters: Counter[str],
        *,
        limits: StreamLimits,
        local_host: str | None,
    ) -> Streams:
        """
        Starts to listen on a bound TCP socket, and closes it at the end.

        Args:
            sock: TCP over IPv4 or IPv6.
            deliver: Called in the event loop with each packet of 1 to STREAM_BYTES_MAX bytes and its source,
                whose port is not one to answer to.  Must neither block nor raise.
            counters: Where the names in COUNTERS are counted.
            limits: Limits of sizes, numbers and times.
            local_host: Numeric address that outgoing connections are bound to. None: the kernel chooses.
        """
        burst = limits.incoming_host_burst
        flood_filter = FloodFilter(partial(shut_out, sock), asyncio.get_running_loop(), burst, burst + 1)
        streams = cls(deliver, counters, limits, local_host, flood_filter)
        streams._server = await asyncio.start_server(
            streams._serve, sock=sock, limit=READ_AHEAD_BYTES, backlog=limits.incoming_max
        )
        return streams

    def send(self, packet: bytes, address: tuple[str, int]) -> None:
        """
        Queues one packet for a numeric address of the socket's family and a port of 1 to 65535.

        An empty packet, or one longer than STREAM_BYTES_MAX, is dropped and counted.
        """
        if self._closing:
            return
        if not 0 < len(packet) <= STREAM_BYTES_MAX:
            self._counters["dropped.stream-oversize"] += 1
            return
        waiting_bytes = sum(
            connection.queue_bytes for connection in self._outgoing.values() if not connection.ended
        )
        if waiting_bytes + len(packet) > self._limits.outgoing_bytes_max:
            self._counters["dropped.stream-queue-full"] += 1
            return
        outgoing = self._outgoing.get(address)
        if outgoing is None or outgoing.ended:
            self._make_room()
            outgoing = _Outgoing(address, self._local_host, self._limits, self._counters)
            self._outgoing[address] = outgoing
            self._sending.add(outgoing.task)
            outgoing.task.add_done_callback(self._sending.discard)
        self._outgoing.move_to_end(address)
        outgoing.offer(packet)

    def hang_up(self, source: Endpoint) -> None:
        """
        Ends the connection whose packets were delivered with this object as the source.

        Packets that wait are dropped.  An equal object does nothing, as datagrams can have a forged source.
        """
        incoming = self._incoming.get(id(source))
        if incoming is None or incoming.writer.transport.is_closing():
            return
        self._counters["closed.garbage"] += 1
        incoming.writer.transport.abort()
        pieces = incoming.last_bytes // READ_AHEAD_BYTES  # each piece cost as much as a connection
        if pieces and not self._filter.admits(source.host, pieces):
            for other in self._incoming.values():
                if other.source.host == source.host and not other.writer.transport.is_closing():
                    self._counters["closed.flood"] += 1
                    other.writer.transport.abort()

    def reconnect(self) -> None:
        """Drops all connections that this side has opened, with their waiting packets."""
        while self._outgoing:
            self._outgoing.popitem()[1].task.cancel()

    async def close(self) -> None:
        """Stops receiving, sends what is queued (for at most `close_s`), and ends all connections."""
        self._closing = True
        self._filter.stop()
        if self._server is not None:
            self._server.close()
        # Aborted, not cancelled: before Python 3.12, asyncio fails if its own tasks are cancelled.
        serving = [connection.task for connection in self._incoming.values() if connection.task is not None]
        for incoming in self._incoming.values():
            incoming.writer.transport.abort()
        for connection in self._outgoing.values():
            connection.finish()
        if sending := set(self._sending):
            _, late = await asyncio.wait(sending, timeout=self._limits.close_s)
            for task in late:
                task.cancel()
            await asyncio.wait(sending)
        if serving:
            await asyncio.wait(serving)
        if self._server is not None:
            await self._server.wait_closed()

    def _make_room(self) -> None:
        """Removes ended connections, and the one unused for the longest time if there are too many."""
        for address in [address for address, connection in self._outgoing.items() if connection.ended]:
            del self._outgoing[address]
        idle = (address for address, connection in self._outgoing.items() if not connection.busy)
        for address in self._limits.to_close(self._outgoing, idle):
            self._outgoing.pop(address).task.cancel()

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        source = Endpoint(*(writer.get_extra_info("peername") or ("", 0))[:2])
        incoming = _Incoming(writer, asyncio.current_task(), source)
        number = id(source)
        if not self._filter.admits(source.host):
            self._counters["closed.flood"] += 1
            writer.transport.abort()
            return
        if self._closing or not self._admit(source.host):
            writer.transport.abort()
            return
        self._incoming[number] = incoming
        self._counters["connections.in"] += 1
        try:
            # After an abort, data that has arrived already is ignored.
            while (
                not writer.transport.is_closing()
                and (packet := await self._read(reader, incoming)) is not None
            ):
                self._incoming.move_to_end(number)
                self._counters["packets.in.stream"] += 1
                self._counters["bytes.in.stream"] += len(packet)
                incoming.last_bytes = len(packet)
                self._deliver(packet, source)
                del packet  # frees the memory before the next packet comes
                # Otherwise a connection full of small packets would be read to its end before all others.
                await asyncio.sleep(0)
        except TimeoutError:
            self._counters["closed.slow"] += 1
        except (OSError, EOFError):
            pass  # the connection broke, perhaps inside a packet, which is lost
        finally:
            del self._incoming[number]
            writer.transport.abort()
            with contextlib.suppress(OSError):
                await writer.wait_closed()

    def _admit(self, host: str) -> bool:
        """
        Makes room for one more connection of a host.

        False if all that could be closed are receiving a packet.
        """
        limits = self._limits
        in_the_way = [connection for connection in self._incoming.values() if connection.source.host == host]
        if len(in_the_way) < limits.incoming_host_max:
            if len(self._incoming) < limits.incoming_max:
                return True
            in_the_way = list(self._incoming.values())
        self._counters["closed.crowded"] += 1
        # Connections that are closing already do not count: each new one needs its own place.
        idle = (
            connection
            for connection in in_the_way
            if not connection.busy and not connection.writer.transport.is_closing()
        )
        longest_idle = next(idle, None)
        if longest_idle is None:
            return False
        longest_idle.writer.transport.abort()
        return True

    def _claim(self, incoming: _Incoming, size_bytes: int) -> bool:
        """Reserves memory for a packet. False if there is not enough."""
        others = self._incoming.values()
        all_bytes = sum(other.claimed_bytes for other in others)
        host_bytes = sum(other.claimed_bytes for other in others if other.source.host == incoming.source.host)
        if all_bytes + size_bytes > self._limits.incoming_bytes_max:
            return False
        if host_bytes + size_bytes > self._limits.incoming_host_bytes_max:
            return False
        incoming.claimed_bytes = size_bytes
        return True

    async def _read(self, reader: asyncio.StreamReader, incoming: _Incoming) -> bytes | None:
        """
        Returns the next packet; None if the connection has ended or sent a wrong length.

        Raises:
            TimeoutError: the packet took too long, or did not come.
            EOFError: the connection ended inside a packet.
            OSError: the connection broke.
        """
        async with asyncio.timeout(2 * self._limits.idle_s):
            first = await reader.read(1)
        if not first:
            return None
        incoming.busy = True
        try:
            async with asyncio.timeout(self._limits.packet_s):
                length = first + await reader.readexactly(LENGTH_BYTES - 1)
                size_bytes = int.from_bytes(length, "big")
                if not 0 < size_bytes <= STREAM_BYTES_MAX:
                    self._counters["closed.garbage"] += 1
                    return None
                if not self._claim(incoming, size_bytes):
                    self._counters["closed.crowded"] += 1
                    return None
                return await _whole(reader, size_bytes)
        finally:
            incoming.claimed_bytes = 0
            incoming.busy = False
