"""
Sends and receives packets over TCP when they are too big for a datagram.

Connections are one-way: a daemon sends only on connections that it has opened, and keeps them open for reuse.
Each packet is prefixed with its length, as 4 bytes in network byte order. When a connection breaks, its
queued packets are lost. Network errors are counted and never raised.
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
from weaveipam.daemon.transport.flood_filter import FloodFilter, block_hosts
from weaveipam.system.tasks import record_failure, start_job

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
The names of the counters that this module updates.

`dropped.*` counts packets that were not sent. `closed.*` counts incoming connections that this daemon has
closed: `garbage` for an invalid length or a packet that could not be decrypted, `slow` for a timeout,
`crowded` for a connection or memory limit, and `flood` for too many connections from one host in a short
time.
"""

LENGTH_BYTES = 4
"""The size of the length prefix, which holds a value from 1 to `STREAM_BYTES_MAX` in network byte order."""
READ_AHEAD_BYTES = 1 << 18
"""The size of asyncio's read buffer for each connection. Large packets are read in chunks of this size."""

assert STREAM_BYTES_MAX < 1 << 8 * LENGTH_BYTES


@dataclass(frozen=True, slots=True, kw_only=True)
class StreamLimits:
    """Timeouts and resource limits for TCP connections. Daemons use the defaults."""

    connect_s: float = 3.0
    """
    The connect timeout in seconds, after which the queued packets are dropped.

    It allows for two lost SYNs, which are retransmitted after 1 s and 2 s.
    """
    packet_s: float = 30.0
    """Seconds allowed for sending or receiving one whole packet, which is enough for 4 MiB at 140 KB/s."""
    idle_s: float = 60.0
    """
    Seconds after which the sender closes an idle connection.

    The receiver waits twice as long, so it only closes connections whose peer has disappeared.
    """
    outgoing_max: int = 64
    """The soft limit on outgoing connections. Beyond it, the connections that are idle longest are closed."""
    busy_max: int = 256
    """
    The hard limit on outgoing connections.

    It applies when all connections have packets to send, for example during a proposal to all members. The
    least recently used connection is then closed, and loses its packets.
    """
    incoming_max: int = 128
    """
    The most incoming connections.

    Beyond the limit, the connection that is idle longest is closed, or the new connection if all are busy.
    """
    queue_max: int = 32
    """The most packets queued for one peer. Beyond the limit, the oldest packet is dropped."""
    queue_bytes_max: int = STREAM_BYTES_MAX
    """The most bytes queued for one peer. The newest packet is always kept."""
    outgoing_bytes_max: int = 4 * STREAM_BYTES_MAX
    """The most bytes queued for all peers together. A packet that would exceed the limit is dropped."""
    incoming_bytes_max: int = 4 * STREAM_BYTES_MAX
    """The most bytes of all partially received packets. A connection that would exceed it is closed."""
    incoming_host_max: int = 32
    """The most incoming connections from one host. It is enforced in the same way as `incoming_max`."""
    incoming_host_burst: int = 64
    """
    The most new connections from one host in a quarter of a second.

    A host that exceeds the limit is blocked for a second. Sending garbage counts against the same limit: a
    packet that cannot be decrypted counts as one connection for every `READ_AHEAD_BYTES` of its size.
    """
    incoming_host_bytes_max: int = STREAM_BYTES_MAX
    """The share of `incoming_bytes_max` that one host may use."""
    close_s: float = 1.0
    """Seconds allowed for sending the queued packets at shutdown."""

    def to_close(self, outgoing: Collection[T], idle: Iterable[T]) -> list[T]:
        """
        Returns the outgoing connections to close in order to make room for a new one.

        `outgoing` has all connections and `idle` has the idle ones, both with the least recently used first.
        """
        closed = list(islice(idle, max(0, len(outgoing) + 1 - self.outgoing_max)))
        if not closed and len(outgoing) >= self.busy_max:
            return list(islice(outgoing, 1))
        return closed


class _Outgoing:
    """The outgoing connection to one peer, with its queue of packets."""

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
        """The total size of the queued packets. It is no longer updated once `ended` is true."""
        self._has_work = asyncio.Event()
        self._finishing = False
        self.busy = False
        """Whether a packet is being sent or is queued."""
        self.ended = False
        """
        Whether the connection has ended.

        An ended connection must not be offered packets, because they would be lost without being counted.
        """
        self.task = start_job("TCP sender", self._run())

    def offer(self, packet: bytes) -> None:
        """Queues a packet, and drops the oldest ones if the queue exceeds its limits."""
        self._queue.append(packet)
        self.queue_bytes += len(packet)
        self.busy = True
        limits = self._limits
        while len(self._queue) > 1 and (
            len(self._queue) > limits.queue_max or self.queue_bytes > limits.queue_bytes_max
        ):
            self.queue_bytes -= len(self._queue.popleft())
            self._counters["dropped.stream-queue-full"] += 1
        self._has_work.set()

    def finish(self) -> None:
        """Closes the connection after the queued packets have been sent."""
        self._finishing = True
        self._has_work.set()

    async def _run(self) -> None:
        """Sends the queued packets, connecting as needed, until the connection is idle or fails."""
        stream: tuple[asyncio.StreamReader, asyncio.StreamWriter] | None = None
        drop_counter = "dropped.stream-unreachable"
        in_flight_count = 0
        try:
            while await self._wait_for_packet():
                if stream is not None and _is_closed(*stream):
                    stream[1].transport.abort()
                    stream = None
                if stream is None:
                    drop_counter = "dropped.stream-unreachable"
                    stream = await self._connect()
                    drop_counter = "dropped.stream-broken"
                packet = self._queue.popleft()
                self.queue_bytes -= len(packet)
                in_flight_count = 1
                await self._write(stream[1], packet)
                in_flight_count = 0
        except OSError:  # includes TimeoutError
            self._counters[drop_counter] += len(self._queue) + in_flight_count
        except asyncio.CancelledError:
            self._counters["dropped.stream-broken"] += len(self._queue) + in_flight_count
            raise
        finally:
            self.ended = True
            if stream is not None:
                # Aborting is safe: after an error the unsent bytes are useless, and otherwise there are none.
                stream[1].transport.abort()
                with contextlib.suppress(OSError):
                    await stream[1].wait_closed()

    async def _wait_for_packet(self) -> bool:
        """Waits for a packet to send. Returns False after the idle timeout, or once `finish` is complete."""
        if not self._queue and not self._finishing:
            self.busy = False
            self._has_work.clear()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(self._limits.idle_s):
                    await self._has_work.wait()
        return bool(self._queue)

    async def _connect(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        host, port = self._address
        async with asyncio.timeout(self._limits.connect_s):
            reader, writer = await asyncio.open_connection(host, port, local_addr=self._local)
        # Without a write buffer, `drain` waits until the kernel has all bytes, so the timeout covers the
        # whole packet.
        writer.transport.set_write_buffer_limits(high=0)
        # Without this timeout, a connection to a powered-off peer would appear to work for many minutes.
        with contextlib.suppress(OSError):
            writer.get_extra_info("socket").setsockopt(
                socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, int(self._limits.packet_s * 1000)
            )
        self._counters["connections.out"] += 1
        return reader, writer

    async def _write(self, writer: asyncio.StreamWriter, packet: bytes) -> None:
        async with asyncio.timeout(self._limits.packet_s):
            # Avoid `writelines`, because in CPython 3.12 and 3.13.0 `drain` does not wait after it.
            writer.write(len(packet).to_bytes(LENGTH_BYTES, "big") + packet)
            await writer.drain()
        self._counters["packets.out.stream"] += 1
        self._counters["bytes.out.stream"] += len(packet)


def _is_closed(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> bool:
    """Returns whether the peer has closed or reset the connection. Sends nothing."""
    return reader.at_eof() or reader.exception() is not None or writer.is_closing()


async def _read_exactly(reader: asyncio.StreamReader, size_bytes: int) -> bytes:
    """Reads a packet in chunks. `readexactly` would block the event loop while it copies a large packet."""
    packet = BytesIO()
    while missing_bytes := size_bytes - packet.tell():
        chunk = await reader.read(min(missing_bytes, READ_AHEAD_BYTES))
        if not chunk:
            raise EOFError
        packet.write(chunk)
    return packet.getvalue()


@dataclass(slots=True, eq=False)
class _Incoming:
    """An incoming connection from a peer."""

    writer: asyncio.StreamWriter
    task: asyncio.Task[None] | None
    source: Endpoint
    busy: bool = False
    """Whether a packet is being received."""
    claimed_bytes: int = 0
    """The memory that is reserved for the packet being received, in bytes."""
    last_bytes: int = 0
    """The size of the last complete packet, in bytes."""


class Streams:
    """Sends and receives packets over TCP. Create it with `open`, and call `close` when done."""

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
        # Keyed by destination, with the least recently used connection first.
        self._outgoing: OrderedDict[tuple[str, int], _Outgoing] = OrderedDict()
        # This includes the tasks of connections that have ended but are still closing their socket.
        self._sending: set[asyncio.Task[None]] = set()
        # Keyed by the `id` of the `source` object that is delivered with the connection's packets. The
        # connection that is idle longest comes first.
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
        Starts listening on a bound TCP socket, and takes ownership of it.

        Args:
            sock: An IPv4 or IPv6 TCP socket.
            deliver: Called in the event loop with each packet of 1 to `STREAM_BYTES_MAX` bytes and its
                source. The source port is ephemeral, so replies cannot be sent to it. The callback must
                neither block nor raise.
            counters: Receives the counts that are listed in `COUNTERS`.
            limits: The timeouts and resource limits.
            local_host: The IP address to bind outgoing connections to, or None to let the kernel choose.
        """
        burst = limits.incoming_host_burst
        flood_filter = FloodFilter(partial(block_hosts, sock), asyncio.get_running_loop(), burst, burst + 1)
        streams = cls(deliver, counters, limits, local_host, flood_filter)
        streams._server = await asyncio.start_server(
            streams._serve, sock=sock, limit=READ_AHEAD_BYTES, backlog=limits.incoming_max
        )
        return streams

    def send(self, packet: bytes, address: tuple[str, int]) -> None:
        """
        Queues a packet. `address` must be an IP address of the socket's family and a port from 1 to 65535.

        A packet that is empty or longer than `STREAM_BYTES_MAX` is dropped and counted.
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
        Closes the incoming connection that delivered a packet with this `source`, and drops unread packets.

        `source` is compared by identity. An endpoint that is merely equal has no effect, because the source
        of a datagram can be spoofed.
        """
        incoming = self._incoming.get(id(source))
        if incoming is None or incoming.writer.transport.is_closing():
            return
        self._counters["closed.garbage"] += 1
        incoming.writer.transport.abort()
        chunks = incoming.last_bytes // READ_AHEAD_BYTES  # each chunk costs as much as a connection
        if chunks and not self._filter.admits(source.host, chunks):
            for other in self._incoming.values():
                if other.source.host == source.host and not other.writer.transport.is_closing():
                    self._counters["closed.flood"] += 1
                    other.writer.transport.abort()

    def reconnect(self) -> None:
        """Closes all outgoing connections and drops their queues, so that later packets use new ones."""
        while self._outgoing:
            self._outgoing.popitem()[1].task.cancel()

    async def close(self) -> None:
        """Stops receiving, sends the queued packets for up to `close_s`, and closes all connections."""
        self._closing = True
        self._filter.stop()
        if self._server is not None:
            self._server.close()
        # Abort incoming connections instead of cancelling their tasks, because before Python 3.12 asyncio
        # fails if its own tasks are cancelled.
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
        """Forgets ended connections, and closes the least recently used ones if there are too many."""
        for address in [address for address, connection in self._outgoing.items() if connection.ended]:
            del self._outgoing[address]
        idle = (address for address, connection in self._outgoing.items() if not connection.busy)
        for address in self._limits.to_close(self._outgoing, idle):
            self._outgoing.pop(address).task.cancel()

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Delivers the packets of one incoming connection until it ends."""
        source = Endpoint(*(writer.get_extra_info("peername") or ("", 0))[:2])
        incoming = _Incoming(writer, asyncio.current_task(), source)
        source_id = id(source)
        if not self._filter.admits(source.host):
            self._counters["closed.flood"] += 1
            writer.transport.abort()
            return
        if self._closing or not self._admit(source.host):
            writer.transport.abort()
            return
        self._incoming[source_id] = incoming
        self._counters["connections.in"] += 1
        try:
            # After an abort, ignore any data that is still buffered.
            while (
                not writer.transport.is_closing()
                and (packet := await self._read(reader, incoming)) is not None
            ):
                self._incoming.move_to_end(source_id)
                self._counters["packets.in.stream"] += 1
                self._counters["bytes.in.stream"] += len(packet)
                incoming.last_bytes = len(packet)
                self._deliver(packet, source)
                del packet  # free the memory before waiting for the next packet
                # Yield, so that a connection with many small packets cannot starve the others.
                await asyncio.sleep(0)
        except TimeoutError:
            self._counters["closed.slow"] += 1
        except (OSError, EOFError):
            pass  # the connection broke, and any partially received packet is lost
        except Exception as error:  # noqa: BLE001  # asyncio started this task, and would not report it
            record_failure("TCP receiver", error)
        finally:
            del self._incoming[source_id]
            writer.transport.abort()
            with contextlib.suppress(OSError):
                await writer.wait_closed()

    def _admit(self, host: str) -> bool:
        """
        Makes room for a new connection from `host`, by closing an idle connection if necessary.

        Returns False if a limit is reached and every connection that could be closed is receiving a packet.
        """
        limits = self._limits
        candidates = [connection for connection in self._incoming.values() if connection.source.host == host]
        if len(candidates) < limits.incoming_host_max:
            if len(self._incoming) < limits.incoming_max:
                return True
            candidates = list(self._incoming.values())
        self._counters["closed.crowded"] += 1
        # Skip connections that are already closing, because each new connection must free a slot of its own.
        idle = (
            connection
            for connection in candidates
            if not connection.busy and not connection.writer.transport.is_closing()
        )
        longest_idle = next(idle, None)
        if longest_idle is None:
            return False
        longest_idle.writer.transport.abort()
        return True

    def _reserve_memory(self, incoming: _Incoming, size_bytes: int) -> bool:
        """Reserves memory for an incoming packet. Returns False if that would exceed a limit."""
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
        Returns the next packet, or None if the peer has closed the connection or the length is rejected.

        Raises:
            TimeoutError: the connection was idle for too long, or the packet arrived too slowly.
            EOFError: the connection ended in the middle of a packet.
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
                if not self._reserve_memory(incoming, size_bytes):
                    self._counters["closed.crowded"] += 1
                    return None
                return await _read_exactly(reader, size_bytes)
        finally:
            incoming.claimed_bytes = 0
            incoming.busy = False
