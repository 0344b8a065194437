"""
Lets the controller assign an address to a Service while the daemon that owns the address is down.

Normally the owner allocates a Service's address, which keeps pods and other clients from getting it. While
the owner is down, the controller records the address in a ConfigMap called the *ledger* instead, until a
daemon can allocate it.

This is only safe if the owner cannot have allocated the address to another client. The controller therefore
asks each daemon for a *pledge*: a list of Service ranges from which it will not serve other clients without
first marking the pool as *shared* in the ledger. The pledges are recorded there too, in one write for all
daemons. An address is *exclusive* to the controller if it is in every daemon's pledge and its pool is not
shared. Only exclusive addresses are added to the ledger.

`weaveipam.kube.service_ledger` defines the format, and `docs/design/safety.md` has the full argument.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Awaitable, Callable, Collection, Sequence

from weaveipam.client.errors import RefusedError
from weaveipam.config.pool_definition import PoolDefinition, holds_services
from weaveipam.controller.address_set import AddressSet
from weaveipam.controller.allocations import RESYNC_S
from weaveipam.controller.free_list import AddressRange
from weaveipam.controller.manager import Controller
from weaveipam.controller.pools.spec import addresses_in
from weaveipam.controller.services.pledges import Pledger, Pledges
from weaveipam.core.protocol.values import DEFAULT_NETWORK
from weaveipam.kube.client import CONFIG_MAPS, Object
from weaveipam.kube.informer import Key, Source
from weaveipam.kube.service_ledger import NAME, UNRECORDED, Ledger, shared_data
from weaveipam.kube.workqueue import Result, RetryError

UNRECORDED_MAX = 10_000
"""The maximum number of addresses in the ledger. They take at most 400 kB of a ConfigMap's 1 MiB."""
MEMBER_CACHE_S = 2.0
"""Seconds for which the member list is cached, so that one request serves many Services."""
ASKED_MAX = 250
"""The most members that are asked for their pledges at the same time."""
UPDATE_DELAY_S, DELAY_PER_MEMBER_S = 1.0, 0.002
"""
The fixed and the per-member part of the delay before the pledges are updated after a change, in seconds.

The delay lets a decision reach all members, and limits the writes while many nodes join.
"""
LONGEST_RETRY_S = 60.0
"""The maximum delay before a running member that has not pledged is asked again, in seconds."""


class ServiceLedger:
    """Reads and writes the ledger. A write raises `ConflictError` if the ledger was changed concurrently."""

    def __init__(self, controller: Controller) -> None:
        self._manager = manager = controller.manager
        source = Source(CONFIG_MAPS, namespace=manager.namespace, fields=f"metadata.name={NAME}")
        self._informer = controller.informer(source, optional=True)
        self._write_lock = asyncio.Lock()
        self._waiting: list[AddressRange] = []
        """The addresses of the `add` calls in progress."""
        self._read_lock = asyncio.Lock()
        self._required: Collection[Pledger] = ()
        """The daemons that must have pledged: each member, and each owner of addresses."""
        self._running: Collection[Pledger] = ()
        """The members that are alive or suspect."""
        self._members_read_at = -math.inf
        self._member_counts = manager.pools.members
        self._unknown_since: dict[str, float] = {}
        """For each pledge that belongs to no known identity, when that was first noticed."""
        self._pledged: tuple[Object, AddressSet] | None = None
        """The ConfigMap for which the common part of the required pledges was computed, and that part."""
        self._updates = controller.queue(self._update_pledges, longest_retry_s=LONGEST_RETRY_S)
        controller.watch(self._informer, self._ledger_changed)
        controller.watch_pools(self._pools_changed)

    @property
    def _config_map(self) -> Object:
        return self._informer.objects.get((self._manager.namespace, NAME), {})

    @property
    def unrecorded(self) -> list[AddressRange]:
        """The addresses in the ledger, which Services use although no daemon has allocated them yet."""
        return [*map(AddressRange.of, Ledger.of(self._config_map).unrecorded)]

    def lists(self, ip: AddressRange) -> bool:
        """Returns whether an address is in `unrecorded`, without parsing all entries."""
        return ip.address in Ledger.of(self._config_map).unrecorded

    def exclusive(self) -> AddressSet:
        """
        Returns the addresses that no daemon allocates to other clients, based on the cached members.

        The result is empty if the ledger is full.
        """
        item = self._config_map
        ledger = Ledger.of(item)
        if ledger.data.get(UNRECORDED, "").count(" ") + 1 >= UNRECORDED_MAX:
            return AddressSet()
        if self._pledged is None or self._pledged[0] is not item:
            self._pledged = item, Pledges.read(ledger).common_to(self._required)
        # A pledge can be outdated, so it counts only for the pools that are still configured for Services.
        pledged = self._pledged[1] & self._unshared_addresses(ledger)
        return pledged - self._manager.pools.held(DEFAULT_NETWORK)

    async def is_exclusive(self, ip: AddressRange) -> bool:
        """Returns whether an address is exclusive, after refreshing the member list if it is stale."""
        await self._read_members()
        return self._is_exclusive_cached(ip)

    async def add(self, ip: AddressRange) -> bool:
        """
        Adds an address to the ledger, and returns whether it is now listed there.

        The result is False if the address is not exclusive, or if the ledger is full. Concurrent calls share
        a write, because each write sends all entries.
        """
        self._waiting.append(ip)
        try:
            async with self._write_lock:
                await self._read_members()
                return self.lists(ip) or await self._add_with_waiting(ip)
        finally:
            self._waiting.remove(ip)

    async def _add_with_waiting(self, ip: AddressRange) -> bool:
        if not self._is_exclusive_cached(ip):
            return False
        others = (other.address for other in self._waiting if self._is_exclusive_cached(other))
        texts = [*dict.fromkeys((*Ledger.of(self._config_map).unrecorded, ip.address, *others))]
        # If a daemon has marked the pool as shared since the checks above, this patch fails with a conflict.
        await self._informer.patch(self._config_map, {"data": {UNRECORDED: " ".join(texts[:UNRECORDED_MAX])}})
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

    def update_pledges_soon(self) -> None:
        """Schedules an update of the pledges. Call it when a member has joined or returned."""
        self._updates.add_after(None, UPDATE_DELAY_S + DELAY_PER_MEMBER_S * len(self._required))

    def _pools_changed(self, names: Collection[str]) -> None:
        before, self._member_counts = self._member_counts, self._manager.pools.members
        if names or before != self._member_counts:
            self.update_pledges_soon()

    def _ledger_changed(self, _key: Key) -> None:
        ledger = Ledger.of(self._config_map)
        if ledger.withdrawn or not ledger.data:  # an empty ledger has just been created or replaced
            self.update_pledges_soon()

    async def _update_pledges(self, _key: None) -> Result:
        """
        Collects the missing pledges and discards the outdated ones, with at most one write.

        The write is conditional on the version from before the members were asked, so it cannot undo a
        withdrawal, or the work of a later leader.
        """
        async with self._write_lock:
            item = self._config_map
            ledger = Ledger.of(item)
            wanted = self._unshared_addresses(ledger)
            if not item or not (wanted or ledger.data):
                return Result(RESYNC_S)
            await self._read_members(max_age_s=0)
            pledges = self._without_former_members(Pledges.read(ledger))
            shared = await self._collect(pledges, pledges.lacking(self._running, wanted))
            pledges = await self._without_other_pools(pledges)
            if data := pledges.changes_to(ledger) | shared_data(shared):
                await self._informer.patch(item, {"data": data})
        if pledges.lacking(self._running, self._unshared_addresses(Ledger.of(self._config_map))):
            raise RetryError
        return Result(RESYNC_S)

    async def _collect(self, pledges: Pledges, members: Sequence[Pledger]) -> set[str]:
        """Adds the pledges of these members to `pledges`, and returns the pools that they exclude."""
        shared: set[str] = set()
        for start in range(0, len(members), ASKED_MAX):
            names = [member.name for member in members[start : start + ASKED_MAX]]
            try:
                collected = await self._manager.daemon.pledges(names)
            except RefusedError as error:  # the outdated pledges must still be discarded
                self._manager.log.failed("services", error)
                continue
            for pledge in collected:
                pledges.put(Pledger.of(pledge["name"], pledge["incarnation"]), pledge["ranges"])
                shared.update(pledge["shared"])
        return shared

    def _without_former_members(self, pledges: Pledges) -> Pledges:
        """Drops the pledges of identities that stay unknown. The member list can be briefly incomplete."""
        known = {pledger.fingerprint for pledger in self._required}
        now = self._manager.clock.now()
        unknown = {holder: self._unknown_since.get(holder, now) for holder in pledges.ranges.keys() - known}
        self._unknown_since = unknown
        return Pledges(
            {
                holder: text
                for holder, text in pledges.ranges.items()
                if now < unknown.get(holder, now) + RESYNC_S
            }
        )

    async def _without_other_pools(self, pledges: Pledges) -> Pledges:
        """
        Removes the addresses of pools that are not for Services from all pledges.

        A daemon may allocate such an address and then fail. Its pledge must not become valid again if the
        pool is later configured for Services.
        """

        def narrow() -> Pledges:
            tables = self._tables()
            return pledges.without(addresses_in(tables) - addresses_in(filter(holds_services, tables)))

        if narrow() == pledges:
            return pledges
        await self._manager.pools.refresh()  # a pledge may be newer than the cached pools
        return narrow()

    def _unshared_addresses(self, ledger: Ledger) -> AddressSet:
        """Returns the addresses of the Service pools that no other client uses."""
        shared = (table for name, table in self._manager.pools.tables.items() if ledger.is_shared(name))
        return addresses_in(filter(holds_services, self._tables())) - addresses_in(shared)

    def _tables(self) -> list[PoolDefinition]:
        """Returns the pool definitions of the default network, from which Services get their addresses."""
        tables = self._manager.pools.tables.values()
        return [table for table in tables if table.get("network", DEFAULT_NETWORK) == DEFAULT_NETWORK]

    def _is_exclusive_cached(self, ip: AddressRange) -> bool:
        return AddressSet.of(ip.family, ip.addresses) <= self.exclusive()

    async def _read_members(self, max_age_s: float = MEMBER_CACHE_S) -> None:
        async with self._read_lock:  # concurrent callers share one read
            if self._manager.clock.now() >= self._members_read_at + max_age_s:
                await self._fetch_members()

    async def _fetch_members(self) -> None:
        daemon = self._manager.daemon
        states = {
            (member["name"], member["incarnation"]): member["state"]
            for member in await daemon.members()
            if not member["removed"] and member["state"] != "left"
        }
        # Only the ring lists a daemon's earlier identities.
        owners = {(run["owner"], run["owner_incarnation"]) for run in await daemon.ring(DEFAULT_NETWORK)}
        pledgers = {identity: Pledger.of(*identity) for identity in owners.union(states)}
        self._required = pledgers.values()
        self._running = [pledgers[identity] for identity, state in states.items() if state != "dead"]
        self._members_read_at, self._pledged = self._manager.clock.now(), None
