"""
Creates, finds and releases the allocations in which the PureLB service stores its state.

These allocations are durable, and have cluster-wide keys, so they can be found and released through any
daemon. If a daemon that might store an allocation does not respond, a lookup raises an error instead of
reporting that the allocation does not exist.
"""

from __future__ import annotations

import itertools
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from ring.address import Family, parse_range
from weaveipam.client import operations
from weaveipam.client.errors import DaemonError, IncompleteError, RefusedError
from weaveipam.client.internal_client import InternalClient, Listed
from weaveipam.client.names import ask_owner, list_named
from weaveipam.client.responses import Pool
from weaveipam.client.results import SilentMember
from weaveipam.client.silent_members import advice_about
from weaveipam.core.protocol.keys import cluster_name
from weaveipam.core.protocol.refusals import Reason
from weaveipam.core.protocol.values import DEFAULT_NETWORK
from weaveipam.core.protocol.wording import did_you_mean

WAIT_S = 4.0
"""Seconds to wait for other members. PureLB's deadline is 10 s, and the error should reach it sooner."""


@dataclass(frozen=True, slots=True)
class KeyEntry:
    """An allocation of a single address."""

    key: str
    address: str
    labels: Mapping[str, str]
    node: str
    """The name of the daemon that stores the allocation."""


class Keys:
    """Access to the allocations in one pool's network. All methods can raise `RefusedError`."""

    def __init__(self, daemon: InternalClient, pool: Pool, pools: Sequence[Pool]) -> None:
        self.pool = pool["name"]
        self.ranges = pool["ranges"]
        self._network = pool["network"]
        self._daemon = daemon
        self._pools = list(pools)

    @classmethod
    async def of(cls, daemon: InternalClient, pool: str) -> Keys:
        """
        Returns an instance for the named pool.

        Raises:
            RefusedError: the pool does not exist, or the daemon is not ready and so may not know the pool
                yet.
        """
        status = await daemon.status()
        if not status["ready"]:
            raise RefusedError(Reason.NOT_READY, f"the daemon is not ready: {status['why_not_ready']}")
        pools = {table["name"]: table for table in status["pools"]}
        if pool not in pools:
            raise RefusedError(
                Reason.NO_SUCH_POOL,
                f"there is no pool {pool!r}.{did_you_mean(pool, pools)} "
                "Create one with the name of the service group: weaveipam pool create",
            )
        return cls(daemon, pools[pool], status["pools"])

    async def ensure_pool(self, name: str, addresses: str, **settings: object) -> str:
        """
        Returns the name of the pool that overlaps the IPv6 range `addresses`, creating one if necessary.

        A new pool is called `name` in the default network, and `name-NETWORK` in any other. If a pool of that
        name exists already, a number is appended.
        """
        if (existing_name := self._find_overlapping_pool(addresses)) is not None:
            return existing_name
        used_names = {pool["name"] for pool in self._pools}
        name = name if self._network == DEFAULT_NETWORK else f"{name}-{self._network}"
        names = itertools.chain([name], (f"{name}-{number}" for number in itertools.count(2)))
        name = next(name for name in names if name not in used_names)
        creation = operations.create_pool(name, [addresses], wait=WAIT_S, network=self._network, **settings)
        try:
            created = (await self._daemon.document(creation))["pool"]
        except DaemonError as error:
            self._pools = await self._daemon.pool_documents()
            if (
                existing_name := self._find_overlapping_pool(addresses)
            ) is not None:  # a concurrent call has created it
                return existing_name
            raise RefusedError(error.reason, f"cannot create the pool {name}: {error.detail}") from None
        self._pools.append(created)
        return name

    async def find(self, key: str) -> KeyEntry | None:
        """Returns the allocation of a key, or None. Only the daemon responsible for the key is queried."""
        listing = await ask_owner(self._daemon, cluster_name(key), network=self._network, wait=WAIT_S)
        return _first(listing, key=key)

    async def find_by_address(self, address: str) -> KeyEntry | None:
        """Returns the allocation of an address, or None if the address is not allocated."""
        return _first(await self._daemon.listing(within=address, network=self._network, wait=WAIT_S))

    async def find_other(self, label: str, value: str, *, except_key: str) -> KeyEntry | None:
        """
        Returns an allocation that has the given label, ignoring the one whose key is `except_key`.

        If none is found, but a daemon that might store one has not responded, this raises `RefusedError`
        instead of returning None.
        """
        listing = await list_named(self._daemon, label=f"{label}={value}", network=self._network, wait=WAIT_S)
        return _first(listing, other_than=except_key)

    async def allocate(
        self, key: str, labels: Mapping[str, str], pool: str, wanted: str | Family | None = None
    ) -> str:
        """
        Returns the address of a key, and allocates one if the key has none.

        `wanted` is a specific address, an address family, or None for any address.
        """
        common: dict[str, Any] = {"pool": pool, "network": self._network, "labels": labels, "wait": WAIT_S}
        if isinstance(wanted, str):
            allocation = await self._daemon.claim(key, wanted, durable=True, cluster_key=True, **common)
        else:
            allocation = await self._daemon.allocate(
                key, family=wanted, durable=True, cluster_key=True, **common
            )
        return str(allocation.addresses[0].address)

    async def release(self, entry: KeyEntry) -> None:
        """Releases an allocation on the daemon that stores it."""
        try:
            await self._daemon.release(entry.key, network=self._network, node=entry.node, wait=WAIT_S)
        except IncompleteError as error:
            _require_all_responded(error.unanswered)

    def _find_overlapping_pool(self, addresses: str) -> str | None:
        family, target_range = parse_range(addresses)
        for pool in self._pools:
            texts = pool["ranges"] if pool["network"] == self._network else ()
            ranges = (parse_range(text) for text in texts if ":" in text)
            if any(
                range_family is family and target_range.meet(pool_range)
                for range_family, pool_range in ranges
            ):
                return pool["name"]
        return None


def _first(listing: Listed, *, key: str | None = None, other_than: str = "") -> KeyEntry | None:
    """
    Returns the first allocation that has the key `key`, if given, and not the key `other_than`.

    Raises `RefusedError` if there is no such allocation, but some daemons have not responded.
    """
    for allocation in listing.allocations:
        if key in {None, allocation.key} and allocation.key != other_than:
            return KeyEntry(
                allocation.key, str(allocation.addresses[0].address), allocation.labels, allocation.node or ""
            )
    _require_all_responded(listing.unanswered)
    return None


def _require_all_responded(unanswered: Sequence[SilentMember]) -> None:
    if unanswered:
        raise RefusedError(
            Reason.NOT_READY,
            f"daemon {unanswered[0]} is not responding, and may have an allocation of this Service; "
            f"{advice_about(unanswered)}",
        )
