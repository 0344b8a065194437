"""Hosts that send too much are ignored for a while. Other hosts are not affected."""

from __future__ import annotations

import asyncio
import contextlib
import socket
import sys
from collections import Counter
from collections.abc import Callable, Sequence

import pytest

from support.patience import PATIENCE_S
from weaveipam.core.protocol.values import Endpoint
from weaveipam.daemon.transport import flood_filter
from weaveipam.daemon.transport.flood_filter import FloodFilter, block_hosts
from weaveipam.daemon.transport.udp import Datagrams, kernel_drops_count


class _Timer:
    def __init__(self, at: float, act: Callable[[], None]) -> None:
        self.at = at
        self.act = act
        self.over = False

    def cancel(self) -> None:
        self.over = True


class _World:
    """A clock with timers, and the hosts that are blocked."""

    def __init__(self) -> None:
        self.now = 100.0
        self.timers: list[_Timer] = []
        self.shut: list[str] = []
        self.gate = FloodFilter(self.block_hosts, self)

    def time(self) -> float:
        return self.now

    def call_later(self, delay: float, callback: Callable[[str], None], host: str) -> _Timer:
        self.timers.append(_Timer(self.now + delay, lambda: callback(host)))
        return self.timers[-1]

    def block_hosts(self, hosts: Sequence[str]) -> None:
        self.shut = list(hosts)

    def wait(self, seconds: float) -> None:
        self.now += seconds
        for timer in self.timers:
            if not timer.over and timer.at <= self.now:
                timer.over = True
                timer.act()

    def send(self, host: str, count: int) -> int:
        """Send datagrams from a host, and return how many are accepted."""
        return sum(self.gate.admits(host) for _ in range(count))


class TestGate:
    """Counting datagrams by host."""

    def test_what_peers_send_is_admitted(self) -> None:
        """A host below the limit loses no datagram, however long it continues."""
        world = _World()
        for _ in range(20):
            assert world.send("a", flood_filter.WINDOW_DATAGRAMS_MAX) == flood_filter.WINDOW_DATAGRAMS_MAX
            world.wait(flood_filter.WINDOW_S)

        assert world.shut == []

    def test_the_surplus_of_one_host_is_dropped(self) -> None:
        """
        Above the limit, datagrams of a host are dropped until the window ends.

        Other hosts are not affected.
        """
        world = _World()

        assert world.send("a", flood_filter.WINDOW_DATAGRAMS_MAX + 10) == flood_filter.WINDOW_DATAGRAMS_MAX
        assert world.send("b", 10) == 10
        world.wait(flood_filter.WINDOW_S)
        assert world.send("a", 10) == 10

    def test_a_flood_is_shut_out_for_a_while(self) -> None:
        """Hosts that continue above the limit are blocked together, and later allowed again one by one."""
        world = _World()
        world.send("a", flood_filter.FLOOD_DATAGRAMS)
        assert world.shut == ["a"]

        world.wait(flood_filter.BLOCK_S / 2)
        world.send("b", flood_filter.FLOOD_DATAGRAMS)
        assert world.shut == ["a", "b"]

        world.wait(flood_filter.BLOCK_S / 2)
        assert world.shut == ["b"]
        world.wait(flood_filter.BLOCK_S / 2)
        assert world.shut == []

        world.send("a", flood_filter.FLOOD_DATAGRAMS)
        assert world.shut == ["a"]
        world.gate.stop()
        world.send("b", flood_filter.FLOOD_DATAGRAMS)
        assert all(timer.over for timer in world.timers)
        assert world.shut == ["a"]

    def test_forged_hosts_are_bounded(self) -> None:
        """The numbers of counted and blocked hosts have limits. Further hosts share one counter."""
        world = _World()
        admitted = sum(world.send(f"h{number}", 1) for number in range(flood_filter.HOSTS_MAX + 5000))
        assert admitted == flood_filter.HOSTS_MAX + flood_filter.WINDOW_DATAGRAMS_MAX
        assert len(world.gate._counts) == flood_filter.HOSTS_MAX + 1

        world.wait(flood_filter.WINDOW_S)
        for number in range(flood_filter.BLOCKED_HOSTS_MAX + 5):
            world.send(f"h{number}", flood_filter.FLOOD_DATAGRAMS)
        assert len(world.shut) == flood_filter.BLOCKED_HOSTS_MAX


@pytest.mark.skipif(sys.platform != "linux", reason="the filter is Linux's")
@pytest.mark.parametrize(
    ("family", "bad", "good"),
    [
        (socket.AF_INET, [f"127.0.2.{number}" for number in range(1, 65)], ["127.0.3.1", "127.1.2.1"]),
        (socket.AF_INET6, ["::2", "fe80::1%lo"], ["::1"]),
    ],
)
def test_the_kernel_drops_what_is_shut_out(family: int, bad: list[str], good: list[str]) -> None:
    """The kernel drops and counts datagrams of exactly these hosts, until the filter is removed."""
    with contextlib.ExitStack() as stack:

        def bound(host: str) -> socket.socket:
            sock = stack.enter_context(socket.socket(family, socket.SOCK_DGRAM))
            sock.bind((host, 0))
            sock.settimeout(PATIENCE_S)
            return sock

        receiver = bound(good[0])
        strangers = {host: bound(host) for host in bad if host.startswith("127.")}
        block_hosts(receiver, bad)
        for sock in strangers.values():
            sock.sendto(b"bad", receiver.getsockname())
        for host in good:
            bound(host).sendto(host.encode(), receiver.getsockname())

        assert good == [receiver.recv(64).decode() for _ in good]
        assert kernel_drops_count(receiver) == len(strangers)

        block_hosts(receiver, ())
        for sock in list(strangers.values())[:1]:
            sock.sendto(b"heard", receiver.getsockname())
            assert receiver.recv(64) == b"heard"


def test_without_filters_nothing_happens() -> None:
    """If the kernel does not support filters, there is no error."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        block_hosts(sock, ())
    block_hosts(sock, ["127.0.0.1"])


@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux", reason="the filter is Linux's")
async def test_a_real_flood() -> None:
    """The kernel blocks a host that floods the socket. All datagrams of another host arrive."""
    delivered: Counter[str] = Counter()
    counters: Counter[str] = Counter()
    sock = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    sock.bind(("127.0.0.1", 0))
    datagrams = await Datagrams.open(sock, lambda _packet, source: delivered.update([source.host]), counters)
    address = Endpoint(*sock.getsockname())
    sent: Counter[str] = Counter()
    with contextlib.ExitStack() as stack:
        loud, quiet = (stack.enter_context(socket.socket(socket.AF_INET, socket.SOCK_DGRAM)) for _ in "12")
        loud.bind(("127.0.4.1", 0))
        quiet.bind(("127.0.4.2", 0))
        async with asyncio.timeout(PATIENCE_S):
            while counters["dropped.kernel"] == 0 or sent["quiet"] < 20:  # this also holds on a slow machine
                for _ in range(100):
                    loud.sendto(b"loud", address)
                quiet.sendto(b"quiet", address)
                sent.update(loud=100, quiet=1)
                while sum(delivered.values()) + lost(datagrams, counters) < sum(sent.values()):  # noqa: ASYNC110 - counters have no event
                    await asyncio.sleep(0)
    await datagrams.close()

    assert counters["dropped.datagram-flood"] > 0
    assert delivered["127.0.4.2"] == sent["quiet"]
    assert delivered["127.0.4.1"] < sent["loud"]


def lost(datagrams: Datagrams, counters: Counter[str]) -> int:
    """The number of datagrams that were dropped on purpose."""
    datagrams.refresh_counters()
    return counters["dropped.datagram-flood"] + counters["dropped.kernel"]
