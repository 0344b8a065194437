"""Datagrams over real sockets on loopback, on both event loops. Each test covers a weakness of the loops."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import gc
import socket
from collections import Counter
from collections.abc import AsyncIterator, Iterator, Sequence

import pytest

from support.patience import PATIENCE_S
from weaveipam.core.protocol.effects import DATAGRAM_BYTES_MAX
from weaveipam.core.protocol.values import Endpoint
from weaveipam.daemon.transport import udp
from weaveipam.daemon.transport.udp import Datagrams

IP_RECVERR = 11
"""From linux/in.h. The kernel then reports ICMP errors to unconnected sockets. The daemon never sets it."""

# uvloop 0.23 crashes if a socket with IP_RECVERR has an error. It does not set this option itself.
ICMP_ON_ASYNCIO = pytest.mark.asyncio(loop_factories=["asyncio"])


class _Node:
    """A `Datagrams` object on loopback, its received packets, and its counters."""

    def __init__(self) -> None:
        self.received: asyncio.Queue[tuple[bytes, Endpoint]] = asyncio.Queue()
        self.counters: Counter[str] = Counter()
        self.sock = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self.sock.bind(("127.0.0.1", 0))
        self.address: tuple[str, int] = self.sock.getsockname()
        self.datagrams: Datagrams

    def deliver(self, packet: bytes, source: Endpoint) -> None:
        self.received.put_nowait((packet, source))

    async def open(self) -> _Node:
        self.datagrams = await Datagrams.open(self.sock, self.deliver, self.counters)
        return self

    async def next(self) -> bytes:
        packet, _ = await asyncio.wait_for(self.received.get(), PATIENCE_S)
        return packet


@pytest.fixture
async def node() -> AsyncIterator[_Node]:
    """The tested datagrams, closed at the end."""
    opened = await _Node().open()
    yield opened
    await opened.datagrams.close()


@pytest.fixture
def crowd() -> Iterator[Sequence[socket.socket]]:
    """Plain sockets on many loopback addresses, so that none has to send much."""
    with contextlib.ExitStack() as stack:
        socks = [stack.enter_context(socket.socket(socket.AF_INET, socket.SOCK_DGRAM)) for _ in range(50)]
        for number, sock in enumerate(socks):
            sock.bind((f"127.0.1.{1 + number}", 0))
        yield socks


@pytest.fixture
def peer() -> Iterator[socket.socket]:
    """A plain socket on loopback."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        sock.bind(("127.0.0.1", 0))
        sock.settimeout(PATIENCE_S)
        yield sock


async def test_a_datagram_arrives_with_its_source(node: _Node) -> None:
    """The receiver gets the datagram and its source."""
    other = await _Node().open()

    node.datagrams.send(b"hello", other.address)

    assert (b"hello", Endpoint(*node.address)) == await asyncio.wait_for(other.received.get(), PATIENCE_S)
    await other.datagrams.close()


@pytest.mark.parametrize(
    ("bad", "name"),
    [
        (("127.255.255.255", 9), "EACCES"),  # broadcast, which the socket may not send
        (("127.0.0.1", 0), "EINVAL"),  # no datagram can be sent to port 0
    ],
)
async def test_a_failed_send_does_not_cost_the_next_peer_its_datagram(
    node: _Node, peer: socket.socket, bad: tuple[str, int], name: str
) -> None:
    """The kernel refuses some datagrams. All others are sent, each once."""
    for number in range(20):
        node.datagrams.send(b"refused", bad)
        node.datagrams.send(b"%d" % number, peer.getsockname())
    await node.datagrams.close()

    assert [b"%d" % number for number in range(20)] == [peer.recv(64) for _ in range(20)]
    peer.setblocking(False)
    with pytest.raises(BlockingIOError):
        peer.recv(64)
    assert node.counters[f"errors.{name}"] >= 20
    assert node.counters["packets.out.datagram"] == 20


async def test_stored_errors_do_not_cost_the_next_peer_its_datagram(node: _Node, peer: socket.socket) -> None:
    """The loop may have stored errors to raise later. The next datagram is still sent once."""
    peer.sendto(b"hello", node.address)
    await node.next()  # the receiver waits for the next datagram now, and does not see the errors first
    for _ in range(5):
        node.datagrams._stream._excq.put_nowait(OSError(errno.EPERM, "blocked"))  # type: ignore[attr-defined] # theirs

    node.datagrams.send(b"healthy", peer.getsockname())

    peer.setblocking(False)
    received = asyncio.get_running_loop().sock_recv(peer, 64)
    assert await asyncio.wait_for(received, PATIENCE_S) == b"healthy"
    assert node.counters["errors.EPERM"] == 5
    assert node.counters["packets.out.datagram"] == 1


@ICMP_ON_ASYNCIO
async def test_an_icmp_error_does_not_cost_the_next_peer_its_datagram(peer: socket.socket) -> None:
    """If the kernel reports an earlier ICMP error instead of sending, the datagram is sent again."""
    node = _Node()
    node.sock.setsockopt(socket.IPPROTO_IP, IP_RECVERR, 1)
    await node.open()
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as closed:
        closed.bind(("127.0.0.1", 0))
        nobody = closed.getsockname()

    for number in range(20):
        node.datagrams.send(b"refused", nobody)
        node.datagrams.send(b"%d" % number, peer.getsockname())
    await node.datagrams.close()

    assert [b"%d" % number for number in range(20)] == [peer.recv(64) for _ in range(20)]
    assert node.counters["errors.ECONNREFUSED"] > 0


@ICMP_ON_ASYNCIO
async def test_an_error_while_receiving_is_weather(peer: socket.socket) -> None:
    """An ICMP error is counted, and the next datagram is received."""
    node = _Node()
    node.sock.setsockopt(socket.IPPROTO_IP, IP_RECVERR, 1)
    await node.open()
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as closed:
        closed.bind(("127.0.0.1", 0))
        nobody = closed.getsockname()

    for _ in range(3):
        node.datagrams.send(b"refused", nobody)
        peer.sendto(b"ping", node.address)
        assert await node.next() == b"ping"

    await node.datagrams.close()
    assert node.counters["errors.ECONNREFUSED"] > 0


async def test_an_address_of_the_other_family_is_weather(node: _Node, peer: socket.socket) -> None:
    """An IPv6 address for an IPv4 socket is counted, and the next datagram is sent."""
    node.datagrams.send(b"lost", ("::1", 9))
    node.datagrams.send(b"sent", peer.getsockname())
    await node.datagrams.close()

    assert peer.recv(64) == b"sent"
    assert node.counters["dropped.datagram-failed"] == 1


async def test_a_flood_does_not_pile_up_inside_the_library(crowd: Sequence[socket.socket]) -> None:
    """However many datagrams wait in the kernel, only a few are in the loop's unlimited queue."""
    node = _Node()
    backlog: list[int] = []
    flood = 3000

    def deliver(packet: bytes, source: Endpoint) -> None:
        backlog.append(node.datagrams._stream._recvq.qsize())  # type: ignore[attr-defined] # theirs
        node.deliver(packet, source)

    node.datagrams = await Datagrams.open(node.sock, deliver, node.counters)
    for number in range(flood):
        crowd[number % len(crowd)].sendto(
            b"x" * 100, node.address
        )  # the loop does not run, so all datagrams wait in the kernel

    node.datagrams.refresh_counters()
    lost = node.counters["dropped.kernel"]
    for _ in range(flood - lost):
        await node.next()

    assert max(backlog) <= 64
    assert lost + node.counters["packets.in.datagram"] == flood
    await node.datagrams.close()


async def test_what_the_kernel_drops_is_counted(node: _Node, crowd: Sequence[socket.socket]) -> None:
    """Datagrams that the kernel dropped are counted. With the received ones they add up to all."""
    sent_count = 0
    while node.counters["dropped.kernel"] == 0:
        for number in range(500):
            crowd[number % len(crowd)].sendto(b"x" * 1400, node.address)
        sent_count += 500
        node.datagrams.refresh_counters()

    for _ in range(sent_count - node.counters["dropped.kernel"]):
        await node.next()
    assert node.received.empty()


async def test_the_outbound_queue_drops_the_oldest(node: _Node, peer: socket.socket) -> None:
    """If the queue is full, the oldest datagrams are dropped and counted."""
    for number in range(udp.OUTBOUND_MAX + 10):
        node.datagrams.send(b"%d" % number, peer.getsockname())
    await node.datagrams.close()

    assert peer.recv(64) == b"10"
    assert node.counters["dropped.datagram-queue-full"] == 10
    assert node.counters["packets.out.datagram"] == udp.OUTBOUND_MAX


async def test_empty_and_oversize_datagrams_go_nowhere(node: _Node, peer: socket.socket) -> None:
    """Empty and too large datagrams are neither received nor sent. The largest allowed size works."""
    longest = b"y" * DATAGRAM_BYTES_MAX
    for packet in (b"", b"x" * (DATAGRAM_BYTES_MAX + 1), b"x" * 3000, b"x" * 65000, longest):
        peer.sendto(packet, node.address)
        node.datagrams.send(packet, peer.getsockname())

    assert await node.next() == longest
    assert node.received.empty()
    await node.datagrams.close()
    assert peer.recv(4096) == longest
    assert node.counters["dropped.datagram-empty"] == 2
    assert node.counters["dropped.datagram-oversize"] == 6


async def test_asyncio_is_asked_for_small_buffers(node: _Node) -> None:
    """Asyncio's transport reads into a buffer of about the largest datagram, not into 256 KiB."""
    transport = node.datagrams._stream._transport  # type: ignore[attr-defined] # theirs

    if hasattr(asyncio.get_running_loop(), "_selector"):  # asyncio's default
        assert transport.max_size == udp.RECEIVE_BYTES_MAX
    else:
        assert not hasattr(transport, "max_size")


@pytest.mark.slow
async def test_closing_sends_what_is_queued_and_leaves_nothing_behind(peer: socket.socket) -> None:
    """`close` sends the queue, closes the socket, and leaves no task and no warning."""
    node = await _Node().open()
    for number in range(50):
        node.datagrams.send(b"%d" % number, peer.getsockname())

    await node.datagrams.close()
    await node.datagrams.close()
    node.datagrams.send(b"too late", peer.getsockname())

    assert [b"%d" % number for number in range(50)] == [peer.recv(64) for _ in range(50)]
    assert asyncio.all_tasks() == {asyncio.current_task()}
    with contextlib.closing(socket.socket(socket.AF_INET, socket.SOCK_DGRAM)) as again:
        again.bind(node.address)  # fails while the old socket is open
    del node
    gc.collect()


async def test_the_death_of_the_receiver_is_loud(peer: socket.socket) -> None:
    """If a bug interrupts the receiver, the daemon is told at once instead of silently losing datagrams."""
    loop = asyncio.get_running_loop()
    told: asyncio.Future[str] = loop.create_future()
    loop.set_exception_handler(lambda _loop, context: told.set_result(context["message"]))
    node = _Node()

    def buggy(_packet: bytes, _source: Endpoint) -> None:
        raise KeyError("a bug")

    node.datagrams = await Datagrams.open(node.sock, buggy, node.counters)
    peer.sendto(b"x", node.address)

    assert await asyncio.wait_for(told, PATIENCE_S) == "UDP receiver failed"
    await node.datagrams.close()
