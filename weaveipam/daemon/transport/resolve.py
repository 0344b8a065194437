"""
Resolves the host names of peers without blocking the event loop.

IP addresses are returned immediately. Names are looked up in threads and cached. If a name has several
addresses, they are returned round-robin, because a headless Service has one address for each peer.
"""

from __future__ import annotations

import asyncio
import functools
import ipaddress
import socket
import threading
import time
from collections import deque
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import TypeAlias

Lookup: TypeAlias = Callable[[str, socket.AddressFamily], tuple[str, ...]]
"""
A blocking function that returns at least one IP address for a name.

It raises OSError or ValueError if the name has no address.
"""

CACHE_TTL_S = 30.0
"""
Seconds for which a result is cached before the name is looked up again.

Cluster DNS servers usually set a TTL of 5 to 30 seconds.
"""
RETRY_S = 2.0
"""Seconds between attempts to resolve a name after a failure."""
NAMES_MAX = 1024
"""
The most names in the cache. When it is full, the oldest name is evicted.

The cache needs a limit because the names come from peers.
"""
LOOKUPS_MAX = 4
"""The most concurrent lookups. Further names count as unresolved, and their packets are retransmitted."""
WAITING_MAX = 64
"""The most callers that can wait for one name. Beyond that, the oldest caller gets None."""


def system_lookup(host: str, family: socket.AddressFamily) -> tuple[str, ...]:
    """
    Resolves a name with the system resolver, which may block for a long time.

    Raises:
        OSError: the name does not exist, or no DNS server responded.
        ValueError: `host` is not a valid name (UnicodeError is a ValueError).
    """
    address_infos = socket.getaddrinfo(host, None, family=family, type=socket.SOCK_DGRAM)
    return tuple(dict.fromkeys(str(entry[4][0]) for entry in address_infos))


@functools.lru_cache(maxsize=8192)
def numeric_family(host: str) -> socket.AddressFamily | None:
    """Returns the family of an IP address, or None if `host` is a name."""
    try:
        version = ipaddress.ip_address(host).version
    except ValueError:
        return None
    return socket.AF_INET if version == 4 else socket.AF_INET6  # noqa: PLR2004 - IP's version number


@dataclass(slots=True, eq=False)
class _CacheEntry:
    """The cache entry for one host name."""

    addresses: tuple[str, ...] = ()
    turn: int = 0
    """A counter that selects the next address, round-robin."""
    stale_at: float = 0.0
    """When the name must be looked up again."""
    is_resolving: bool = False
    failed: bool = False
    """Whether the last lookup failed."""
    waiting: deque[Callable[[str | None], None]] = field(default_factory=deque)
    """The callbacks that are waiting for the current lookup."""

    def next_address(self) -> str | None:
        if not self.addresses:
            return None
        self.turn += 1
        return self.addresses[self.turn % len(self.addresses)]


class Resolver:
    """A caching resolver for one address family. It is bound to the event loop that created it."""

    def __init__(
        self,
        family: socket.AddressFamily,
        lookup: Lookup = system_lookup,
        clock: Callable[[], float] = time.monotonic,
        on_failure: Callable[[str], None] = lambda _host: None,
    ) -> None:
        """
        Creates a resolver with an empty cache.

        Args:
            family: The address family to resolve names to.
            lookup: Performs a lookup. It is called in a separate thread.
            clock: Returns the monotonic time in seconds.
            on_failure: Called when a name fails to resolve. It is not called again for that name until a
                lookup has succeeded.
        """
        self._family = family
        self._lookup = lookup
        self._clock = clock
        self._on_failure = on_failure
        self._loop = asyncio.get_running_loop()
        self._names: dict[str, _CacheEntry] = {}
        self._lookups_running = 0
        self._closed = False

    def resolve(self, host: str, callback: Callable[[str | None], None]) -> None:
        """
        Calls `callback` with an IP address of the host, or with None if no address is available.

        The result is None if the name does not resolve, or if `host` is an address of the other family. A
        name without cached addresses also gets None if `LOOKUPS_MAX` other lookups are running, if more than
        `WAITING_MAX` callers are waiting for it, or if it is evicted from the cache during its lookup.

        The callback runs immediately for an IP address and for a cached name, even if the entry has expired.
        If it has to wait for a lookup, it never runs if the resolver is closed first.
        """
        family = numeric_family(host)
        if family is not None:
            callback(host if family == self._family else None)
            return
        entry = self._refreshed(host)
        address = entry.next_address()
        if address is not None or not entry.is_resolving:
            callback(address)
            return
        entry.waiting.append(callback)
        if len(entry.waiting) > WAITING_MAX:
            entry.waiting.popleft()(None)

    def addresses_of(self, name: str) -> tuple[str, ...]:
        """Returns the cached addresses of a name, and starts a lookup if they have expired."""
        return self._refreshed(name).addresses

    async def prefetch(self, names: Iterable[str], timeout_s: float) -> None:
        """Looks up names, and waits up to `timeout_s` for the results to reach the cache."""
        results = {name: self._loop.create_future() for name in names}
        for name, result in results.items():
            self.resolve(name, result.set_result)
        if results:
            await asyncio.wait(results.values(), timeout=timeout_s)

    def close(self) -> None:
        """Empties the cache, and ignores the results of lookups that are still running."""
        self._closed = True
        self._names.clear()

    def _refreshed(self, host: str) -> _CacheEntry:
        """Returns the cache entry of a name, and starts a lookup if one is due."""
        entry = self._names.get(host) or self._add(host)
        if not entry.is_resolving and self._clock() >= entry.stale_at and self._lookups_running < LOOKUPS_MAX:
            self._start_lookup(host, entry)
        return entry

    def _add(self, host: str) -> _CacheEntry:
        if len(self._names) >= NAMES_MAX:
            oldest = self._names.pop(next(iter(self._names)))
            while oldest.waiting:
                oldest.waiting.popleft()(None)
        return self._names.setdefault(host, _CacheEntry())

    def _start_lookup(self, host: str, entry: _CacheEntry) -> None:
        entry.is_resolving = True
        self._lookups_running += 1
        # Use a daemon thread instead of an executor. The interpreter waits for an executor's threads at exit,
        # and a lookup takes half a minute if DNS does not respond.
        thread = threading.Thread(target=self._run_lookup, args=(host, entry), daemon=True, name="resolve")
        try:
            thread.start()
        except RuntimeError:  # the thread limit is reached, which counts as a failed lookup
            self._loop.call_soon(self._finish_lookup, host, entry, ())

    def _run_lookup(self, host: str, entry: _CacheEntry) -> None:
        try:
            addresses = self._lookup(host, self._family)
        except (OSError, ValueError):
            addresses = ()
        if not self._loop.is_closed():
            try:
                self._loop.call_soon_threadsafe(self._finish_lookup, host, entry, addresses)
            except RuntimeError:
                return  # the daemon has exited and closed the loop in the meantime

    def _finish_lookup(self, host: str, entry: _CacheEntry, addresses: tuple[str, ...]) -> None:
        self._lookups_running -= 1
        entry.is_resolving = False
        if self._closed:
            return
        if not addresses and not entry.failed:
            self._on_failure(host)
        entry.failed = not addresses
        # A name that no longer resolves keeps its last addresses, because the peer may still be reachable
        # there.
        entry.addresses = addresses or entry.addresses
        entry.stale_at = self._clock() + (CACHE_TTL_S if addresses else RETRY_S)
        while entry.waiting:
            entry.waiting.popleft()(entry.next_address())
