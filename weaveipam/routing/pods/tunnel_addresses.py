"""
Allocates this node's own tunnel addresses from the pools that it routes.

Without a tunnel address, the host would send packets to remote pods from its underlay address. The replies
would then take a different path, and hosts with `rp_filter=1` would drop them.

A range that drains can only be removed once it is unused. So the node gives up an address in such a range as
soon as only the nodes' own addresses are left there, and not earlier, because the last pods still need it.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Mapping, Sequence
from functools import partial

from weaveipam.client.errors import ConflictError, DaemonError
from weaveipam.client.routes_client import RoutesClient
from weaveipam.core.protocol.findings import Problem
from weaveipam.core.protocol.keys import GATEWAY, NODE, node_key
from weaveipam.routing.model import Address, Prefix, RoutedPool
from weaveipam.routing.pods.underlay import contains
from weaveipam.routing.rounds import Rounds
from weaveipam.system.log import PlainLog

TTL_S = 30 * 86400
"""The TTL of the allocation in seconds, after which the address of a vanished node becomes free."""
RENEWAL_S = 3600.0
"""Seconds between renewals of the allocations."""
_PAUSE_S = 5.0
"""Seconds to wait before retrying a failed allocation, or looking at a draining range again."""
_PAUSE_PER_NODE_S = 0.2
"""Each node asks all others about a draining range, so a large cluster does that less often."""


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
        self._draining: Sequence[Prefix] = ()
        self.node_count = 1
        """The size of the cluster."""
        self._changed = threading.Event()
        self._rounds = Rounds(self._changed.set)
        self._complete = True
        self.addresses: Mapping[int, Address] = {}
        """This node's tunnel addresses, by IP version."""

    def start(self, present: Mapping[int, Address]) -> None:
        """Starts the thread. `present` are the addresses that the tunnel already has, by IP version."""
        self.addresses = present
        threading.Thread(target=self._run, name="sources", daemon=True).start()

    def set_desired(
        self,
        node: str,
        pools: Mapping[int, str],
        routed: Sequence[RoutedPool] = (),
        draining: Sequence[Prefix] = (),
    ) -> None:
        """
        Specifies which addresses are needed. All others are released.

        Args:
            node: The name of this node's daemon.
            pools: The pool to allocate from, by IP version.
            routed: The routed pools. If they change, the allocations are repeated, because the range of an
                address may have been removed.
            draining: The prefixes that a pending change removes from their pools.
        """
        if (node, pools, routed, draining) != (self._node, self._desired, self._routed, self._draining):
            self._node, self._desired, self._routed, self._draining = node, dict(pools), routed, draining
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
            self._changed.wait(self._pause_s())

    def _pause_s(self) -> float:
        if any(map(self._closed_around, self.addresses.values())):
            return max(_PAUSE_S, _PAUSE_PER_NODE_S * self.node_count)
        return RENEWAL_S if self._complete else _PAUSE_S

    def _sync(self) -> bool:
        """Allocates, renews and releases addresses as needed. Returns whether all requests succeeded."""
        node, desired = self._node, self._desired
        if not node:
            return True
        addresses, errors = dict(self.addresses), []
        for version in (4, 6):
            try:
                self._sync_version(addresses, key_of(node, version), version, desired.get(version))
            except DaemonError as error:
                errors.append(str(error))
        report = Problem("node-address-missing", "; ".join(errors))
        self._log.update("sources", report if errors else None)
        if addresses != self.addresses:
            self.addresses = addresses
            self._wake()
        return not errors

    def _sync_version(self, addresses: dict[int, Address], key: str, version: int, pool: str | None) -> None:
        """Updates the allocation of one IP version. Even after an error, `addresses` has no released one."""

        def release() -> None:
            self._client.release(key)
            addresses.pop(version, None)

        if version in addresses and (pool is None or self._blocks_removal(addresses[version])):
            release()
        prefixes = [it for each in self._routed if each.name == pool for it in each.prefixes]
        closed = (*self._draining, *self._reserved())
        usable = [it for it in prefixes if it.version == version and not any(contains(c, it) for c in closed)]
        if pool is None or (prefixes and not usable and version not in addresses):
            if closed:
                release()  # an allocation from before a reboot is not on the tunnel, but would block a drain
            return
        allocate = partial(self._client.allocate, key, family=version, pool=pool, durable=True, ttl=TTL_S)
        try:
            address = allocate().addresses[0].address
        except ConflictError:  # the key still has an address from a pool that is no longer routed
            release()
            address = allocate().addresses[0].address
        if usable and not any(address in prefix for prefix in prefixes):  # this range is not routed
            release()
            address = allocate(within=usable[0]).addresses[0].address
        addresses[version] = address

    def _reserved(self) -> list[Prefix]:
        return [prefix for pool in self._routed for prefix in pool.reserved]

    def _closed_around(self, address: Address) -> list[Prefix]:
        """
        Returns the prefixes that are being removed together with an address, or none if it stays.

        Reserved addresses count too, because the controller drains a range by reserving it.
        """
        if any(address in prefix for prefix in self._draining):
            return [prefix for prefix in self._draining if prefix.version == address.version]
        return [prefix for prefix in self._reserved() if address in prefix]

    def _blocks_removal(self, address: Address) -> bool:
        """Returns whether an address is in a draining range that only the nodes themselves still use."""
        prefixes = self._closed_around(address)
        keys = (it.key for prefix in prefixes for it in self._client.allocations(within=prefix))
        try:
            return bool(prefixes) and all(key.startswith((NODE, GATEWAY)) for key in keys)
        except DaemonError:  # a member that does not respond may still have pods there
            return False
