"""
The pools of the cluster, read and changed through the daemon on this host.

One request waits for the daemon's next event, and then the changed pools are read. Changes of pools, and
members that join, fail, leave or are removed, are events. New electors and automatic pools are not.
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
from weaveipam.client.results import Allocation, Pool, plain
from weaveipam.controller.log import Log
from weaveipam.controller.pools.spec import AddressSet, Table, address_set, camel, joined, usable_in, without
from weaveipam.core.protocol.keys import KEPT
from weaveipam.core.protocol.values import DEFAULT_NETWORK
from weaveipam.integrations.nephio.names import MANAGED
from weaveipam.kube.events import Event
from weaveipam.kube.objects import Condition
from weaveipam.kube.workqueue import Result, WorkQueue, paced
from weaveipam.system.clock import Clock

AGREE_S = 8.0
"""Seconds that the members have to agree to a change. After that it is refused, and can be tried again."""
AWAY_S = 2.0
"""The same if the change may wait for a node that is off. Other work goes on sooner."""
EVENT_S = 60.0
"""Seconds for which one request waits for an event."""
GATHER_S = 0.2
"""Least seconds between two such requests, and between two readings of the pools."""
RESYNC_S = 60.0
"""Most seconds between two readings, for changes that are no events."""
RETRY_S = 2.0
"""Most seconds until a daemon that has failed is asked again."""
PAUSE_FACTOR, PAUSE_MAX_S = 5, 5.0
"""Long readings are rarer: the pause is so many times as long as the answer took, up to so many seconds."""
WAITS = "NotReady"
"""The reason of a refusal that ends by itself when members answer."""

_Job = Literal["events", "pools"]
Origin = Literal["configuration", "object"]
"""Where a range was removed: in the configuration, or in the pool's WeavePool."""


class PoolCache:
    """All pools but those of network instances. Its methods raise as those of `InternalClient`."""

    def __init__(self, daemon: InternalClient, clock: Clock, log: Log) -> None:
        self.cluster = ""
        """The id of the cluster; empty until the daemon was ready once."""
        self.members = (0, 0)
        """How many members are alive, and how many are known."""
        self.tables: dict[str, Table] = {}
        """The definition of each pool, by name. It is the same object until the pool changes."""
        self._draining: dict[tuple[str, Origin], AddressSet] = {}
        self._holds: dict[str, tuple[str, AddressSet]] = {}
        """The network and the held addresses of each pool that has a hold."""
        self._daemon = daemon
        self._clock = clock
        self._log = log
        self._subscribers: list[Callable[[Collection[str]], None]] = []
        self._jobs: WorkQueue[_Job] | None = None
        self._event: int | None = None
        """The last event of the daemon that was seen."""
        self._turn = asyncio.Lock()
        """For readings. Changes do not take it, as one that waits for a node would delay all others."""
        self._position = ALL_POOLS
        self._read: dict[str, Table] = {}
        """As `tables`, but only from readings."""
        self._unconfirmed: set[str] = set()
        """Pools that were changed here, until `tables` has their state from a later reading."""
        self._overtaken: set[str] = set()
        """Pools that were changed here since the last reading began. Its answer may be older."""
        self._unreachable: set[str] = set()
        """Pools with addresses whose owner did not answer at the last reading."""
        self._all_at = 0.0
        """When all pools are read again, if members are away. New owners are no changes of pools."""

    @contextmanager
    def subscribed(self, changed: Callable[[Collection[str]], None]) -> Iterator[None]:
        """
        Calls a function while the context is open: after each reading, and after each change made here.

        It gets the names of the pools that are new, different or gone; at first those of all known pools.
        Without names, something else may have happened in the cluster, or the daemon has stopped answering.
        """
        self._subscribers.append(changed)
        try:
            if self.cluster:
                changed(tuple(self.tables))
            yield
        finally:
            self._subscribers.remove(changed)

    def held(self, network: str) -> AddressSet:
        """The addresses of a network that are held for a restore."""
        return joined(*(addresses for other, addresses in self._holds.values() if other == network))

    def draining(self, name: str) -> AddressSet:
        """The addresses that are being removed from a pool. The daemons know them only as reserved."""
        return joined(*(self._draining.get((name, origin), {}) for origin in get_args(Origin)))

    def note_draining(self, name: str, origin: Origin, addresses: AddressSet) -> None:
        """Replaces the addresses that drain from a pool, and notifies the subscribers of a change."""
        before = self._draining.pop((name, origin), {})
        if addresses:
            self._draining[name, origin] = addresses
        if addresses != before:
            self._notify([name])

    async def run(self) -> None:
        """Follows the daemon until cancelled."""
        self._event = None
        read = paced(
            self.refresh,
            self._clock,
            RESYNC_S,
            pause_s=GATHER_S,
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
        before, self._event = self._event, None  # after a failure, another daemon may answer
        try:
            self._event = await self._daemon.last_event(before, EVENT_S)
        except DaemonError:
            if before is not None:
                self._notify(())
            raise
        if self._event != before:
            self._refresh_soon()
        return Result(GATHER_S)

    def _refresh_soon(self) -> None:
        if self._jobs is not None:
            self._jobs.add("pools")

    async def refresh(self) -> None:
        """Reads the changes now. It ignores them while the daemon is not ready, as it may know too little."""
        async with self._turn:
            self._overtaken.clear()
            changes = await self._daemon.pool_changes(self._position)
            if changes["state"] == "ready" and not changes["complete"] and self._needs_all(changes):
                changes = await self._daemon.pool_changes(ALL_POOLS)
            self._notify(self._apply(changes) if changes["state"] == "ready" else [])

    def _needs_all(self, changes: PoolChanges) -> bool:
        """Whether other pools than the changed ones may have become reachable, or unreachable."""
        alive, total = changes["members_alive"], changes["members_total"]
        is_anybody_away = alive < total or bool(self._unreachable)
        return is_anybody_away and ((alive, total) != self.members or self._clock.now() >= self._all_at)

    def _apply(self, changes: PoolChanges) -> list[str]:
        """Stores a reading. Returns the names of the pools that are new, different or gone."""
        names = dict.fromkeys(self._read if changes["complete"] else changes["deleted"])
        names |= dict.fromkeys(pool["name"] for pool in changes["pools"])
        for name in names:
            self._read.pop(name, None)
            self._unreachable.discard(name)
            self._holds.pop(name, None)
        for pool in changes["pools"]:
            # The prefixes of network instances have objects of their own, or belong to other clients.
            if MANAGED not in (pool["definition"].get("labels") or {}).items():
                self._read[pool["name"]] = pool["definition"]
                if hold := pool.get("hold"):
                    self._holds[pool["name"]] = pool["network"], address_set(hold)
                if pool["unreachable"]:
                    self._unreachable.add(pool["name"])
        if changes["complete"]:
            self._all_at = self._clock.now() + RESYNC_S
        names |= dict.fromkeys(sorted(self._unconfirmed))
        self._unconfirmed &= self._overtaken
        renewed = [] if self.cluster == changes["cluster_id"] else [*self.tables]
        self._position, self.cluster = changes["last"], changes["cluster_id"]
        self.members = (changes["members_alive"], changes["members_total"])
        settled = (name for name in names if name not in self._overtaken)
        changed = [name for name in settled if self._store(name, self._read.get(name))]
        return list(dict.fromkeys(renewed + changed))

    async def put(self, name: str, table: Table) -> None:
        """Creates a pool with its network, or replaces all its settings."""
        before = self.tables.get(name)
        if before is not None:
            wait_s = self._wait_s(name) if without(usable_in(before), usable_in(table)) else AGREE_S
            self._note(name, await self._daemon.replace_pool(name, table, wait=wait_s))
            return
        await self.create(table)

    async def create(self, table: Table) -> None:
        """Creates a pool with its network. It is refused if a different pool has this name."""
        if table["network"] != DEFAULT_NETWORK:
            await self._daemon.create_network(table["network"], wait=AGREE_S)
        self._note(table["name"], await self._daemon.create_pool(wait=AGREE_S, **table))

    async def patch(self, name: str, change: Document) -> None:
        """Changes only some settings of a pool. So it loses no change that somebody else makes meanwhile."""
        self._note(name, await self._daemon.update_pool(name, wait=AGREE_S, **change))

    async def delete(self, name: str) -> None:
        """Deletes a pool. It is refused while addresses are in use."""
        await self._daemon.delete_pool(name, wait=self._wait_s(name))
        self._note(name, None)

    def _wait_s(self, name: str) -> float:
        """For a change in which a pool loses addresses, so that their owners must answer."""
        return AWAY_S if name in self._unreachable else AGREE_S

    def _note(self, name: str, pool: Pool | None) -> None:
        """Stores the answer to a change. A reading may have been quicker."""
        self._overtaken.add(name)
        self._unconfirmed.add(name)
        self._refresh_soon()  # a reading may have seen a later change, which this answer has replaced
        if self._store(name, plain(pool.settings) if pool else None):
            self._notify([name])

    def _store(self, name: str, table: Table | None) -> bool:
        """Stores or removes a table. Returns whether that is a change."""
        if table == self.tables.get(name):
            return False
        if table is None:
            del self.tables[name]
        else:
            self.tables[name] = table
        return True

    def _notify(self, names: Collection[str]) -> None:
        for changed in self._subscribers:
            changed(names)


def ranges_of(allocation: Allocation) -> str:
    """The addresses and blocks of an allocation."""
    return ", ".join(str(given.block if given.is_block else given.address) for given in allocation.addresses)


def user_of(allocation: Allocation) -> str:
    """The addresses of an allocation, with their user and node."""
    labels, addresses = allocation.labels, ranges_of(allocation)
    if allocation.key.startswith(KEPT):
        return f"{addresses} kept for {allocation.key.removeprefix(KEPT)} on {allocation.node}"
    is_pod = "namespace" in labels and "pod" in labels
    user = f"pod {labels['namespace']}/{labels['pod']}" if is_pod else allocation.key
    return f"{addresses} by {user} on {allocation.node}"


def change_waits(why: str) -> Condition:
    """The condition of a pool that works, while its change waits for members."""
    message = f"the pool works with its earlier settings. The change waits: {why}"
    return Condition("Ready", is_true=True, reason="ChangeWaits", message=message)


def refusal_of(error: RefusedError) -> Event:
    """Why the daemon has refused a change, with the keys of pools as the Kubernetes API writes them."""
    reason = "".join(part.capitalize() for part in error.reason.split("-"))
    return Event(
        reason, re.sub(r"(?:^|(?<=; ))[a-z]+(_[a-z]+)+(?=[:.\[])", lambda key: camel(key[0]), error.detail)
    )
