"""
Caches the cluster's pools, and changes them through the local daemon.

The cache long-polls the daemon for its next event, and then fetches the pools that have changed. The daemon
emits an event when a pool changes, and when a member joins, fails, leaves or is removed. New electors and
automatically created pools cause no event, so the cache also refreshes periodically.

Code that reads a pool's rules uses `PoolCache.get`, which parses each version of a pool only once. Code that
edits a pool uses its *table*, a dictionary with the same keys as a `[[pool]]` table in the configuration
file. Only the table has the settings of a later release, which an edit must not drop.

The cache also tracks two kinds of addresses that a pool does not allocate: those that are *draining*, and
will be removed once they are unused, and those that are *held* until a restore from a backup has allocated
them to their previous users.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager
from typing import Literal, get_args

from weaveipam.client.documents import ALL_POOLS, Document
from weaveipam.client.errors import DaemonError, RefusedError
from weaveipam.client.internal_client import InternalClient
from weaveipam.client.responses import PoolChanges
from weaveipam.client.results import Allocation, plain
from weaveipam.client.results import Pool as PoolResult
from weaveipam.config.pool_definition import PoolDefinition, RangeDefinition, holds_services
from weaveipam.config.pool_printer import as_defined
from weaveipam.config.pools import parse_pool
from weaveipam.config.ranges import RANGE_SETTING_KEYS
from weaveipam.controller.address_set import AddressSet, address_set, union_of
from weaveipam.controller.log import Log
from weaveipam.controller.pools.kept_addresses import KeptAddresses
from weaveipam.controller.pools.spec import camel, network_of_pool, usable_in
from weaveipam.core.protocol.keys import IDLE_NAME_PREFIX
from weaveipam.core.protocol.values import DEFAULT_NETWORK, Pool
from weaveipam.integrations.nephio.names import MANAGED
from weaveipam.kube.events import Event
from weaveipam.kube.objects import Condition
from weaveipam.kube.workqueue import Result, WorkQueue, paced
from weaveipam.system.clock import Clock

CONSENSUS_TIMEOUT_S = 8.0
"""Seconds to wait for the members to agree to a change. After that, it is rejected and can be retried."""
UNREACHABLE_TIMEOUT_S = 2.0
"""A shorter timeout for a change that may need a node that is down, so that other work is delayed less."""
LONG_POLL_S = 60.0
"""The timeout of one long poll for an event, in seconds."""
MIN_INTERVAL_S = 0.2
"""The minimum interval between two long polls, and between two refreshes, in seconds."""
RESYNC_S = 60.0
"""The maximum interval between two refreshes, in seconds. It catches changes that cause no event."""
RETRY_S = 2.0
"""The maximum delay before a failed request to the daemon is retried, in seconds."""
PAUSE_FACTOR, PAUSE_MAX_S = 5, 5.0
"""The pause after a refresh, as a multiple of its duration, and the limit of that pause in seconds."""
POLLED_MEMBERS_PER_S = 20
"""The most members per second, on average, that one periodic task may query or list."""
NOT_READY_REASON = "NotReady"
"""The reason for a rejection that resolves itself once enough members respond."""

_Job = Literal["events", "pools"]
Origin = Literal["configuration", "object"]
"""Where a range was removed: in the configuration file, or in the pool's WeavePool."""


class PoolCache:
    """
    A cache of all pools except those of network instances.

    Its methods raise the same errors as `InternalClient`.
    """

    def __init__(self, daemon: InternalClient, clock: Clock, log: Log) -> None:
        self.cluster = ""
        """The cluster's ID. Empty until the daemon has been ready once."""
        self.members = (0, 0)
        """The number of live members, and the number of known members."""
        self.tables: dict[str, PoolDefinition] = {}
        """The table of each pool, by name. A table remains the same object until its pool changes."""
        self._pools: dict[str, Pool] = {}
        """The pools that have been read since their tables last changed."""
        self.kept = KeptAddresses(lambda network: filter(None, map(self.get, self.names_in(network))))
        self.range_lock = asyncio.Lock()
        """
        The lock to hold from reading the pools until ranges that depend on them have been written.

        It also hides the moment at which addresses have left one pool, and not yet entered another.
        """
        self._draining: dict[tuple[str, Origin], AddressSet] = {}
        """The addresses that are being removed from each pool, by pool name and origin of the change."""
        self._holds: dict[str, tuple[str, AddressSet]] = {}
        """The network and the addresses held for a restore, for each pool that has any."""
        self._daemon = daemon
        self._clock = clock
        self._log = log
        self._subscribers: list[Callable[[Collection[str]], None]] = []
        self._jobs: WorkQueue[_Job] | None = None
        self._last_event_id: int | None = None
        """The ID of the last event seen from the daemon."""
        self._refresh_lock = asyncio.Lock()
        """
        Serializes refreshes.

        Writes do not take it, because one that waits for a node would delay all others.
        """
        self._position = ALL_POOLS
        """The position in the daemon's sequence of pool changes from which the next refresh continues."""
        self._fetched: dict[str, PoolDefinition] = {}
        """The tables as last fetched from the daemon. Unlike `tables`, this does not reflect local writes."""
        self._unconfirmed: set[str] = set()
        """Pools that were written through this cache, until a later refresh has confirmed their state."""
        self._written_during_refresh: set[str] = set()
        """Pools that were written since the last refresh began, so that its response may be stale."""
        self._unreachable: set[str] = set()
        """Pools with addresses whose owner was unreachable at the last refresh."""
        self._full_refresh_at = 0.0
        """
        When to fetch all pools again while members are down.

        An incremental refresh is not enough then, because it omits pools that have only become reachable.
        """

    @contextmanager
    def subscribed(self, changed: Callable[[Collection[str]], None]) -> Iterator[None]:
        """
        Calls `changed` after every refresh and every write, while the context is open.

        The callback receives the names of the pools that were created, changed or deleted. On subscription,
        it receives the names of all known pools. An empty collection means that something else may have
        happened in the cluster, or that the daemon has stopped responding.
        """
        self._subscribers.append(changed)
        try:
            if self.cluster:
                changed(tuple(self.tables))
            yield
        finally:
            self._subscribers.remove(changed)

    def get(self, name: str) -> Pool | None:
        """
        Returns a pool, or None if it does not exist.

        Raises:
            ValueError: the pool has a setting of a later release, so its rules are unknown.
        """
        if name in self.tables and name not in self._pools:
            self._pools[name] = parse_pool(self.tables[name])
        return self._pools.get(name)

    def names_in(self, network: str) -> list[str]:
        """Returns the names of a network's pools."""
        return [name for name, table in self.tables.items() if network_of_pool(table) == network]

    def stretched(self, interval_s: float) -> float:
        """Returns the interval for work that involves every member, which is longer in a large cluster."""
        return max(interval_s, self.members[1] / POLLED_MEMBERS_PER_S)

    def held(self, network: str) -> AddressSet:
        """Returns the addresses in a network that are held for a restore."""
        return union_of(*(addresses for other, addresses in self._holds.values() if other == network))

    def draining(self, name: str) -> AddressSet:
        """Returns the addresses that are being removed from a pool. The daemons only see them as reserved."""
        return union_of(*(self._draining.get((name, origin), {}) for origin in get_args(Origin)))

    def note_draining(self, name: str, origin: Origin, addresses: AddressSet) -> None:
        """Records which addresses are draining from a pool, and notifies the subscribers if they changed."""
        before = self._draining.pop((name, origin), AddressSet())
        if addresses:
            self._draining[name, origin] = addresses
        if addresses != before:
            self._notify([name])

    async def run(self) -> None:
        """Keeps the cache up to date until it is cancelled."""
        self._last_event_id = None
        read = paced(
            self.refresh,
            self._clock,
            RESYNC_S,
            pause_s=MIN_INTERVAL_S,
            pause_factor=PAUSE_FACTOR,
            pause_max_s=PAUSE_MAX_S,
        )
        jobs = {"events": self._await_event, "pools": read}
        self._jobs = WorkQueue(
            lambda job: jobs[job](), self._clock, self._log.failed, workers=2, longest_retry_s=RETRY_S
        )
        self._jobs.add("events")
        await self._jobs.run()

    async def _await_event(self) -> Result:
        # Forget the ID in case the poll fails, because a different daemon may respond to the next one.
        before, self._last_event_id = self._last_event_id, None
        try:
            self._last_event_id = await self._daemon.last_event(before, LONG_POLL_S)
        except DaemonError:
            if before is not None:
                self._notify(())
            raise
        if self._last_event_id != before:
            self._refresh_soon()
        return Result(MIN_INTERVAL_S)

    def _refresh_soon(self) -> None:
        if self._jobs is not None:
            self._jobs.add("pools")

    async def refresh(self) -> None:
        """
        Fetches the latest pool changes, and notifies the subscribers.

        The response is ignored if the daemon is not ready, because its pools may be incomplete.
        """
        async with self._refresh_lock:
            self._written_during_refresh.clear()
            changes = await self._daemon.pool_changes(self._position)
            if changes["state"] == "ready" and not changes["complete"] and self._needs_full_refresh(changes):
                changes = await self._daemon.pool_changes(ALL_POOLS)
            self._notify(self._apply(changes) if changes["state"] == "ready" else [])

    def _needs_full_refresh(self, changes: PoolChanges) -> bool:
        """Returns whether to fetch all pools, because unchanged pools may have become (un)reachable."""
        alive, total = changes["members_alive"], changes["members_total"]
        is_any_member_down = alive < total or bool(self._unreachable)
        return is_any_member_down and (
            (alive, total) != self.members or self._clock.now() >= self._full_refresh_at
        )

    def _apply(self, changes: PoolChanges) -> list[str]:
        """Stores fetched changes, and returns the names of the created, changed and deleted pools."""
        names = dict.fromkeys(self._fetched if changes["complete"] else changes["deleted"])
        names |= dict.fromkeys(pool["name"] for pool in changes["pools"])
        for name in names:
            self._fetched.pop(name, None)
            self._unreachable.discard(name)
            self._holds.pop(name, None)
        is_any_member_down = changes["members_alive"] < changes["members_total"]
        for pool in changes["pools"]:
            # The prefixes of network instances have their own objects, or belong to other clients.
            if MANAGED not in (pool["definition"].get("labels") or {}).items():
                self._fetched[pool["name"]] = pool["definition"]
                if hold := pool.get("hold"):
                    self._holds[pool["name"]] = pool["network"], address_set(hold)
                # A Service pool has no unreachable addresses, but a change still waits for their owners.
                is_for_services = holds_services(pool["definition"])
                if pool["unreachable"] or (is_for_services and is_any_member_down):
                    self._unreachable.add(pool["name"])
        if changes["complete"]:
            self._full_refresh_at = self._clock.now() + RESYNC_S
        names |= dict.fromkeys(sorted(self._unconfirmed))
        self._unconfirmed &= self._written_during_refresh
        # If the daemon belongs to a different cluster now, every pool counts as changed.
        invalidated = [] if self.cluster == changes["cluster_id"] else [*self.tables]
        self._position, self.cluster = changes["last"], changes["cluster_id"]
        self.members = (changes["members_alive"], changes["members_total"])
        settled = (name for name in names if name not in self._written_during_refresh)
        changed = [name for name in settled if self._store(name, self._fetched.get(name))]
        return list(dict.fromkeys(invalidated + changed))

    async def put(self, name: str, table: PoolDefinition) -> None:
        """Replaces all settings of a pool, or creates the pool and its network if the pool does not exist."""
        before = self.tables.get(name)
        if before is not None:
            wait_s = (
                self._removal_timeout_s(name) if usable_in(before) - usable_in(table) else CONSENSUS_TIMEOUT_S
            )
            pool = await self._daemon.sync_pool(name, as_defined(table), replace=True, wait=wait_s)
            self._cache_write_result(name, pool)
            return
        await self.create(table)

    async def create(self, table: PoolDefinition) -> None:
        """Creates a pool and its network. The daemon rejects this if a different pool has the same name."""
        if table["network"] != DEFAULT_NETWORK:
            await self._daemon.create_network(table["network"], wait=CONSENSUS_TIMEOUT_S)
        pool = await self._daemon.create_pool(wait=CONSENSUS_TIMEOUT_S, **as_defined(table))
        self._cache_write_result(table["name"], pool)

    async def patch(self, name: str, change: Document) -> None:
        """Changes only the given settings of a pool, so that concurrent changes to others are preserved."""
        self._cache_write_result(name, await self._daemon.sync_pool(name, change, wait=CONSENSUS_TIMEOUT_S))

    async def set_ranges(self, name: str, ranges: list[RangeDefinition]) -> None:
        """Replaces the ranges of a pool. Each entry must specify all its own settings."""
        await self.patch(name, {**dict.fromkeys(RANGE_SETTING_KEYS), "ranges": ranges})

    async def delete(self, name: str) -> None:
        """Deletes a pool. The daemon rejects this while any of its addresses are in use."""
        await self._daemon.delete_pool(name, wait=self._removal_timeout_s(name))
        self._cache_write_result(name, None)

    def _removal_timeout_s(self, name: str) -> float:
        """Returns the timeout for a change that removes addresses from a pool, and so needs their owners."""
        return UNREACHABLE_TIMEOUT_S if name in self._unreachable else CONSENSUS_TIMEOUT_S

    def _cache_write_result(self, name: str, pool: PoolResult | None) -> None:
        """Caches the result of a write, which a concurrent refresh may already have seen."""
        self._written_during_refresh.add(name)
        self._unconfirmed.add(name)
        self._refresh_soon()  # the result may replace a later state that a refresh has already cached
        if self._store(name, plain(pool.settings) if pool else None):
            self._notify([name])

    def _store(self, name: str, table: PoolDefinition | None) -> bool:
        """Stores a table, or removes it if `table` is None. Returns whether anything changed."""
        if table == self.tables.get(name):
            return False
        self._pools.pop(name, None)
        self.kept.forget(name)
        if table is None:
            del self.tables[name]
        else:
            self.tables[name] = table
        return True

    def _notify(self, names: Collection[str]) -> None:
        for changed in self._subscribers:
            changed(names)


def ranges_of(allocation: Allocation) -> str:
    """Formats the addresses and blocks of an allocation as a comma-separated list."""
    return ", ".join(str(entry.block if entry.is_block else entry.address) for entry in allocation.addresses)


def user_of(allocation: Allocation) -> str:
    """Describes an allocation for a message: its addresses, what uses them, and on which node."""
    labels, addresses = allocation.labels, ranges_of(allocation)
    if allocation.key.startswith(IDLE_NAME_PREFIX):
        return f"{addresses} kept for {allocation.key.removeprefix(IDLE_NAME_PREFIX)} on {allocation.node}"
    is_pod = "namespace" in labels and "pod" in labels
    user = f"pod {labels['namespace']}/{labels['pod']}" if is_pod else allocation.key
    return f"{addresses} by {user} on {allocation.node}"


def pending_change_condition(why: str) -> Condition:
    """Returns the condition for a pool that still works, but whose change is waiting for members."""
    message = f"the pool keeps its earlier settings. The change is pending: {why}"
    return Condition("Ready", is_true=True, reason="ChangeWaits", message=message)


def refusal_of(error: RefusedError) -> Event:
    """Converts the daemon's rejection of a change to an event, with setting names as in the CRD."""
    reason = "".join(part.capitalize() for part in error.reason.split("-"))
    return Event(
        reason, re.sub(r"(?:^|(?<=; ))[a-z]+(_[a-z]+)+(?=[:.\[])", lambda key: camel(key[0]), error.detail)
    )
