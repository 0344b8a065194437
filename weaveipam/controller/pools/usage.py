"""Queries the cluster-wide usage of pools, as reported by all reachable members."""

from __future__ import annotations

from collections.abc import Callable, Collection

from weaveipam.client.internal_client import InternalClient
from weaveipam.client.results import Allocation
from weaveipam.controller.address_set import AddressSet, texts_of
from weaveipam.controller.pool_cache import user_of
from weaveipam.controller.pools.status import UsageRow


class PoolCounts:
    """
    Caches the usage counts of each pool.

    After each refresh, `changed` is called with the names of the pools whose counts have changed.
    """

    def __init__(self, daemon: InternalClient, changed: Callable[[Collection[str]], None]) -> None:
        self.rows: dict[str, list[UsageRow]] = {}
        """
        The usage rows from the HTTP API by pool name, with one row for each address family.

        Each row has the additional field `is_partial`, which is true if members that did not respond may be
        using more addresses.
        """
        self._daemon = daemon
        self._changed = changed

    async def refresh(self) -> None:
        """Fetches the current counts."""
        rows: dict[str, list[UsageRow]] = {}
        document = await self._daemon.usage_document()
        for row in document["pools"]:
            # Unreachable addresses alone prove nothing, because addresses are also briefly unreachable during
            # a transfer.
            is_partial = bool(document["unanswered"] and row["unreachable"])
            rows.setdefault(row["name"], []).append({**row, "is_partial": is_partial})
        before, self.rows = self.rows, rows
        self._changed([name for name in rows if rows[name] != before.get(name)])


async def users_of(daemon: InternalClient, network: str, addresses: AddressSet) -> list[str]:
    """Describes each allocation within the given addresses, including what uses it and on which node."""
    return [*map(user_of, await allocations_in(daemon, network, addresses))]


async def allocations_in(daemon: InternalClient, network: str, addresses: AddressSet) -> list[Allocation]:
    """Returns the allocations of all reachable members within the given addresses."""
    allocations: list[Allocation] = []
    for text in texts_of(addresses):
        allocations += (await daemon.listing(network=network, within=text)).allocations
    return allocations
