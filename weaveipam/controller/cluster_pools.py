"""The pools of the cluster, read and changed through the daemon on this host."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Iterable, Mapping
from typing import Any

from weaveipam.client.blocking import Client as Daemon
from weaveipam.client.blocking import path_of, query_of
from weaveipam.controller.pool_cache import AGREE_S, AWAY_S, user_of
from weaveipam.controller.pools.spec import AddressSet, Table, texts_of, usable_in, without
from weaveipam.core.protocol.values import DEFAULT_NETWORK
from weaveipam.integrations.nephio.names import MANAGED


class ClusterPools:
    """All pools but those of network instances, as they were last read or changed."""

    def __init__(self, daemon: Daemon) -> None:
        self.cluster = ""
        """The id of the cluster; empty until it is known."""
        self.members = (0, 0)
        """How many members are alive, and how many are known."""
        self.tables: dict[str, Table] = {}
        """The definition of each pool, by name. It is the same object until the pool changes."""
        self.counts: dict[str, list[Mapping[str, Any]]] = {}
        """The *cluster pools* of the HTTP API for each pool, one for each family."""
        self.changed = asyncio.Event()
        """Set after each change that was made here."""
        self._counted: dict[str, Table] = {}
        """`tables` at the last count."""
        self._event: int | None = None
        """The last event of the daemon that was seen."""
        self._daemon = daemon
        self._turn = asyncio.Lock()
        """For looks. Changes do not take it, as one that waits for a node would delay all others."""
        self._overtaken: set[str] = set()
        """Pools that were changed here since the last look began. Its answer may be older."""
        self._unreachable: set[str] = set()
        """Pools with addresses whose owner did not answer at the last look."""

    async def has_news(self) -> bool:
        """Whether anything has happened since the last call. This is quick, even with very many pools."""
        before = self._event
        after = None if before is None else str(before)
        self._event = (await self._ask("GET", "/v1/events" + query_of(after=after, wait="0")))["last"]
        return self._event != before

    async def look(self) -> Collection[str]:
        """Reads the pools. Returns the names of those that are new, different or gone since the last look."""
        async with self._turn:
            self._overtaken.clear()
            status = await self._ask("GET", "/v1/status")
            if status["state"] != "ready":  # it may not know the latest pools yet
                return ()
            before = self.tables if self.cluster == status["cluster_id"] else {}
            # The prefixes of network instances have objects of their own, or belong to other clients.
            read = {
                pool["name"]: pool["definition"]
                for pool in status["pools"]
                if MANAGED not in (pool["definition"].get("labels") or {}).items()
            }
            for name in self._overtaken:
                read.pop(name, None)
                read |= {name: self.tables[name]} if name in self.tables else {}
            self._unreachable = {pool["name"] for pool in status["pools"] if pool["unreachable"]}
            self.cluster = status["cluster_id"]
            self.members = (status["members_alive"], status["members_total"])
            self.tables = {
                name: before[name] if before.get(name) == table else table for name, table in read.items()
            }
            return tuple(
                name for name in {**before, **self.tables} if before.get(name) is not self.tables.get(name)
            )

    async def count(self) -> Collection[str]:
        """Counts the addresses in the whole cluster. Returns the names of pools whose counts have changed."""
        counts: dict[str, list[Mapping[str, Any]]] = {}
        self._counted = dict(self.tables)
        for row in (await self._ask("GET", "/v1/cluster/pools"))["pools"]:
            counts.setdefault(row["name"], []).append(row)
        before, self.counts = self.counts, counts
        return [name for name in counts if counts[name] != before.get(name)]

    def is_counted(self) -> bool:
        """Whether all pools are as they were at the last count."""
        return self._counted == self.tables

    async def put(self, name: str, table: Table) -> None:
        """Creates a pool, or replaces all its settings. Raises RefusedError with the reason."""
        before = self.tables.get(name)
        if before is not None:
            await self._change("PUT", name, table, takes=bool(without(usable_in(before), usable_in(table))))
            return
        wait = query_of(wait=f"{AGREE_S:g}")
        if table["network"] != DEFAULT_NETWORK:
            await self._ask("POST", "/v1/networks" + wait, {"name": table["network"]})
        self._note(name, await self._ask("POST", "/v1/pools" + wait, table))

    async def reserve(self, name: str, addresses: Collection[str]) -> None:
        """
        Replaces the reserved addresses of a pool, and no other setting.

        So it loses no change that somebody else makes at the same time.  Raises as `put`.
        """
        await self._change("PATCH", name, {"reserve": list(addresses) or None})

    async def delete(self, name: str) -> None:
        """Deletes a pool. Raises RefusedError with the reason, for example that addresses are in use."""
        await self._change("DELETE", name, None, takes=True)

    async def _change(self, method: str, name: str, body: object, *, takes: bool = False) -> None:
        """Changes a pool that exists. `takes`: it loses addresses, so their owners must answer."""
        wait_s = AWAY_S if takes and name in self._unreachable else AGREE_S
        target = path_of("v1", "pools", name) + query_of(wait=f"{wait_s:g}")
        self._note(name, await self._ask(method, target, body))

    def _note(self, name: str, answer: Mapping[str, Any]) -> None:
        """Notes the answer to a change."""
        if answer["pool"] is None:
            self.tables.pop(name, None)
        else:
            self.tables[name] = answer["pool"]["definition"]
        self._overtaken.add(name)
        self._event = None  # a look may have seen a later change, which this answer has replaced
        self.changed.set()

    async def users(self, network: str, places: AddressSet) -> list[str]:
        """The addresses in use among some, each with its user and node, of all members that answer."""
        found: list[str] = []
        for text in texts_of(places):
            query = query_of(network=network, range=text)
            answer = await self._ask("GET", f"/v1/cluster/allocations{query}")
            found += map(user_of, answer["allocations"])
        return found

    async def allocations(self, pool: str) -> list[Mapping[str, Any]]:
        """The allocations in a pool, of all members that answer."""
        query = query_of(network=self.tables[pool].get("network", DEFAULT_NETWORK), pool=pool)
        answer = await self._ask("GET", f"/v1/cluster/allocations{query}")
        found: list[Mapping[str, Any]] = answer["allocations"]
        return found

    async def release(self, pool: str, allocations: Iterable[Mapping[str, Any]]) -> None:
        """Disables a pool, so that nobody gets its addresses, and releases allocations in it."""
        await self._change("PATCH", pool, {"disabled": True})
        for allocation in allocations:
            query = query_of(node=allocation["node"], network=allocation["network"])
            await self._ask("DELETE", path_of("v1", "cluster", "allocations", allocation["key"]) + query)

    async def _ask(self, method: str, target: str, body: object = None) -> Any:
        return await asyncio.to_thread(self._daemon.ask, method, target, body, AGREE_S)
