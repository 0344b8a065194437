"""Keeps one WeavePool for each pool of the cluster. `sync` makes both equal."""

from __future__ import annotations

import asyncio
import contextlib
import math
import time
from collections.abc import Collection

from weaveipam.client.errors import DaemonError
from weaveipam.config.pools import KEYS
from weaveipam.controller.cluster_pools import ClusterPools
from weaveipam.controller.events import EventRecorder
from weaveipam.controller.log import Log
from weaveipam.controller.pools.deletion import POOLS, PoolDeletions, is_unwanted, recreated
from weaveipam.controller.pools.index import PoolIndex
from weaveipam.controller.pools.reservations import Reservations
from weaveipam.controller.pools.spec import camel, object_name, places_of, pool_name, spec_of
from weaveipam.controller.pools.sync import PoolSync, deleting, in_force, was_in_force
from weaveipam.controller.reconciler import Key, Reconciler
from weaveipam.core.protocol.name_pools import are_names
from weaveipam.core.protocol.wording import listed
from weaveipam.errors import ConfigError
from weaveipam.kube.client import Client, Object
from weaveipam.kube.events import Event
from weaveipam.kube.objects import DEFINITIONS, Condition, is_uninstall

LOOK_S = 5.0
"""Seconds between two looks at the cluster's pools."""
OUTDATED_S = 30.0
"""Seconds between two looks at an outdated definition of the objects."""
GATHER_S = 1.0
"""Seconds between a change of a pool by this controller and the next look. Others may follow."""
COUNT_LOOKS = 2
"""So many looks later, addresses are counted again. So counts in objects change at most so often."""
IDLE_SHARE = 20
"""With very many pools, requests are rarer: the pause is so many times as long as the answer took."""


class WeavePools:
    """
    Keeps the objects while this controller leads.

    Args:
        client: Connected to the API server.
        cluster: The pools.
        recorder: Writes events.
        log: Writes the log.
        look_s: Seconds between two looks at the cluster's pools.
    """

    def __init__(
        self,
        client: Client,
        cluster: ClusterPools,
        recorder: EventRecorder,
        log: Log,
        look_s: float = LOOK_S,
    ) -> None:
        self._look_s = look_s
        self._client = client
        self._cluster = cluster
        self._recorder = recorder
        self._log = log
        self._deletions = PoolDeletions(client, cluster)
        self._objects = Reconciler(client, POOLS, self._handle, log, at_once=4, deleted=self._deletions.note)
        self._reservations = Reservations(client, cluster, log, self._again)
        self._index = PoolIndex()
        self._cluster_seen = ""
        """The id of the cluster at the last look."""
        self._missing: dict[Key, str] = {}
        """Pools without an object, by the name that the object will have."""
        self._vanished: set[Key] = set()
        """Objects whose pool was missing when it was last looked for."""
        self._sync = PoolSync(client, cluster, recorder, self._objects, self._reservations)

    async def run(self) -> None:
        """Works until cancelled."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._objects.run())
            group.create_task(self._reservations.run())
            group.create_task(self._look())

    async def _look(self) -> None:
        """Looks at the pools of the cluster again and again."""
        await self._objects.listed.wait()
        await self._reservations.listed()
        while missing := await self._unknown_keys():
            detail = f"the definition of WeavePools lacks {missing}. Apply the manifest of this version"
            self._log.api_failed(ConfigError(detail))
            await asyncio.sleep(OUTDATED_S)
        for key, item in self._objects.objects.items():
            self._index.note(key, item)
        look_at = count_at = recount_at = -math.inf
        is_news = False
        while True:
            try:
                is_news = await self._cluster.has_news() or is_news
                began = time.monotonic()
                if is_news and began >= look_at:
                    await self._compare()
                    is_news, look_at = False, _pause(began)
                began = time.monotonic()
                if began >= count_at or (began >= recount_at and not self._cluster.is_counted()):
                    self._again(await self._cluster.count())
                    recount_at = _pause(began)
                    count_at = max(began + COUNT_LOOKS * self._look_s, recount_at)
            except DaemonError as error:
                self._log.daemon_failed(error)
            await self._rest()

    async def _rest(self) -> None:
        """Waits for the time of the next look. It is soon after a change, so that new pools have counts."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(self._look_s):
                await self._cluster.changed.wait()
                self._cluster.changed.clear()
                await asyncio.sleep(GATHER_S)

    async def _unknown_keys(self) -> str:
        """Settings of pools that the API server would drop, because its definition of objects is older."""
        definition = await self._client.get(DEFINITIONS, f"{POOLS.plural}.{POOLS.group}")
        schema = definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"]
        known = schema["properties"]["spec"]["properties"]
        return listed([key for key in map(camel, KEYS) if key not in known])

    async def _compare(self) -> None:
        """Lets `_handle` look at what is different since the last time, and at pools without an object."""
        changed = await self._cluster.look()
        if changed:
            self._reservations.assign()
        self._again(changed)
        if self._cluster.cluster != self._cluster_seen:
            self._cluster_seen = self._cluster.cluster
            for key in self._objects.objects:
                self._objects.again(key)
        going = self._deletions.pools()
        for pool in self._cluster.tables:
            if pool not in going:
                self._miss(pool)

    def _miss(self, pool: str) -> None:
        """Lets `_handle` create the object of a pool that has none. Pools for names get none."""
        table = self._cluster.tables.get(pool)
        if table is not None and are_names(
            part if isinstance(part, str) else part["range"] for part in table["ranges"]
        ):
            return
        if not self._index.of(pool):
            is_taken = ("", object_name(pool)) in self._objects.objects
            key = ("", object_name(pool, is_taken=is_taken))
            self._missing[key] = pool
            self._objects.again(key)

    def _again(self, pools: Collection[str]) -> None:
        for pool in pools:
            for key in self._index.of(pool):
                self._objects.again(key)

    async def _handle(self, key: Key) -> float | None:
        item = self._objects.objects.get(key)
        if left := self._index.note(key, item):
            self._again([left])  # another object may count now
            if item is not None:
                self._miss(left)
        if not self._cluster.cluster:
            return None  # the first look calls again
        if item is None:
            await self._replace(key)
            return None
        self._deletions.deleted.pop(key, None)  # somebody has created it again
        pool = pool_name(item)
        first = self._index.of(pool)[0]
        if first != key:
            detail = f"{first[1]} is the object of pool {pool} already. Delete one of them"
            await self._sync.write(
                item, pool, Condition("Ready", is_true=False, reason="NameTaken", message=detail)
            )
            return None
        if self._is_gone(item, pool):
            if key in self._vanished:
                await self._deletions.delete_object(item)
                return None
            self._vanished.add(key)  # the daemon may not know a new pool yet
            return 2 * self._look_s
        self._vanished.discard(key)
        return await self._keep(key, item, pool)

    async def _keep(self, key: Key, item: Object, pool: str) -> float | None:
        """Handles the only object of a pool."""
        item = await self._sync.sync(key, item, pool)
        if not is_unwanted(item):
            await self._sync.write(item, pool, in_force(self._sync.table(pool)))
            return None
        if obstacle := await self._deletions.delete_pool(pool):
            await self._sync.write(item, pool, deleting(item, obstacle))
            return 2 * self._look_s
        await self._deletions.delete_object(item)
        return None

    async def _replace(self, key: Key) -> None:
        """Deletes the pool of a deleted object, or creates the object of a pool that has none."""
        if last := self._deletions.deleted.get(key):
            pool = pool_name(last)
            if pool in self._cluster.tables and not self._index.of(pool):
                if await is_uninstall(self._client, POOLS, last):
                    self._missing[key] = pool  # it gets an object again if weaveipam is installed again
                elif obstacle := await self._deletions.delete_pool(pool):
                    await self._create(key, pool, recreated(last), obstacle)
            self._deletions.deleted.pop(key, None)
        pool = self._missing.get(key, "")
        if pool in self._cluster.tables and not self._index.of(pool):
            shared = places_of(self._reservations.shares.get(pool, ()))
            spec = spec_of(self._cluster.tables[pool], shared) | ({} if pool == key[1] else {"name": pool})
            await self._create(key, pool, {"metadata": {"name": key[1]}, "spec": spec})
        self._missing.pop(key, None)

    async def _create(self, key: Key, pool: str, new: Object, obstacle: str = "") -> None:
        """Creates the object of an existing pool."""
        new = {"apiVersion": POOLS.api_version, "kind": POOLS.name, **new}
        item = self._objects.wrote(await self._client.create(POOLS, new))
        self._index.note(key, item)
        item = await self._sync.note_reserved(item, self._reservations.shares.get(pool, ()))
        # At once, because this is no edit of a user.
        condition = deleting(item, obstacle) if obstacle else in_force(self._sync.table(pool))
        item = await self._sync.write(item, pool, condition)
        if obstacle:
            await self._recorder.record(POOLS, item, Event("DeletionWaits", condition.message))
        self._objects.again(key)

    def _is_gone(self, item: Object, pool: str) -> bool:
        """Whether the pool was deleted by a command."""
        return pool not in self._cluster.tables and was_in_force(item) and not self._sync.is_edited(item)


def _pause(began: float) -> float:
    """When a request may be repeated that began at this time, and has just been answered."""
    now = time.monotonic()
    return now + IDLE_SHARE * (now - began)
