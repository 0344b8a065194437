"""
Sends and receives datagrams on one UDP socket, with asyncio or uvloop.

Only this module imports asyncio_dgram, and works around its problems: its receive queue has no limit, the
error of one send is raised by the next call (which then sends nothing), and an unclosed stream complains at
exit. Network errors are counted by errno, and never raised.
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
from weaveipam.daemon.flood_filter import FloodFilter, shut_out
from weaveipam.daemon.tasks import start_task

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
Names of the counters, besides `errors.<errno name>`.

`dropped.kernel`: the receive buffer was full, or the source was shut out.
"""

RECEIVE_BUFFER_BYTES = 4 << 20
"""Requested from the kernel, which allows at most net.core.rmem_max.  They hold about 2,000 datagrams."""
RECEIVE_BYTES_MAX = 2048
"""
Size of asyncio's buffer for a datagram, instead of 256 KiB, which makes receiving several times cheaper.

It is above DATAGRAM_BYTES_MAX, so that a longer datagram, which is cut off, can be recognised. uvloop ignores
it.
"""
OUTBOUND_MAX = 4096
"""
Datagrams that wait to be sent.

If there are more, the oldest is dropped, because the newest is the most current.
"""
SEND_S = 1.0
"""Seconds that one send may wait for the kernel before the next datagram is sent."""
CLOSE_S = 1.0
"""Seconds to send what is queued when closing."""

_SO_MEMINFO = 55  # asm-generic/socket.h; the socket module has no name for it
_SK_MEMINFO_DROPS = 8  # linux/sock_diag.h: index of the datagrams that found the buffer full
_SK_MEMINFO_VARS = 9

assert DATAGRAM_BYTES_MAX < RECEIVE_BYTES_MAX


def kernel_drops_count(sock: socket.socket | asyncio.trsock.TransportSocket) -> int:
    """Datagrams for this socket that the kernel has dropped; 0 if the kernel does not count them."""
    try:
        info = sock.getsockopt(socket.SOL_SOCKET, _SO_MEMINFO, 4 * _SK_MEMINFO_VARS)
    except OSError:
        return 0
    assert isinstance(info, bytes)
    values = struct.unpack(f"{len(info) // 4}I", info)
    return int(values[_SK_MEMINFO_DROPS]) if len(values) > _SK_MEMINFO_DROPS else 0


class Datagrams:
    """Sends and receives datagrams. Create it with `open`, end it with `close`."""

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
        self._filter = FloodFilter(lambda hosts: shut_out(stream.socket, hosts), asyncio.get_running_loop())
        self._receiver = start_task(self._receive(), "udp-receiver")
        self._sender = start_task(self._transmit(), "udp-sender")

    @classmethod
    async def open(
        cls, sock: socket.socket, deliver: Callable[[bytes, Endpoint], None], counters: Counter[str]
    ) -> Datagrams:
        """
        Uses a bound, unconnected socket, and closes it at the end.

        Args:
            sock: UDP over IPv4 or IPv6.
            deliver: Called in the event loop with each datagram of 1 to DATAGRAM_BYTES_MAX bytes and its
                source.  Must neither block nor raise, and must limit what it stores: asyncio_dgram's own
                queue only stays short because nothing else delays the task that empties it.
            counters: Where the names in COUNTERS are counted.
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
        Queues one datagram for a numeric address of the socket's family and a port of 1 to 65535.

        An empty datagram, or one longer than DATAGRAM_BYTES_MAX, is dropped and counted.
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
        """Adds the kernel's drops, and errors of the last sends, which are only known by asking."""
        if not self._closing:
            self._drain_errors()
            self._counters["dropped.kernel"] = kernel_drops_count(self._stream.socket)

    async def close(self) -> None:
        """Sends what is queued (for at most CLOSE_S), and closes the socket."""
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
        """Delivers each datagram at once. It never waits for anything else, or the queue would grow."""
        while True:
            try:
                packet, address = await self._stream.recv()
            except OSError as error:
                self._count_error(error)
                continue
            except asyncio_dgram.TransportClosed:
                if self._closing:
                    return
                raise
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
            await self._transmit_one(*await self._outbound.get())
            self._outbound.task_done()

    async def _transmit_one(self, packet: bytes, address: tuple[str, int]) -> None:
        """
        Sends a datagram.

        After an error it tries once more, because the error may be that of an earlier send to another peer.
        """
        for _ in range(2):
            self._drain_errors()
            try:
                # No other task runs between draining, sending and draining again. So an error after the send
                # belongs to it, and the datagram was not sent.
                async with asyncio.timeout(SEND_S):
                    await self._stream.send(packet, address)
            except TimeoutError:
                # The transport may still send it. The next datagram must not wait for that.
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
        Counts the errors that the stream would raise from its next call.

        Returns whether there were any.
        """
        found = False
        while True:
            try:
                self._stream.exception  # noqa: B018 - this property raises what it finds
            except OSError as error:
                self._count_error(error)
                found = True
            else:
                return found

    def _count_error(self, error: OSError | ValueError) -> None:
        number = error.errno if isinstance(error, OSError) else None
        self._counters[f"errors.{errno.errorcode.get(number or 0, 'other')}"] += 1
