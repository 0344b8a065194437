"""
Allocates this node's own tunnel addresses from the pools that it routes.

Without a tunnel address, the host would send packets to remote pods from its underlay address. The replies
would then take a different path, and hosts with `rp_filter=1` would drop them.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Mapping, Sequence
from functools import partial

from weaveipam.client.errors import ConflictError, DaemonError
from weaveipam.client.routes_client import RoutesClient
from weaveipam.core.protocol.keys import node_key
from weaveipam.core.protocol.reports import Report
from weaveipam.routing.model import Address, RoutedPool
from weaveipam.routing.rounds import Rounds
from weaveipam.system.log import PlainLog

TTL_S = 30 * 86400
"""The TTL of the allocation in seconds, after which the address of a vanished node becomes free."""
RENEWAL_S = 3600.0
"""Seconds between renewals of the allocations."""
_PAUSE_S = 5.0
"""Seconds to wait before retrying a failed allocation."""


def key_of(node: str, version: int) -> str:
    """Returns the allocation key of a node's tunnel address for an IP version."""
    return node_key(node, f"ipv{version}")


class TunnelAddresses:
    """
    A background thread that keeps the tunnel addresses allocated for as long as they are needed.

    Args:
        client: The client for the local daemon.
        log: Receives a warning if an address cannot be allocated.
        wake: Called from the background thread when `addresses` has changed.
    """

    def __init__(self, client: RoutesClient, log: PlainLog, wake: Callable[[], None]) -> None:
        self._client = client
        self._log = log
        self._wake = wake
        self._node = ""
        self._desired: Mapping[int, str] = {}
        self._routed: Sequence[RoutedPool] = ()
        self._changed = threading.Event()
        self._rounds = Rounds(self._changed.set)
        self._complete = True
        self.addresses: Mapping[int, Address] = {}
        """This node's tunnel addresses, by IP version."""

    def start(self, present: Mapping[int, Address]) -> None:
        """Starts the thread. `present` are the addresses that the tunnel already has, by IP version."""
        self.addresses = present
        threading.Thread(target=self._run, name="sources", daemon=True).start()

    def set_desired(self, node: str, pools: Mapping[int, str], routed: Sequence[RoutedPool] = ()) -> None:
        """
        Specifies which addresses are needed. All others are released.

        Args:
            node: The name of this node's daemon.
            pools: The pool to allocate from, by IP version.
            routed: The routed pools. If they change, the allocations are repeated, because the range of an
                address may have been removed.
        """
        if (node, pools, routed) != (self._node, self._desired, self._routed):
            self._node, self._desired, self._routed = node, dict(pools), routed
            self._changed.set()

    def retry(self, timeout_s: float) -> None:
        """Retries immediately if the last attempt failed, and waits up to `timeout_s` for the result."""
        if not self._complete:
            self._rounds.await_next(timeout_s)

    def _run(self) -> None:
        while True:
            self._changed.clear()
            with self._rounds.track_round():
                self._complete = self._sync()
            self._changed.wait(RENEWAL_S if self._complete else _PAUSE_S)

    def _sync(self) -> bool:
        """Allocates, renews and releases addresses as needed. Returns whether all requests succeeded."""
        node, desired = self._node, self._desired
        if not node:
            return True
        addresses: dict[int, Address] = {}
        errors = []
        for version in (4, 6):
            try:
                if version in desired:
                    addresses[version] = self._allocate(key_of(node, version), version, desired[version])
                elif version in self.addresses:
                    self._client.release(key_of(node, version))
            except DaemonError as error:
                errors.append(str(error))
                if version in self.addresses and version in desired:
                    addresses[version] = self.addresses[version]
        report = Report.warning("node-address-missing", why="; ".join(errors))
        self._log.update("sources", report if errors else None)
        if addresses != self.addresses:
            self.addresses = addresses
            self._wake()
        return not errors

    def _allocate(self, key: str, version: int, pool: str) -> Address:
        allocate = partial(self._client.allocate, key, family=version, pool=pool, durable=True, ttl=TTL_S)
        try:
            return allocate().addresses[0].address
        except ConflictError:  # the key still has an address from a pool that is no longer routed
            self._client.release(key)
            return allocate().addresses[0].address
