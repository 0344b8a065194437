"""
Lets the controller assign an address to a Service while the daemon that owns the address is down.

Normally the owner allocates a Service's address, which keeps pods and other clients from getting it. While
the owner is down, the controller records the address in a ConfigMap called the *ledger* instead, until a
daemon can allocate it.

This is only safe if the owner cannot have allocated the address to another client. Each daemon therefore
publishes a *pledge* in the ledger: a list of Service ranges from which it will not serve other clients
without first marking the pool as *shared* there. An address is *exclusive* to the controller if it is in
every daemon's pledge and its pool is not shared. Only exclusive addresses are added to the ledger.

`weaveipam.kube.service_ledger` defines the format, and `docs/design/safety.md` has the full argument.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Awaitable, Callable, Collection
from functools import reduce

from weaveipam.controller.free_list import AddressRange
from weaveipam.controller.manager import Controller
from weaveipam.controller.pools.spec import (
    AddressSet,
    Table,
    address_set,
    addresses_in,
    intersection_of,
    texts_of,
    union_of,
    without,
)
from weaveipam.core.protocol.values import DEFAULT_NETWORK, MANAGED_BY_SERVICES, SERVICES_LABEL
from weaveipam.kube.client import CONFIG_MAPS, Object
from weaveipam.kube.informer import Source
from weaveipam.kube.service_ledger import NAME, PLEDGE, RANGES, UNRECORDED, Ledger, pledge_data, pledge_key

UNRECORDED_MAX = 10_000
"""The maximum number of addresses in the ledger. They take at most 400 kB of a ConfigMap's 1 MiB."""
MEMBER_CACHE_S = 2.0
"""Seconds for which the member list is cached, so that one request serves many Services."""


class ServiceLedger:
    """Reads and writes the ledger. A write raises `ConflictError` if the ledger was changed concurrently."""

    def __init__(self, controller: Controller) -> None:
        self._manager = manager = controller.manager
        source = Source(CONFIG_MAPS, namespace=manager.namespace, fields=f"metadata.name={NAME}")
        self._informer = controller.informer(source, optional=True)
        self._write_lock = asyncio.Lock()
        self._required_pledges: Collection[str] = ()
        """The ledger keys of the pledges that must exist: one for each member and each owner of addresses."""
        self._members_read_at = -math.inf
        self._unknown_pledges: set[str] = set()
        """The pledge keys that belonged to no known identity at the last call of `forget_members`."""

    @property
    def _config_map(self) -> Object:
        return self._informer.objects.get((self._manager.namespace, NAME), {})

    @property
    def unrecorded(self) -> list[AddressRange]:
        """The addresses in the ledger, which Services use although no daemon has allocated them yet."""
        return [*map(AddressRange.of, Ledger.of(self._config_map).unrecorded)]

    def exclusive(self) -> AddressSet:
        """
        Returns the addresses that no daemon allocates to other clients, based on the cached members.

        The result is empty if the ledger is full.
        """
        ledger = Ledger.of(self._config_map)
        pledges = {ledger.pledged_by(key) for key in self._required_pledges}
        if not pledges or ledger.data.get(UNRECORDED, "").count(" ") + 1 >= UNRECORDED_MAX:
            return {}
        shared_pools = (table for name, table in self._manager.pools.tables.items() if ledger.is_shared(name))
        pledged = reduce(intersection_of, (address_set(text.split()) for text in pledges))
        # A pledge can be outdated, so it counts only for the pools that are still configured for Services.
        pledged = intersection_of(pledged, addresses_in(filter(_holds_services, self._tables())))
        return without(
            pledged, union_of(addresses_in(shared_pools), self._manager.pools.held(DEFAULT_NETWORK))
        )

    async def is_exclusive(self, ip: AddressRange) -> bool:
        """Returns whether an address is exclusive, after refreshing the member list if it is stale."""
        await self._read_members()
        return self._is_exclusive_cached(ip)

    async def add(self, ip: AddressRange) -> bool:
        """
        Adds an address to the ledger, and returns whether it is now listed there.

        The result is False if the address is not exclusive, or if the ledger is full.
        """
        async with self._write_lock:
            await self._read_members()
            texts = Ledger.of(self._config_map).unrecorded
            if ip.address in texts:
                return True
            if not self._is_exclusive_cached(ip):
                return False
            # If a daemon has marked the pool as shared since the check above, this patch fails with a
            # conflict.
            await self._informer.patch(
                self._config_map, {"data": {UNRECORDED: " ".join([*texts, ip.address])}}
            )
            return True

    async def prune(
        self, is_done: Callable[[AddressRange], bool], still_leads: Callable[[], Awaitable[bool]]
    ) -> None:
        """
        Removes the entries for which `is_done` is true, because the address is now allocated or unused.

        A deposed leader removes nothing, because its successor may have added those entries.
        """
        async with self._write_lock:
            item, before = self._config_map, self.unrecorded
            remaining = [ip.address for ip in before if not is_done(ip)]
            if len(remaining) < len(before) and await still_leads():
                await self._informer.patch(item, {"data": {UNRECORDED: " ".join(remaining) or None}})

    async def forget_members(self) -> None:
        """
        Removes the pledges of former members, and the range lists that no pledge refers to any more.

        A pledge is removed only if its daemon was already unknown at the previous call, because the member
        list may not include a new daemon yet.
        """
        async with self._write_lock:
            if not (data := Ledger.of(self._config_map).data):
                return
            item = self._config_map
            await self._read_members()
            pledges = {key for key in data if key.startswith(PLEDGE)}
            before, self._unknown_pledges = self._unknown_pledges, pledges.difference(self._required_pledges)
            gone = before & self._unknown_pledges
            used = {RANGES + data[key] for key in pledges - gone}
            gone.update(key for key in data if key.startswith(RANGES) and key not in used)
            if gone:
                await self._informer.patch(item, {"data": dict.fromkeys(gone)})

    async def narrow_pledges(self) -> None:
        """
        Removes the addresses of pools that are not for Services from all pledges.

        A daemon may allocate such an address and then fail before it has withdrawn its pledge. That stale
        pledge must not become valid again if the pool is later configured for Services.
        """
        if not self._narrow_entries(self._config_map):
            return
        async with self._write_lock:
            item = self._config_map
            await self._manager.pools.refresh()  # the pledge may be newer than the cached pools
            if data := self._narrow_entries(item):
                await self._informer.patch(item, {"data": data})

    def _narrow_entries(self, item: Object) -> dict[str, str]:
        """Returns replacement entries for the pledges that cover pools which are not for Services."""
        ledger = Ledger.of(item)
        pledges = {key: ledger.pledged_by(key) for key in ledger.data if key.startswith(PLEDGE)}
        if not any(pledges.values()):
            return {}
        tables = self._tables()
        unprotected = without(addresses_in(tables), addresses_in(filter(_holds_services, tables)))
        remaining = {
            text: texts_of(without(pledged, unprotected))
            for text in set(pledges.values())
            if intersection_of(pledged := address_set(text.split()), unprotected)
        }
        data: dict[str, str] = {}
        for key, text in pledges.items():
            if text in remaining:
                data |= pledge_data(key, remaining[text])
        return data

    def _tables(self) -> list[Table]:
        """Returns the pool definitions of the default network, from which Services get their addresses."""
        tables = self._manager.pools.tables.values()
        return [table for table in tables if table.get("network", DEFAULT_NETWORK) == DEFAULT_NETWORK]

    def _is_exclusive_cached(self, ip: AddressRange) -> bool:
        return not without({ip.family: (ip.addresses,)}, self.exclusive())

    async def _read_members(self) -> None:
        daemon, now = self._manager.daemon, self._manager.clock.now()
        if now < self._members_read_at + MEMBER_CACHE_S:
            return
        members = [
            member for member in await daemon.members() if not member["removed"] and member["state"] != "left"
        ]
        # Only the ring lists a daemon's earlier identities, and members that gossip has forgotten.
        runs = await daemon.ring(DEFAULT_NETWORK)
        identities = {(member["name"], member["incarnation"]) for member in members}
        identities.update((run["owner"], run["owner_incarnation"]) for run in runs)
        self._required_pledges, self._members_read_at = (
            {pledge_key(*identity) for identity in identities},
            now,
        )


def _holds_services(table: Table) -> bool:
    """Returns whether daemons pledge a pool. This mirrors `Pool.holds_services` for a pool definition."""
    labels = table.get("labels") or {}
    return bool(table.get("services") or labels.get(SERVICES_LABEL)) or MANAGED_BY_SERVICES in labels.items()
