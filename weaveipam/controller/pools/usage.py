"""The addresses in use in the whole cluster, by the answers of all members that can be reached."""

from __future__ import annotations

from collections.abc import Callable, Collection

from weaveipam.client.documents import Document
from weaveipam.client.internal_client import InternalClient
from weaveipam.controller.pool_cache import user_of
from weaveipam.controller.pools.spec import AddressSet, texts_of


class PoolCounts:
    """The counts of addresses in each pool. `changed` gets the names of pools whose counts have changed."""

    def __init__(self, daemon: InternalClient, changed: Callable[[Collection[str]], None]) -> None:
        self.rows: dict[str, list[Document]] = {}
        """The *cluster pools* of the HTTP API for each pool, one for each family, with `is_partial`."""
        self._daemon = daemon
        self._changed = changed

    async def refresh(self) -> None:
        """Counts the addresses now."""
        rows: dict[str, list[Document]] = {}
        document = await self._daemon.usage_document()
        for row in document["pools"]:
            # Addresses are also unreachable for a moment while they are transferred.
            is_partial = bool(document["unanswered"] and row["unreachable"])
            rows.setdefault(row["name"], []).append({**row, "is_partial": is_partial})
        before, self.rows = self.rows, rows
        self._changed([name for name in rows if rows[name] != before.get(name)])


async def users_of(daemon: InternalClient, network: str, addresses: AddressSet) -> list[str]:
    """The addresses in use among some, each with its user and node."""
    users: list[str] = []
    for text in texts_of(addresses):
        users += map(user_of, (await daemon.listing(network=network, within=text)).allocations)
    return users
