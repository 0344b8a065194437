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
PAUSE_S = 0.02
"""The default seconds between two uses of each connection."""
_TIMEOUT_S = 20.0


class Callers(Closable):
    """Client threads that run until `close`. The server must send its name, and then echo its input."""

    def __init__(
        self, namespace: str, endpoints: Sequence[tuple[str, int]], pause_s: float = PAUSE_S
    ) -> None:
        """Starts one thread in the given network namespace for each (address, port) pair."""
        self.responses: dict[str, Counter[str]] = {address: Counter() for address, _ in endpoints}
        """The number of successful new connections, keyed by address and then by server name."""
        self.failures: list[str] = []
        """A message for each connection that has failed."""
        self._pause_s = pause_s
        self._stop = threading.Event()
        self._threads = [
            threading.Thread(target=within, args=(namespace, partial(self._run_client, endpoint)))
            for endpoint in endpoints
        ]
        for thread in self._threads:
            thread.start()

    def has_served(self, server: str, count: int = OPEN) -> bool:
        """Returns whether a server has responded to at least `count` new connections at every address."""
        return all(responses[server] >= count for responses in self.responses.values())

    def close(self) -> None:
        """Stops the client threads. Safe to call more than once."""
        self._stop.set()
        for thread in self._threads:
            thread.join()

    def _run_client(self, endpoint: tuple[str, int]) -> None:
        long_lived: list[socket.socket] = []
        with ExitStack() as stack:
            while not self._stop.wait(self._pause_s):
                long_lived = [connection for connection in long_lived if self._echoes(connection, endpoint)]
                try:
                    with socket.create_connection(endpoint, _TIMEOUT_S) as connection:
                        name = connection.recv(64).decode()
                        if self._echoes(connection, endpoint):
                            if self.responses[endpoint[0]].total() < OPEN:
                                long_lived.append(stack.enter_context(connection.dup()))
                            self.responses[endpoint[0]][name] += 1
                except OSError as error:
                    self.failures.append(f"a new connection to {endpoint[0]}: {error}")

    def _echoes(self, connection: socket.socket, endpoint: tuple[str, int]) -> bool:
        """Returns whether a connection still echoes, and records a failure if it does not."""
        try:
            connection.sendall(b"?")
            failure = "" if connection.recv(1) == b"?" else "the server has closed it"
        except OSError as error:
            failure = str(error)
        if failure:
            self.failures.append(f"an open connection to {endpoint[0]}: {failure}")
        return not failure
