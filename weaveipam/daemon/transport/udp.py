"""
Sends and receives datagrams on one UDP socket, with asyncio or uvloop.

This is the only module that imports asyncio_dgram, and it works around three problems of that library: its
receive queue is unbounded, the error from one send is raised by the next call (which then sends nothing), and
an unclosed stream prints a warning at exit. Network errors are counted by errno and never raised.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import socket
import struct
from collections import Counter
from collections.abc import Callable

import asyncio_dgram
from asyncio_dgram.aio import DatagramServer

from weaveipam.core.protocol.effects import DATAGRAM_BYTES_MAX
from weaveipam.core.protocol.values import Endpoint
from weaveipam.daemon.transport.flood_filter import FloodFilter, block_hosts
from weaveipam.system.tasks import keep_running, record_failure

COUNTERS = (
    "packets.in.datagram",
    "packets.out.datagram",
    "bytes.in.datagram",
    "bytes.out.datagram",
    "dropped.datagram-empty",
    "dropped.datagram-oversize",
    "dropped.datagram-queue-full",
    "dropped.datagram-stalled",
    "dropped.datagram-failed",
    "dropped.datagram-flood",
    "dropped.kernel",
)
"""
The names of the counters that this module updates, in addition to `errors.<errno name>`.

`dropped.kernel` counts datagrams that the kernel dropped because the receive buffer was full or because the
flood filter had blocked their source.
"""

RECEIVE_BUFFER_BYTES = 4 << 20
"""The requested socket receive buffer, for about 2,000 datagrams. The kernel caps it at net.core.rmem_max."""
RECEIVE_BYTES_MAX = 2048
"""
The size of asyncio's buffer for one datagram, which uvloop ignores.

Receiving is several times cheaper than with the default of 256 KiB. The size exceeds `DATAGRAM_BYTES_MAX`, so
that an oversized datagram can still be recognized after it has been truncated.
"""
OUTBOUND_MAX = 4096
"""
The most datagrams in the send queue.

Beyond the limit, the oldest datagram is dropped, because newer ones carry more current information.
"""
SEND_S = 1.0
"""Seconds that a send may block in the kernel before the sender moves on to the next datagram."""
CLOSE_S = 1.0
"""Seconds allowed for sending the queued datagrams at shutdown."""

_SO_MEMINFO = 55  # asm-generic/socket.h; the socket module does not define it
_SK_MEMINFO_DROPS = 8  # linux/sock_diag.h: the index of the drop counter
_SK_MEMINFO_VARS = 9

assert DATAGRAM_BYTES_MAX < RECEIVE_BYTES_MAX


def kernel_drops_count(sock: socket.socket | asyncio.trsock.TransportSocket) -> int:
    """Returns how many datagrams the kernel has dropped for this socket, or 0 if it does not report that."""
    try:
        info = sock.getsockopt(socket.SOL_SOCKET, _SO_MEMINFO, 4 * _SK_MEMINFO_VARS)
    except OSError:
        return 0
    assert isinstance(info, bytes)
    values = struct.unpack(f"{len(info) // 4}I", info)
    return int(values[_SK_MEMINFO_DROPS]) if len(values) > _SK_MEMINFO_DROPS else 0


class Datagrams:
    """Sends and receives datagrams. Create it with `open`, and call `close` when done."""

    def __init__(
        self,
        stream: DatagramServer,
        deliver: Callable[[bytes, Endpoint], None],
        counters: Counter[str],
    ) -> None:
        self._stream = stream
        self._deliver = deliver
        self._counters = counters
        self._outbound: asyncio.Queue[tuple[bytes, tuple[str, int]]] = asyncio.Queue(OUTBOUND_MAX)
        self._closing = False
        self._filter = FloodFilter(
            lambda hosts: block_hosts(stream.socket, hosts), asyncio.get_running_loop()
        )
        self._receiver = keep_running("UDP receiver", self._receive)
        self._sender = keep_running("UDP sender", self._transmit)

    @classmethod
    async def open(
        cls, sock: socket.socket, deliver: Callable[[bytes, Endpoint], None], counters: Counter[str]
    ) -> Datagrams:
        """
        Starts sending and receiving on a bound, unconnected socket, and takes ownership of it.

        Args:
            sock: An IPv4 or IPv6 UDP socket.
            deliver: Called in the event loop with each datagram of 1 to `DATAGRAM_BYTES_MAX` bytes and its
                source. The callback must neither block nor raise, and must limit how much it buffers.
                asyncio_dgram's own queue only stays short because nothing delays the task that drains it.
            counters: Receives the counts that are listed in `COUNTERS`.
        """
        sock.setblocking(False)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, RECEIVE_BUFFER_BYTES)
        stream = await asyncio_dgram.from_socket(sock)
        assert isinstance(stream, DatagramServer), "the socket is connected"
        transport = stream._transport  # type: ignore[attr-defined]  # noqa: SLF001 - no public access
        if hasattr(transport, "max_size"):
            transport.max_size = RECEIVE_BYTES_MAX
        return cls(stream, deliver, counters)

    def send(self, packet: bytes, address: tuple[str, int]) -> None:
        """
        Queues a datagram. `address` must be an IP address of the socket's family and a valid port.

        A datagram that is empty or longer than `DATAGRAM_BYTES_MAX` is dropped and counted.
        """
        if self._closing:
            return
        if not 0 < len(packet) <= DATAGRAM_BYTES_MAX:
            self._counters["dropped.datagram-oversize" if packet else "dropped.datagram-empty"] += 1
            return
        if self._outbound.full():
            self._outbound.get_nowait()
            self._outbound.task_done()
            self._counters["dropped.datagram-queue-full"] += 1
        self._outbound.put_nowait((packet, address))

    def refresh_counters(self) -> None:
        """Updates the counters that have to be polled: kernel drops, and errors from recent sends."""
        if not self._closing:
            self._drain_errors()
            self._counters["dropped.kernel"] = kernel_drops_count(self._stream.socket)

    async def close(self) -> None:
        """Sends the queued datagrams for up to `CLOSE_S`, and closes the socket."""
        self.refresh_counters()
        self._closing = True
        self._filter.stop()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(CLOSE_S):
                await self._outbound.join()
        self._sender.cancel()
        self._stream.close()
        # The stream wakes its receiver when the socket is closed, unless unsent datagrams delay that.
        await asyncio.wait((self._receiver,), timeout=CLOSE_S)
        self._receiver.cancel()
        await asyncio.wait((self._sender, self._receiver))

    async def _receive(self) -> None:
        """Delivers each datagram immediately. Awaiting anything else would let the receive queue grow."""
        while True:
            try:
                packet, address = await self._stream.recv()
            except OSError as error:
                self._count_error(error)
                continue
            except asyncio_dgram.TransportClosed as error:
                if not self._closing:  # only a new process gets a new socket
                    record_failure("UDP receiver", error, is_fatal=True)
                return
            assert isinstance(address, tuple)
            if not self._filter.admits(address[0]):
                self._counters["dropped.datagram-flood"] += 1
                continue
            if not 0 < len(packet) <= DATAGRAM_BYTES_MAX:
                self._counters["dropped.datagram-oversize" if packet else "dropped.datagram-empty"] += 1
                continue
            self._counters["packets.in.datagram"] += 1
            self._counters["bytes.in.datagram"] += len(packet)
            self._deliver(packet, Endpoint(address[0], address[1]))

    async def _transmit(self) -> None:
        while True:
            datagram = await self._outbound.get()
            try:
                await self._transmit_one(*datagram)
            finally:
                self._outbound.task_done()

    async def _transmit_one(self, packet: bytes, address: tuple[str, int]) -> None:
        """
        Sends a datagram.

        It retries once after an error, because the error may belong to an earlier send to another peer.
        """
        for _ in range(2):
            self._drain_errors()
            try:
                # No other task runs between draining the errors, sending, and draining them again. So an
                # error after the send belongs to this datagram, and means that it was not sent.
                async with asyncio.timeout(SEND_S):
                    await self._stream.send(packet, address)
            except TimeoutError:
                # The transport may still send this datagram, but the next one must not wait for it.
                self._counters["dropped.datagram-stalled"] += 1
                return
            except (OSError, ValueError) as error:
                # uvloop raises ValueError for an address that does not fit the socket.
                self._count_error(error)
                continue
            except asyncio_dgram.TransportClosed:
                break
            if not self._drain_errors():
                self._counters["packets.out.datagram"] += 1
                self._counters["bytes.out.datagram"] += len(packet)
                return
        self._counters["dropped.datagram-failed"] += 1

    def _drain_errors(self) -> bool:
        """
        Consumes and counts the errors that the stream would raise from its next call.

        Returns whether there were any.
        """
        has_errors = False
        while True:
            try:
                self._stream.exception  # noqa: B018 - reading this property raises a queued error
            except OSError as error:
                self._count_error(error)
                has_errors = True
            else:
                return has_errors

    def _count_error(self, error: OSError | ValueError) -> None:
        number = error.errno if isinstance(error, OSError) else None
        self._counters[f"errors.{errno.errorcode.get(number or 0, 'other')}"] += 1
