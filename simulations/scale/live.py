"""
Measures one real daemon in a cluster of simulated nodes, which run in real time.

Each simulated node has real sockets on its own loopback address, and uses them only to talk to the daemon.
The simulated nodes reach each other through the simulated network.
"""

from __future__ import annotations

import asyncio
import resource
import tempfile
from collections.abc import AsyncIterator, Iterator
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager
from functools import partial
from pathlib import Path
from random import Random

from simulations.scale.dissemination import Readings
from simulations.scale.fleet import PORT, PRESET, Fleet, Host
from simulations.testbeds.hosts.place import Place
from simulations.testbeds.hosts.processes import Daemon, DaemonPlan
from weaveipam.core.protocol.effects import Channel, Send
from weaveipam.core.protocol.values import Endpoint
from weaveipam.daemon.transport.transport import Transport

DAEMON_ENDPOINT = Endpoint("127.2.0.1", PORT)
"""The real daemon's endpoint."""
TICK_S = 0.005
"""Wall-clock seconds between two advances of virtual time."""
SETTLE_S = 20.0
"""Seconds to wait after the daemon is ready, so that its initial messages are not measured."""
BURST_S = 5.0
"""The duration in seconds of the burst that measures the cost of an additional datagram."""
BURST_PER_TICK = 5
"""The number of datagrams per tick during the burst, which is up to a thousand per second."""
FILES_PER_NODE = 2
"""The number of sockets that each simulated node opens."""


class _Bridge:
    """Connects the simulated nodes to real sockets, and keeps virtual time in step with the wall clock."""

    def __init__(self, fleet: Fleet) -> None:
        self.packet: bytes | None = None
        """The most recent datagram that a simulated node sent to the daemon."""
        self.lag_s = 0.0
        """The most seconds by which virtual time has lagged behind the wall clock."""
        self._fleet = fleet
        self._transports: dict[Endpoint, Transport] = {}
        self._loop = asyncio.get_running_loop()
        self._ahead_s = fleet.now - self._loop.time()
        """The offset of virtual time from the event loop's clock, in seconds."""

    @asynccontextmanager
    async def opened(self) -> AsyncIterator[None]:
        """Keeps the sockets open and virtual time advancing for the duration of the `with` block."""
        async with AsyncExitStack() as stack:
            for host in self._fleet.running():
                endpoint = host.settings.endpoint
                transport = await Transport.open(endpoint, partial(self._on_packet, host))
                stack.push_async_callback(transport.close)
                self._transports[endpoint] = transport
            self._fleet.network.outside[DAEMON_ENDPOINT] = self._send
            self._ahead_s = self._fleet.now - self._loop.time()
            running = asyncio.ensure_future(self._run())
            try:
                yield
            finally:
                running.cancel()

    async def burst(self, seconds: float) -> int:
        """Resends the most recent datagram to the daemon for `seconds`, and returns the number of copies."""
        assert self.packet is not None
        count, until = 0, self._loop.time() + seconds
        effect = Send(DAEMON_ENDPOINT, self.packet, Channel.DATAGRAM)
        transport = next(iter(self._transports.values()))
        while self._loop.time() < until:
            for _ in range(BURST_PER_TICK):
                transport.send(effect)
            count += BURST_PER_TICK
            await asyncio.sleep(TICK_S)
        return count

    async def _run(self) -> None:
        while True:
            due = self._loop.time() + self._ahead_s
            self.lag_s = max(self.lag_s, due - self._fleet.now)
            self._fleet.timeline.run(due)
            await asyncio.sleep(TICK_S)

    def _on_packet(self, host: Host, packet: bytes, source: Endpoint) -> None:
        host.deliver(packet, source)

    def _send(self, source: Endpoint, effect: Send) -> None:
        if effect.channel is Channel.DATAGRAM:
            self.packet = effect.packet
        self._transports[source].send(effect)


def daemon(
    fleet: Fleet, _rng: Random, seconds: float, *, settle_s: float = SETTLE_S, burst_s: float = BURST_S
) -> Readings:
    """Measures the CPU and memory usage of an idle daemon, and the CPU cost of an additional datagram."""
    return asyncio.run(_daemon(fleet, seconds, settle_s, burst_s))


async def _daemon(fleet: Fleet, seconds: float, settle_s: float, burst_s: float) -> Readings:
    bridge = _Bridge(fleet)
    with _raised_file_limit(fleet), tempfile.TemporaryDirectory(prefix="scale-") as directory:
        async with bridge.opened():
            with Daemon(_plan(fleet, Path(directory))) as process:
                process.start()
                await asyncio.to_thread(process.wait_ready)
                await asyncio.sleep(settle_s)
                began_s, bridge.lag_s = process.cpu_s, 0.0
                await asyncio.sleep(seconds)
                idle_s, lag_s = process.cpu_s - began_s, bridge.lag_s
                rss_bytes = float(process.rss_bytes)
                began_s = process.cpu_s
                count = await bridge.burst(burst_s)
                # Subtract the CPU time that an idle daemon would have used during the burst.
                burst_cpu_s = process.cpu_s - began_s - idle_s * burst_s / seconds
                members = len(await asyncio.to_thread(process.ask, "GET", "/v1/members"))
    return {
        "members": float(members),
        "cpu_share": idle_s / seconds,
        "rss_bytes": rss_bytes,
        "datagram_s": max(0.0, burst_cpu_s / count),
        "lag_s": lag_s,
    }


def _plan(fleet: Fleet, directory: Path) -> DaemonPlan:
    join = tuple(str(host.settings.endpoint) for host in fleet.running()[:3])
    place = Place(str(DAEMON_ENDPOINT), str(DAEMON_ENDPOINT), None)
    return DaemonPlan(name="measured", directory=directory, place=place, join=join, preset=PRESET)


@contextmanager
def _raised_file_limit(fleet: Fleet) -> Iterator[None]:
    """Temporarily raises the limit on open files, so that every node can open its sockets."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    needed_files = 256 + FILES_PER_NODE * len(fleet.hosts)
    resource.setrlimit(resource.RLIMIT_NOFILE, (min(max(soft, needed_files), hard), hard))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))
