"""A client that uses a server all the time, with new connections and open ones, and counts what fails."""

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
"""Connections to each address that stay open: the first ones."""
_PAUSE_S = 0.02
_PATIENCE_S = 20.0


class Callers(Closable):
    """Calls until `close`. The server must send its name, and then echo."""

    def __init__(self, namespace: str, places: Sequence[tuple[str, int]]) -> None:
        """Begins to call these addresses and ports from a namespace."""
        self.responses: dict[str, Counter[str]] = {address: Counter() for address, _ in places}
        """For each address, how many new connections each server has answered."""
        self.failures: list[str] = []
        """One line for each connection that has failed."""
        self._ended = threading.Event()
        self._threads = [
            threading.Thread(target=within, args=(namespace, partial(self._call, place))) for place in places
        ]
        for thread in self._threads:
            thread.start()

    def are_answered(self, server: str, count: int = OPEN) -> bool:
        """Whether a server has answered so many new connections at each address."""
        return all(responses[server] >= count for responses in self.responses.values())

    def close(self) -> None:
        """Ends the calls; may be called repeatedly."""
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
        try:
            connection.sendall(b"?")
            trouble = "" if connection.recv(1) == b"?" else "the server has closed it"
        except OSError as error:
            trouble = str(error)
        if trouble:
            self.failures.append(f"an open connection to {place[0]}: {trouble}")
        return not trouble
