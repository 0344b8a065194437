"""
Resolves names of peers without blocking the event loop.

Numeric addresses are returned at once.  Names are looked up in threads and cached. A name with several
addresses gives them in turn, as a headless service has one for each peer.
"""

from __future__ import annotations

import asyncio
import functools
import ipaddress
import socket
import threading
import time
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import TypeAlias

Lookup: TypeAlias = Callable[[str, socket.AddressFamily], tuple[str, ...]]
"""
A blocking function that returns the numeric addresses of a name, at least one.

Raises OSError or ValueError if there is none.
"""

FRESH_S = 30.0
"""
Seconds for which an answer is used before the name is looked up again.

DNS in clusters usually allows 5 to 30.
"""
RETRY_S = 2.0
"""Seconds between two attempts at a name that cannot be resolved."""
NAMES_MAX = 1024
"""
Names in the cache.

When it is full, the oldest is removed.  Names come from peers, so there must be a limit.
"""
LOOKUPS_MAX = 4
"""Look-ups at a time. Further names count as unresolved, and their packets are sent again later."""
WAITING_MAX = 64
"""Callers that wait for one name. If there are more, the oldest gets no address."""


def system_lookup(host: str, family: socket.AddressFamily) -> tuple[str, ...]:
    """
    Asks the host's resolver, which may block for a long time.

    Raises:
        OSError: there is no such name, or no answer.
        ValueError: this cannot be a name (UnicodeError is a ValueError).
    """
    found = socket.getaddrinfo(host, None, family=family, type=socket.SOCK_DGRAM)
    return tuple(dict.fromkeys(str(entry[4][0]) for entry in found))


@functools.lru_cache(maxsize=8192)
def numeric_family(host: str) -> socket.AddressFamily | None:
    """The family of a numeric address; None for a name."""
    try:
        version = ipaddress.ip_address(host).version
    except ValueError:
        return None
    return socket.AF_INET if version == 4 else socket.AF_INET6  # noqa: PLR2004 - IP's version number


@dataclass(slots=True, eq=False)
class _Name:
    addresses: tuple[str, ...] = ()
    turn: int = 0
    stale_at: float = 0.0
    looking: bool = False
    failed: bool = False
    """Whether the last look-up failed."""
    waiting: deque[Callable[[str | None], None]] = field(default_factory=deque)

    def next_address(self) -> str | None:
        if not self.addresses:
            return None
        self.turn += 1
        return self.addresses[self.turn % len(self.addresses)]


class Resolver:
    """Resolves names for sockets of one family. Belongs to the event loop in which it was created."""

    def __init__(
        self,
        family: socket.AddressFamily,
        lookup: Lookup = system_lookup,
        clock: Callable[[], float] = time.monotonic,
        on_failure: Callable[[str], None] = lambda _host: None,
    ) -> None:
        """
        Starts with an empty cache.

        Args:
            family: The family of the addresses.
            lookup: Called in threads.
            clock: Monotonic, in seconds.
            on_failure: Called once when a name cannot be resolved, and again only after it could be.
        """
        self._family = family
        self._lookup = lookup
        self._clock = clock
        self._on_failure = on_failure
        self._loop = asyncio.get_running_loop()
        self._names: dict[str, _Name] = {}
        self._lookups_running = 0
        self._closed = False

    def resolve(self, host: str, then: Callable[[str | None], None]) -> None:
        """
        Calls `then` with a numeric address of the host, or with None if there is none.

        The call comes at once for a numeric host and for a cached name, even if the address is old. Otherwise
        it comes after the look-up, or never if the resolver is closed before that.
        """
        family = numeric_family(host)
        if family is not None:
            then(host if family == self._family else None)
            return
        name = self._names.get(host) or self._add(host)
        if not name.looking and self._clock() >= name.stale_at and self._lookups_running < LOOKUPS_MAX:
            self._look_up(host, name)
        address = name.next_address()
        if address is not None or not name.looking:
            then(address)
            return
        name.waiting.append(then)
        if len(name.waiting) > WAITING_MAX:
            name.waiting.popleft()(None)

    def close(self) -> None:
        """Empties the cache. Results of running look-ups are ignored."""
        self._closed = True
        self._names.clear()

    def _add(self, host: str) -> _Name:
        if len(self._names) >= NAMES_MAX:
            oldest = self._names.pop(next(iter(self._names)))
            while oldest.waiting:
                oldest.waiting.popleft()(None)
        return self._names.setdefault(host, _Name())

    def _look_up(self, host: str, name: _Name) -> None:
        name.looking = True
        self._lookups_running += 1
        # Daemon threads instead of an executor: at exit the interpreter would wait for an executor's threads,
        # and a resolver without an answer takes half a minute.
        asking = threading.Thread(target=self._ask_system, args=(host, name), daemon=True, name="resolve")
        try:
            asking.start()
        except RuntimeError:  # no more threads are possible: continue as after a failed look-up
            self._loop.call_soon(self._found, host, name, ())

    def _ask_system(self, host: str, name: _Name) -> None:
        try:
            addresses = self._lookup(host, self._family)
        except (OSError, ValueError):
            addresses = ()
        if not self._loop.is_closed():
            try:
                self._loop.call_soon_threadsafe(self._found, host, name, addresses)
            except RuntimeError:
                return  # the loop was closed meanwhile, because the daemon has ended

    def _found(self, host: str, name: _Name, addresses: tuple[str, ...]) -> None:
        self._lookups_running -= 1
        name.looking = False
        if self._closed:
            return
        if not addresses and not name.failed:
            self._on_failure(host)
        name.failed = not addresses
        # A name that cannot be resolved any more keeps its last addresses, because the peer may still be
        # there.
        name.addresses = addresses or name.addresses
        name.stale_at = self._clock() + (FRESH_S if addresses else RETRY_S)
        while name.waiting:
            name.waiting.popleft()(name.next_address())
