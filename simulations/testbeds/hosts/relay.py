"""
A UDP and TCP relay between daemons on loopback addresses, which can isolate any of them.

Each daemon binds to its own address, but advertises a *stand-in* address that belongs to the relay:

    daemon a  127.x.y.1:6783  -- to b's stand-in -->  relay  127.x.y.102:6783
                                                        | from a's stand-in, 127.x.y.101
                                                        v
                                                      daemon b  127.x.y.2:6783

The relay identifies the sender by its source address, because a daemon uses its bind address for both
datagrams and outgoing connections. A packet is forwarded unless its source or its target is isolated. The
relay needs no privileges, because Linux routes all of 127.0.0.0/8 to the loopback interface.
"""

from __future__ import annotations

import asyncio
import os
import random
import socket
import threading
from collections.abc import Callable, Coroutine
from contextlib import suppress
from functools import partial
from typing import Any, Self, TypeVar

from simulations.testbeds.hosts.closable import Closable
from simulations.testbeds.hosts.place import GOSSIP_PORT, Place

T = TypeVar("T")

_CHUNK_BYTES = 64 << 10
_SUBNET_ATTEMPTS = 20


class _Station:
    """The relay's state for one daemon. Only the relay's event loop may access it."""

    def __init__(self, host: str, stand_in: str) -> None:
        self.host = host
        self.stand_in = stand_in
        self.cut = False
        """Whether the daemon is isolated."""
        self.datagrams: asyncio.DatagramTransport | None = None
        self.listener: asyncio.Server | None = None
        self.connections: set[asyncio.WriteTransport] = set()
        """Both halves of every relayed connection to or from this daemon."""


class _Datagrams(asyncio.DatagramProtocol):
    """Passes each datagram that arrives at a stand-in address to a callback, with its source address."""

    def __init__(self, on_datagram: Callable[[bytes, str], None]) -> None:
        self._on_datagram = on_datagram

    def datagram_received(self, data: bytes, addr: tuple[str | Any, int]) -> None:
        self._on_datagram(data, addr[0])

    def error_received(self, exc: Exception) -> None:
        """Ignores the ICMP errors caused by daemons that are down. The datagram is simply lost."""


class Relay(Closable):
    """
    A context manager that runs the relay in a background thread. Its methods are thread-safe.

    >>> with Relay(["a", "b"]) as relay:
    ...     relay.cut("a")
    ...     relay.heal("a")
    """

    def __init__(self, names: list[str]) -> None:
        """Prepares a relay for up to 100 named daemons, without opening any sockets yet."""
        self._names = list(names)
        self._stations: dict[str, _Station] = {}
        self._by_host: dict[str, _Station] = {}
        self._tasks: set[asyncio.Task[None]] = set()
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, name="relay", daemon=True)

    def __enter__(self) -> Self:
        self._thread.start()
        try:
            self._call(self._open())
        except BaseException:
            self.close()
            raise
        return self

    def place(self, name: str) -> Place:
        """Returns the endpoints that a daemon must bind to and advertise."""
        station = self._stations[name]
        return Place(f"{station.host}:{GOSSIP_PORT}", f"{station.stand_in}:{GOSSIP_PORT}", None)

    def cut(self, name: str) -> None:
        """Drops all packets to and from a daemon, and breaks its connections."""
        self._call(self._set_cut(self._stations[name], cut=True))

    def heal(self, name: str) -> None:
        """Resumes forwarding a daemon's packets."""
        self._call(self._set_cut(self._stations[name], cut=False))

    def close(self) -> None:
        """Closes all sockets and stops the thread. Safe to call more than once."""
        if self._loop.is_closed():
            return
        self._call(self._close())
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()

    def _call(self, coroutine: Coroutine[Any, Any, T]) -> T:
        return asyncio.run_coroutine_threadsafe(coroutine, self._loop).result(timeout=10)

    async def _open(self) -> None:
        """Assigns addresses from a random loopback /24 to the daemons, and listens on their stand-ins."""
        rng = random.Random(os.urandom(8))
        for attempt in range(1, _SUBNET_ATTEMPTS + 1):
            subnet = f"127.{rng.randint(1, 254)}.{rng.randint(0, 254)}"
            try:
                for number, name in enumerate(self._names, 1):
                    station = _Station(f"{subnet}.{number}", f"{subnet}.{number + 100}")
                    self._stations[name] = self._by_host[station.host] = station
                    _check_bindable(station.host)
                    await self._listen(station)
            except OSError:  # another relay is using this subnet, so try a different one
                await self._close()
                if attempt == _SUBNET_ATTEMPTS:
                    raise
            else:
                return

    async def _listen(self, station: _Station) -> None:
        local = (station.stand_in, GOSSIP_PORT)
        station.datagrams, _ = await self._loop.create_datagram_endpoint(
            lambda: _Datagrams(partial(self._forward_datagram, station)), local_addr=local
        )
        station.listener = await asyncio.start_server(partial(self._accept, station), *local)

    async def _close(self) -> None:
        for station in self._stations.values():
            if station.datagrams is not None:
                station.datagrams.close()
            if station.listener is not None:
                station.listener.close()
            _abort_connections(station)
        for task in list(self._tasks):
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        await asyncio.sleep(0)  # transports close their sockets in the next loop iteration
        self._stations.clear()
        self._by_host.clear()

    async def _set_cut(self, station: _Station, *, cut: bool) -> None:
        station.cut = cut
        if cut:
            _abort_connections(station)

    def _forward_datagram(self, target: _Station, datagram: bytes, host: str) -> None:
        source = self._by_host.get(host)
        if source is None or source.datagrams is None or not _connected(source, target):
            return
        source.datagrams.sendto(datagram, (target.host, GOSSIP_PORT))

    async def _accept(
        self, target: _Station, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        task = asyncio.current_task()
        assert task is not None
        self._tasks.add(task)
        try:
            await self._forward_connection(target, reader, writer)
        finally:
            writer.transport.abort()
            self._tasks.discard(task)

    async def _forward_connection(
        self, target: _Station, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        """Connects an accepted connection to the target daemon, and copies data in both directions."""
        source = self._by_host.get(writer.get_extra_info("peername")[0])
        if source is None or not _connected(source, target):
            return
        with suppress(OSError):  # if the target is down, the source's connection is aborted
            inner_reader, inner_writer = await asyncio.open_connection(
                target.host, GOSSIP_PORT, local_addr=(source.stand_in, 0)
            )
            both = {writer.transport, inner_writer.transport}
            source.connections |= both
            target.connections |= both
            try:
                if _connected(source, target):  # either side may have been isolated in the meantime
                    await asyncio.gather(_pump(reader, inner_writer), _pump(inner_reader, writer))
            finally:
                inner_writer.transport.abort()
                source.connections -= both
                target.connections -= both


def _connected(source: _Station, target: _Station) -> bool:
    return not (source.cut or target.cut)


def _check_bindable(host: str) -> None:
    """Raises `OSError` if a daemon could not bind to the gossip port on this address."""
    for kind in (socket.SOCK_DGRAM, socket.SOCK_STREAM):
        with socket.socket(socket.AF_INET, kind) as probe:
            probe.bind((host, GOSSIP_PORT))


def _abort_connections(station: _Station) -> None:
    for connection in list(station.connections):
        connection.abort()


async def _pump(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Copies data until either side closes, and then closes the writer."""
    with suppress(OSError):  # treat a broken connection like a closed one
        while chunk := await reader.read(_CHUNK_BYTES):
            writer.write(chunk)
            await writer.drain()
    writer.close()
