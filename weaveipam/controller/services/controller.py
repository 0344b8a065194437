"""
Serves Services while the cluster has the ConfigMap of `deploy/services`, and this controller may read it.

Without it, this part only looks for it now and then.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from contextlib import suppress
from typing import Any, NamedTuple

from weaveipam.client.errors import DaemonError
from weaveipam.config.pools import parse_pool
from weaveipam.controller.allocations import MANAGED_BY, Allocations, Away
from weaveipam.controller.cluster_pools import ClusterPools
from weaveipam.controller.free_list import AddressRange
from weaveipam.controller.installed import Installed, run_while
from weaveipam.controller.pools.spec import AddressSet, places_of, texts_of
from weaveipam.controller.services.access import Access
from weaveipam.controller.services.address_table import PREFIX
from weaveipam.controller.services.allocations import Holdings
from weaveipam.controller.services.assignment import ClusterState
from weaveipam.controller.services.catalog import Catalog
from weaveipam.controller.services.external import Context, ExternalGroup
from weaveipam.controller.services.external_clients import ManagerClients
from weaveipam.controller.services.groups import GROUPS, NAMESPACES_KEY, SETTINGS, VERSIONS, Groups
from weaveipam.controller.services.namespaces_and_nodes import follow_namespaces, follow_nodes
from weaveipam.controller.services.node_agents import AGENTS, announcers_of
from weaveipam.controller.services.outages import OUTAGE_S
from weaveipam.controller.services.reconciler import Engine, Parts
from weaveipam.controller.services.service import MULTI_POOL, Service
from weaveipam.controller.services.sources import AddressSource, of_pool
from weaveipam.core.protocol.values import DEFAULT_NETWORK
from weaveipam.errors import ConfigError
from weaveipam.kube.client import CONFIG_MAPS, ForbiddenError, Kind, NotFoundError, Object
from weaveipam.kube.service_status import Announcers

LOOK_S = 15.0
"""Most seconds between two looks at the ConfigMap, the definition of groups, and the `LBNodeAgent`s."""
POLL_S = 0.5
"""Seconds between two looks at the pools, and between two counts in the status of a group."""
RETRY_S = 2.0
"""Seconds until something that has failed is tried again."""
COMPARE_S = 300.0
"""Seconds between two comparisons of all Services with all allocations."""
MEMBERS_S = 10.0
"""Least seconds between two such comparisons."""
BLOCKED_S = 0.05
"""Seconds for each address that somebody else has, until Services try all of them again."""
CLASSLESS_KEY = "without-class"
PURELB_NAMESPACES = "purelb, purelb-system"


class Setup(NamedTuple):
    """What is installed."""

    groups: Kind | None
    namespaces: tuple[str, ...]
    """Those whose groups count."""
    serves_classless: bool
    announcers: tuple[Announcers, ...] = ()
    """Of the groups."""


async def serve_services(access: Access, outage_s: float = OUTAGE_S) -> None:
    """Works until cancelled."""
    await run_while(
        lambda: _setup(access), lambda setup: Serving(access, setup, outage_s).run(), access.log, LOOK_S
    )


async def _setup(access: Access) -> Setup | None:
    try:
        data = (await access.client.get(CONFIG_MAPS, SETTINGS, access.namespace)).get("data") or {}
    except (ForbiddenError, NotFoundError):
        return None
    classless = data.get(CLASSLESS_KEY, "serve").strip().lower()
    if classless not in {"serve", "ignore"}:
        raise ConfigError(
            f"{CLASSLESS_KEY} in the ConfigMap {SETTINGS} is {classless!r}. Write serve or ignore"
        )
    names = data.get(NAMESPACES_KEY, PURELB_NAMESPACES).replace(",", " ").split()
    namespaces = tuple(dict.fromkeys((access.namespace, *names)))
    found = await Installed(access.client, access.log, {GROUPS: VERSIONS}, {AGENTS: VERSIONS}).find()
    agents: Sequence[Object] = ()
    if AGENTS in found:
        with suppress(ForbiddenError, NotFoundError):  # Services are served without them
            agents = (await access.client.listing(found[AGENTS])).items
    announcers = announcers_of(agent for agent in agents if agent["metadata"].get("namespace") in namespaces)
    return Setup(found.get(GROUPS), namespaces, classless == "serve", announcers)


class Serving:
    """Serves the Services with one setup."""

    def __init__(self, access: Access, setup: Setup, outage_s: float = OUTAGE_S) -> None:
        client, daemon, namespace, recorder, log, still_leads = access
        self._access = access
        self._has_groups = setup.groups is not None
        self._announcers = setup.announcers
        self._state = state = ClusterState()
        self._pools = ClusterPools(daemon)
        self._sources: dict[str, AddressSource | None] = {}
        """Of the pools that were looked at. None: it cannot serve Services."""
        self._allocations = Allocations(daemon, "services", self._wanted, keys_name_addresses=True)
        self._uncovered = Away({})
        self._must_cover = asyncio.Event()
        self._holdings = Holdings(self._allocations, state.table, log, still_leads)
        self._connections = ManagerClients(client, namespace)
        self._externals: dict[str, ExternalGroup] = {}
        self._engine = Engine(
            Parts(
                client=client,
                recorder=recorder,
                log=log,
                state=state,
                holdings=self._holdings,
                externals=self._externals,
                prepare=self._prepare,
                serves_classless=setup.serves_classless,
                outage_s=outage_s,
            )
        )
        self._groups = Groups(
            access,
            setup.groups or GROUPS,
            namespaces=setup.namespaces,
            state=state,
            externals=self._externals,
            changed=self._read_groups,
        )
        self._specs: object = None
        """Of the groups in the catalog."""
        self._tasks = asyncio.TaskGroup()
        self._started: set[object] = set()

    async def run(self) -> None:
        """Works until cancelled."""
        reconcilers = [self._engine.objects, *([self._groups.objects] if self._has_groups else [])]
        try:
            async with self._tasks:
                for reconciler in reconcilers:
                    self._tasks.create_task(reconciler.run())
                for reconciler in reconcilers:
                    await reconciler.listed.wait()
                while not await self._try(self._begin):  # noqa: ASYNC110 - the daemon may be starting
                    await asyncio.sleep(RETRY_S)
                self._engine.ready.set()
                self._groups.ready.set()
                for work in (self._holdings.run, self._cover, self._poll, self._repeat, self._compare):
                    self._tasks.create_task(work())
                access, services = self._access, self._state.table.services
                self._tasks.create_task(self._engine.outages.follow(access.daemon, access.log, services))
        finally:
            await self._connections.close()

    def _wanted(self) -> AddressSet:
        return self._state.catalog.group_ranges()

    async def _begin(self) -> None:
        await self._holdings.look()
        await self._read_in_use()
        await self._read_pools()
        self._read_groups()
        # An earlier leader may be about to write these addresses. So they go to no other Service.
        for ip, key in list(self._state.table.allocated.items()):
            namespace, _, rest = key.removeprefix(PREFIX).partition("/")
            service = self._engine.find((namespace, rest.partition("/")[0]))
            if service and not self._state.table.users(ip):
                self._state.table.note(service.key, service, [*self._state.table.offers(service.key), ip])

    def _read_groups(self) -> None:
        items = self._groups.items()
        specs = {item["metadata"]["uid"]: item.get("spec") for item in items}
        if specs != self._specs:
            self._specs = specs
            self._rebuild()
            self._note_uncovered("")
            self._must_cover.set()

    async def _read_pools(self) -> None:
        if changed := await self._pools.look():
            matters = [self._sources.pop(name, None) is not None for name in changed]
            if any(matters) or any(self._pools.tables.get(name, {}).get("services") for name in changed):
                self._rebuild()
            self._engine.waiting.wake_all()
            self._must_cover.set()

    async def _read_in_use(self) -> None:
        """In IPVS mode, kube-proxy would put the address of a gateway on all nodes, and cut them off."""
        answer = await asyncio.to_thread(self._access.daemon.ask, "GET", "/v1/announcements")
        roles = answer.get("in_use", {})  # earlier releases do not have it
        self._state.table.note_in_use({AddressRange.of(text): role for text, role in roles.items()})

    def _source_of(self, name: str) -> AddressSource | None:
        table = self._pools.tables.get(name)
        if table is not None and name not in self._sources:
            is_usable = table.get("network", DEFAULT_NETWORK) == DEFAULT_NETWORK
            is_usable &= MANAGED_BY not in table.get("labels", ())
            self._sources[name] = of_pool(parse_pool(table)) if is_usable else None
        return self._sources.get(name)

    def _rebuild(self) -> None:
        """Makes a new catalog, and has all Services look at it."""
        names = [name for name, table in self._pools.tables.items() if table.get("services")]
        catalog = Catalog(self._groups.items(), filter(None, map(self._source_of, names)), self._announcers)
        catalog.named = {name: it for name, it in self._sources.items() if it and name not in catalog.pools}
        self._state.catalog = catalog
        self._state.table.use(catalog.sources())
        self._link(catalog)
        self._engine.waiting.wake_all()
        for key in self._state.table.services:
            self._engine.objects.again(key)

    def _link(self, catalog: Catalog) -> None:
        """Connects to the managers of groups. Those of deleted groups stay, for releases."""
        engine, access = self._engine, self._access
        context = Context(
            self._state.table,
            engine.waiting,
            access.log,
            self._connections.connect,
            access.still_leads,
            engine.find,
            engine.objects.again,
        )
        for external in self._externals.values():
            external.is_retired = True
        for name, group in catalog.groups.items():
            if group.manager:
                if name not in self._externals:
                    self._externals[name] = ExternalGroup(name, group.manager, context)
                    self._tasks.create_task(self._externals[name].run())
                self._externals[name].use(group.manager)

    def _prepare(self, service: Service) -> None:
        """Completes the world for a Service. Namespaces and nodes are watched once they are needed."""
        state, catalog = self._state, self._state.catalog
        for name in () if service.names_group else service.names:
            if name not in self._sources and (source := self._source_of(name)):
                catalog.named[name] = source
                state.table.use(catalog.sources())
        if any(pool.selectors[0] for pool in catalog.pools.values()):
            self._start(follow_namespaces)
        if service.switch(MULTI_POOL) or any(group.is_multi for group in catalog.groups.values()):
            self._start(follow_nodes)
        away = self._allocations.away
        state.away = away._replace(ranges=_both(away, self._uncovered)) if away.ranges else self._uncovered

    def _start(self, follow: Callable[..., Coroutine[Any, Any, None]]) -> None:
        if follow not in self._started:
            self._started.add(follow)
            access = self._access
            self._tasks.create_task(follow(access.client, self._state, self._engine.waiting, access.log))

    def _note_uncovered(self, why: str) -> None:
        before, self._uncovered = self._uncovered, Away(self._allocations.uncovered(), why)
        if before != self._uncovered:
            self._engine.waiting.wake_all()
            for key in self._insecure():
                self._engine.objects.again(key)

    def _insecure(self) -> list[tuple[str, str]]:
        """The Services with an address that no daemon has allocated for them."""
        services = self._state.table.services.values()
        return [it.key for it in services if not all(map(self._holdings.is_secure, it.addresses))]

    async def _cover(self) -> None:
        """Keeps the addresses of all groups in pools of the cluster."""
        while await self._must_cover.wait():
            self._must_cover.clear()
            try:
                await self._allocations.cover()
            except DaemonError as error:
                self._access.log.daemon_failed(error)
                self._note_uncovered(f"the daemons cannot add the addresses of the group yet: {error}")
                await asyncio.sleep(RETRY_S)
                self._must_cover.set()
            else:
                self._note_uncovered("")

    async def _poll(self) -> None:
        async def look() -> None:
            if await self._pools.has_news() or is_behind:
                await self._read_pools()

        is_behind = True
        while True:
            await asyncio.sleep(POLL_S)
            self._groups.count()
            is_behind = not await self._try(look)

    async def _repeat(self) -> None:
        table, waiting = self._state.table, self._engine.waiting
        calm_s = 0.0  # since the last address was blocked
        while True:
            blocked = len(table.blocked)
            await asyncio.sleep(RETRY_S)
            calm_s = 0.0 if len(table.blocked) > blocked else calm_s + RETRY_S
            is_needed = waiting.needs_addresses(table.blocked)
            if calm_s >= (BLOCKED_S * len(table.blocked) if is_needed else COMPARE_S):
                table.unblock()
            waiting.retry()
            self._holdings.retry()

    async def _compare(self) -> None:
        """Also when members come or go, because their allocations appear, move, or are gone."""
        members, due = self._pools.members, time.monotonic() + COMPARE_S
        while True:
            await asyncio.sleep(MEMBERS_S)
            await self._try(self._read_in_use)
            now = self._pools.members
            if (now != members or time.monotonic() >= due) and await self._try(self._holdings.look):
                members, due = now, time.monotonic() + COMPARE_S
                self._must_cover.set()  # the pool can lose addresses that were in use before
                for key in self._insecure():
                    self._engine.objects.again(key)

    async def _try(self, work: Callable[[], Awaitable[object]]) -> bool:
        """Whether the daemon has done some work. If not, the log says why."""
        try:
            await work()
        except DaemonError as error:
            self._access.log.daemon_failed(error)
            return False
        return True


def _both(first: Away, second: Away) -> AddressSet:
    return places_of([*texts_of(first.ranges), *texts_of(second.ranges)]) if second.ranges else first.ranges
