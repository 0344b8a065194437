"""
Sends continuous TCP traffic to a Service, to detect the connections that fail during a failover.

The client keeps opening new connections, and also keeps using a few long-lived ones.
"""

from __future__ import annotations

import socket
import threading
from collections import Counter
from collections.abc import Sequence
from contextlib import ExitStack
from functools import partial

from simulations.testbeds.hosts.closable import Closable
from simulations.testbeds.hosts.place import within

OPEN = 5
"""
The number of long-lived connections per address. The first successful connections are the ones kept open.
"""
_PAUSE_S = 0.02
_PATIENCE_S = 20.0


class Callers(Closable):
    """Client threads that run until `close`. The server must send its name, and then echo its input."""

    def __init__(self, namespace: str, places: Sequence[tuple[str, int]]) -> None:
        """Starts one thread in the given network namespace for each (address, port) pair."""
        self.responses: dict[str, Counter[str]] = {address: Counter() for address, _ in places}
        """The number of successful new connections, keyed by address and then by server name."""
        self.failures: list[str] = []
        """A message for each connection that has failed."""
        self._ended = threading.Event()
        self._threads = [
            threading.Thread(target=within, args=(namespace, partial(self._call, place))) for place in places
        ]
        for thread in self._threads:
            thread.start()

    def are_answered(self, server: str, count: int = OPEN) -> bool:
        """Returns whether a server has responded to at least `count` new connections at every address."""
        return all(responses[server] >= count for responses in self.responses.values())

    def close(self) -> None:
        """Stops the client threads. Safe to call more than once."""
        self._ended.set()
        for thread in self._threads:
            thread.join()

    def _call(self, place: tuple[str, int]) -> None:
        kept: list[socket.socket] = []
        with ExitStack() as stack:
            while not self._ended.wait(_PAUSE_S):
                kept = [connection for connection in kept if self._echoes(connection, place)]
                try:
                    with socket.create_connection(place, _PATIENCE_S) as connection:
                        name = connection.recv(64).decode()
                        if self._echoes(connection, place):
                            if self.responses[place[0]].total() < OPEN:
                                kept.append(stack.enter_context(connection.dup()))
                            self.responses[place[0]][name] += 1
                except OSError as error:
                    self.failures.append(f"a new connection to {place[0]}: {error}")

    def _echoes(self, connection: socket.socket, place: tuple[str, int]) -> bool:
        """Returns whether a connection still echoes, and records a failure if it does not."""
        try:
            connection.sendall(b"?")
            trouble = "" if connection.recv(1) == b"?" else "the server has closed it"
        except OSError as error:
            trouble = str(error)
        if trouble:
            self.failures.append(f"an open connection to {place[0]}: {trouble}")
        return not trouble
