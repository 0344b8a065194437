"""
Maintains the `ClusterState` from which `assignment` chooses the addresses of Services.

It watches PureLB's ServiceGroups (*groups*), the cluster's pools, the namespaces and the Nodes. Each usable
group or pool becomes a *source* of addresses in the `Catalog`.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from functools import partial

from weaveipam.client.responses import Member
from weaveipam.config.pool_definition import PoolDefinition
from weaveipam.controller.manager import Controller
from weaveipam.controller.pools.reserved_addresses import ReservedAddresses
from weaveipam.controller.pools.spec import addresses_in
from weaveipam.controller.services import topics
from weaveipam.controller.services.allocator import ServiceAllocator
from weaveipam.controller.services.assignment import ClusterState
from weaveipam.controller.services.catalog import Catalog
from weaveipam.controller.services.external import ExternalGroup
from weaveipam.controller.services.external_clients import ExternalIpamClients
from weaveipam.controller.services.service import Service, parse_ips, reduce_service
from weaveipam.controller.services.settings import ServiceSettings
from weaveipam.controller.services.sources import AddressSource, source_from_pool
from weaveipam.controller.shared_kinds import ALL_NAMESPACES, ALL_NODES
from weaveipam.core.protocol.values import DEFAULT_NETWORK, MANAGED_BY_LABEL
from weaveipam.kube.client import Object
from weaveipam.kube.informer import Key, Source
from weaveipam.kube.objects import condition_of
from weaveipam.kube.service_status import SERVICES
from weaveipam.kube.workqueue import DONE, Result, WorkQueue

MORE_ADDRESSES = "weaveipam.io/more-addresses"
"""A Node annotation that lists the node's addresses on other interfaces, separated by commas."""


class Inventory:
    """The Service controller's view of the cluster. A change wakes the Services in `queue` that await it."""

    def __init__(
        self,
        controller: Controller,
        settings: ServiceSettings,
        queue: WorkQueue[Key],
        allocator: ServiceAllocator,
    ) -> None:
        self.services = controller.informer(Source(SERVICES, reduce_service))
        self.groups = controller.informer(Source(settings.groups)) if settings.groups else None
        self.state = ClusterState(table=allocator.table)
        self.externals: dict[str, ExternalGroup] = {}
        """The groups with an external IPAM, by name. Deleted groups stay, so that releases can finish."""
        self._namespaces = controller.informer(ALL_NAMESPACES, optional=True)
        self._nodes = controller.informer(ALL_NODES, optional=True)
        self._controller = controller
        self._pools = controller.manager.pools
        self._settings = settings
        self._queue = queue
        self._allocator = allocator
        self._clients = ExternalIpamClients(controller.manager.client, controller.manager.namespace)
        controller.cleanup.push_async_callback(self._clients.close)
        self._sources: dict[str, AddressSource | None] = {}
        """The source for each pool that has been needed so far, or None if it cannot serve Services."""
        self._owners: dict[str, str] = {}
        """The node name for each node address, with the addresses as strings."""
        self._specs: object = None
        """The specs from which the catalog's groups were built, by UID."""
        self._reserved = ReservedAddresses(controller)

    def subscribe(self) -> None:
        """Fills `state` and keeps it up to date. Call it once the informers have synced."""
        self._controller.watch(self._namespaces, self._namespace_changed)
        self._controller.watch(self._nodes, self._node_changed)
        self._reserved.subscribers.append(
            partial(self._controller.queue(self._follow_reservations).add, None)
        )
        self._controller.watch_pools(self._pools_changed)
        if self.groups:
            self._controller.watch(self.groups, self._group_changed)

    def state_for(self, service: Service) -> ClusterState:
        """
        Returns the current state for planning a Service.

        Pools that are not configured for Services are added to the catalog when a Service specifies them.
        """
        catalog = self.state.catalog
        if not service.names_group:
            for name in service.names:
                if name not in self._sources and (source := self._source_of(name)):
                    catalog.named[name] = source
                    self.state.table.use(catalog.sources())
        self.state.unavailable = self._allocator.unavailable
        return self.state

    def note_members(self, members: Iterable[Member]) -> None:
        """
        Updates the table's node addresses from all Nodes and from the daemons' member list.

        The member list is needed because a Node object shows only some of its host's addresses.
        """
        owners = {text: key[1] for key, item in self._nodes.objects.items() for text in _addresses_of(item)}
        for member in members:
            if not member.get("removed") and member["state"] != "left":
                owners |= dict.fromkeys(member["interface_addresses"], member["name"])
        if owners != self._owners:
            self._owners = owners
            self.state.table.note_nodes({ip: owners[text] for text in owners for ip in parse_ips([text])})

    def _namespace_changed(self, key: Key) -> None:
        if item := self._namespaces.objects.get(key):
            self.state.namespaces[key[1]] = item["metadata"]["labels"]
            self.state.table.review(key[1])
            self._queue.wake(topics.namespace(key[1]))
        else:
            self.state.namespaces.pop(key[1], None)

    def _node_changed(self, key: Key) -> None:
        item, nodes = self._nodes.objects.get(key), self.state.nodes
        before = nodes.pop(key[1], None)
        if item and condition_of(item, "Ready").get("status") == "True":
            nodes[key[1]] = parse_ips(_addresses_of(item))
        if nodes.get(key[1]) != before:
            self._queue.wake(topics.NODES)

    def _pools_changed(self, names: Collection[str]) -> None:
        were_used = [self._sources.pop(name, None) is not None for name in names]
        tables = [self._pools.tables[name] for name in names if name in self._pools.tables]
        if any(were_used) or any(map(_concerns_services, tables)) or self._overlaps_group(tables):
            self._rebuild()
        elif names:
            self._queue.wake(topics.CATALOG)

    def _overlaps_group(self, tables: Collection[PoolDefinition]) -> bool:
        """Returns whether a group has addresses of one of these pools, which may reserve them."""
        return bool(tables and self.state.catalog.group_ranges() & addresses_in(tables))

    async def _follow_reservations(self, _key: None) -> Result:
        """Rebuilds all sources. It runs in a queue, which combines the changes of many reservations."""
        self._sources.clear()
        self._rebuild()
        return DONE

    def _group_changed(self, _key: Key) -> None:
        specs = {item["metadata"]["uid"]: item.get("spec") for item in self._group_items()}
        if specs != self._specs:
            self._specs = specs
            self._rebuild()
            self._allocator.groups_changed(self.state.catalog.group_ranges())

    def _group_items(self) -> list[Object]:
        """Returns the ServiceGroups in the namespaces that are allowed to define groups."""
        items = self.groups.objects.items() if self.groups else ()
        return [item for key, item in items if key[0] in self._settings.namespaces]

    def _source_of(self, name: str) -> AddressSource | None:
        table = self._pools.tables.get(name)
        if table is not None and name not in self._sources:
            is_usable = table.get("network", DEFAULT_NETWORK) == DEFAULT_NETWORK
            is_usable &= MANAGED_BY_LABEL not in table.get("labels", ())
            pool = self._pools.get(name) if is_usable else None
            # The daemons know no WeaveReservations, so ranges that a command adds are not reserved at first.
            reserved, draining = self._reserved.in_network(DEFAULT_NETWORK), self._pools.draining(name)
            self._sources[name] = source_from_pool(pool, draining, reserved) if pool else None
        return self._sources.get(name)

    def _rebuild(self) -> None:
        """Rebuilds the catalog and requeues all Services, starting with those that have waited longest."""
        table = self.state.table
        names = {*self._sources, *(name for name, it in self._pools.tables.items() if _concerns_services(it))}
        pools = filter(None, map(self._source_of, sorted(names)))
        self.state.catalog = catalog = Catalog(self._group_items(), pools, self._settings.announcers)
        for group in catalog.groups.values():
            group.reserve(partial(self._reserved.skipped_in, DEFAULT_NETWORK))
        table.use(catalog.sources())
        ipams = {name: group.external_ipam for name, group in catalog.groups.items() if group.external_ipam}
        for name in ipams.keys() - self.externals.keys():
            self.externals[name] = ExternalGroup(
                self._controller, name, ipams[name], self._clients, self.services, self._queue, table
            )
        for name, external in self.externals.items():
            external.use(ipams.get(name))
        self._queue.wake(topics.CATALOG)
        self._queue.add_all(table.services)


def _concerns_services(table: PoolDefinition) -> bool:
    """Returns whether a pool matters to Services that do not specify it. A group can overlap any pool."""
    return bool(table.get("services") or table.get("restricted") or table.get("namespace_selector"))


def _addresses_of(node: Object) -> list[str]:
    """Returns the addresses and hostnames of a Node."""
    more = node["metadata"]["annotations"].get(MORE_ADDRESSES, "").split(",")
    return [*(entry["address"] for entry in node["status"]["addresses"]), *map(str.strip, more)]
