"""
Decides which addresses must be added to pools for a NetworkAttachmentDefinition (NAD).

A NAD's range may span several pools, so addresses never have to move between pools. Any addresses that are in
no pool yet are added to a *derived* pool, which the controller maintains. That pool gets exactly the
addresses that the NAD can assign, because the rest of the subnet often belongs to hosts or to a LoadBalancer
pool.

A cluster may be migrating from the whereabouts IPAM plugin. `weaveipam import whereabouts` copies its
allocations into an *imported* pool. Until then its NADs are *foreign*: their addresses may be in use, and
must not be added to any pool.

This module performs no I/O.
"""

from __future__ import annotations

import hashlib
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator
from typing import NamedTuple

from cni.nad import WHEREABOUTS
from ring.address import Range, format_address
from weaveipam.config.gateways import NO_GATEWAY
from weaveipam.config.pool_definition import PoolDefinition
from weaveipam.config.pool_origin import pool_name_of_nad
from weaveipam.controller.address_set import AddressSet, address_set, texts_of, union_of
from weaveipam.controller.pools.derived import is_derived, may_shrink
from weaveipam.controller.pools.spec import network_of_pool, ranges_of
from weaveipam.controller.secondary_networks.imports import imported_subnet
from weaveipam.controller.secondary_networks.nads import Layout, Nad, NetworkIndex
from weaveipam.core.protocol.name_pools import size_without_names
from weaveipam.core.protocol.values import DEFAULT_NETWORK, MANAGED_BY_LABEL, NAD_NAMESPACE_LABEL
from weaveipam.core.protocol.wording import listed
from weaveipam.integrations.migration.range_index import RangeIndex
from weaveipam.kube.events import Event
from weaveipam.kube.pod_addresses import PodAddress

OTHER_VLAN = "If this is another VLAN, give it an address space of its own with ipam.network"
NOT_IMPORTED = "NotImported"
"""The event reason for a whereabouts NAD that is not imported yet. Such events are never recorded."""


class NadPlan(NamedTuple):
    """The addresses to add to a pool for one NAD, and the events to record on the NAD."""

    missing: AddressSet
    events: tuple[Event, ...] = ()


class Planner:
    """
    Plans the pool changes for one NAD at a time. Call `Layout.note_pool` after applying each change.

    `has_whereabouts` is whether whereabouts is installed, and may therefore still be serving its NADs.
    """

    def __init__(self, layout: Layout, *, has_whereabouts: bool) -> None:
        self._layout = layout
        self._imports = NetworkIndex()
        """
        The subnets of imported pools. They are safe to use, because the import recorded all used addresses.
        """
        whereabouts_nads = [nad for nad in layout.nads if nad.ipam.type == WHEREABOUTS]
        for name, pool in layout.pools.items():
            if whereabouts_nads and is_derived(pool) and not pool.get("disabled"):
                self._imports.add(network_of_pool(pool), imported_subnet(pool), name)
        foreign = [nad for nad in whereabouts_nads if has_whereabouts and not self._is_imported(nad)]
        self.foreign = frozenset(foreign)
        """
        The NADs that whereabouts may still be serving.

        Only `import whereabouts` creates their pools, because it also imports the addresses in use.
        """
        self._foreign_index = NetworkIndex()
        self._foreign_addresses: dict[str, AddressSet] = {}
        for nad in foreign:
            self._foreign_index.add(layout.network_of(nad), nad.addresses, str(nad))
            self._foreign_addresses[str(nad)] = (
                self._foreign_addresses.get(str(nad), AddressSet()) | nad.addresses
            )

    def _imported_pools(self, nad: Nad) -> list[PoolDefinition]:
        names = self._imports.overlapping(self._layout.network_of(nad), nad.addresses)
        return [self._layout.pools[name] for name in names]

    def _is_imported(self, nad: Nad) -> bool:
        subnets = union_of(*map(imported_subnet, self._imported_pools(nad)))
        return bool(subnets) and nad.addresses <= subnets

    def plan(self, nad: Nad) -> NadPlan:
        """Returns the NAD's addresses that are in no pool and may be added to one, and any problems."""
        if nad.ipam.error and nad not in self.foreign:
            return NadPlan(
                AddressSet(), (Event("InvalidConfig", f"pods cannot get an address: {nad.ipam.error}"),)
            )
        if nad.ipam.pools:
            return NadPlan(AddressSet())
        network = self._layout.network_of(nad)
        pools = self._layout.pools_in(network, nad.addresses)
        missing = nad.addresses - self._layout.addresses_of(pools)
        if nad in self.foreign:
            return NadPlan(AddressSet(), (_not_imported(missing),) if missing else ())
        if missing and (obstacle := self._find_obstacle(network, missing)):
            return NadPlan(AddressSet(), (obstacle,))
        events = [*_conflicts_with_pools(nad, pools)]
        if missing and (others := self._foreign_index.overlapping(network, missing)):
            conflicting = missing & union_of(*(self._foreign_addresses[name] for name in others))
            events.append(
                _conflict(conflicting, f"whereabouts manages for {listed(others)} until it is imported")
            )
            missing -= conflicting
        if pools and nad.ipam.network_name in self._layout.fallbacks and not nad.ipam.network:
            message = f"network {nad.ipam.network_name} does not exist, so pods share pool {pools[0]['name']}"
            events.append(
                Event("SharedPool", f"{message} of the default network. {OTHER_VLAN}", is_warning=False)
            )
        return NadPlan(missing, tuple(events))

    def _find_obstacle(self, network: str, missing: AddressSet) -> Event | None:
        if any(size_without_names(part) < part.size for parts in missing.values() for part in parts):
            return Event("PoolConflict", "the range overlaps the IPv6 discard prefix. Use another range")
        if other := self._layout.fallbacks.get(network):
            return Event(
                "PoolConflict",
                f"creating network {network} would move {other} out of the default network, because it has "
                "this network_name. Choose another name for ipam.network",
            )
        return None

    def pool_for(self, nad: Nad) -> PoolDefinition:
        """
        Returns the pool to which a NAD's missing addresses are added.

        In order of preference, this is the imported pool for the NAD's subnet, the derived pool that is named
        after the NAD, or the only derived pool that serves it. Otherwise it is the definition of a new pool,
        without ranges.
        """
        if nad.ipam.type == WHEREABOUTS and (imported := self._imported_pools(nad)):
            return imported[0]  # a rollback to whereabouts disables only that pool
        network = self._layout.network_of(nad)
        stem = pool_name_of_nad(nad.namespace, nad.name)
        name = stem
        while (table := self._layout.pools.get(name)) is not None:
            if is_derived(table) and network_of_pool(table) == network:
                return table
            name = f"{stem}-{hashlib.sha256(f'{name} {nad} {network}'.encode()).hexdigest()[:6]}"
        serving = [pool for pool in self._layout.pools_in(network, nad.addresses) if is_derived(pool)]
        if len(serving) == 1 and may_shrink(serving[0]):
            return serving[0]
        settings: PoolDefinition = {
            "gateway": NO_GATEWAY,
            "manual": True,
            "labels": {NAD_NAMESPACE_LABEL: nad.namespace},
        }
        return {"name": name, "network": network, "ranges": [], **settings}


def _conflicts_with_pools(nad: Nad, pools: Iterable[PoolDefinition]) -> Iterator[Event]:
    """Yields a warning for each pool that keeps part of a NAD's range for Services or another controller."""
    for pool in pools:
        if pool.get("services"):
            use = "assigns to LoadBalancer Services"
        elif manager := pool.get("labels", {}).get(MANAGED_BY_LABEL):
            use = f"holds for {manager}"
            if nad.addresses <= address_set(ranges_of(pool)):
                continue  # a pool serves any range that it contains
        else:
            continue
        yield _conflict(nad.addresses & address_set(ranges_of(pool)), f"pool {pool['name']} {use}")


def _conflict(addresses: AddressSet, user: str) -> Event:
    message = f"pods do not get {listed(texts_of(addresses))}, which {user}"
    return Event("PoolConflict", f"{message}. Change the range, or exclude that part. {OTHER_VLAN}")


def _not_imported(missing: AddressSet) -> Event:
    return Event(
        NOT_IMPORTED,
        f"{listed(texts_of(missing))} gets no pool while the CRDs of whereabouts are installed, because "
        "whereabouts may have assigned some of these addresses. Run weaveipam import whereabouts",
    )


class RunningPods:
    """
    The addresses that pods are using. They must not be added to a pool, which would assign them again.

    Pods can have addresses outside all pools after a user has changed the IPAM plugin or the network of a
    NAD.

    Args:
        addresses: The addresses of all pod interfaces.
        layout: The pools and NADs.
        other_nads: The names of the NADs that use another IPAM plugin.
    """

    def __init__(self, addresses: Iterable[PodAddress], layout: Layout, other_nads: Collection[str]) -> None:
        networks = {str(nad): layout.network_of(nad) for nad in layout.nads}
        self._other_nads = other_nads
        self._used: defaultdict[str, RangeIndex[PodAddress]] = defaultdict(RangeIndex)
        for pod_address in sorted(addresses, key=lambda pod_address: pod_address.address):
            single = Range(pod_address.address, pod_address.address + 1)
            self._used[networks.get(pod_address.nad, DEFAULT_NETWORK)].add(
                pod_address.family, single, pod_address
            )

    def limit(self, network: str, plan: NadPlan) -> NadPlan:
        """Removes the addresses in use from a plan, or all addresses if another IPAM plugin assigns any."""
        parts = ((family, part) for family, ranges in plan.missing.items() for part in ranges)
        users = [
            pod_address
            for family_and_range in parts
            for pod_address in self._used[network].overlapping(*family_and_range)
        ]
        if not users:
            return plan
        pods = listed(
            sorted(
                {
                    f"{pod_address.pod} ({format_address(pod_address.family, pod_address.address)})"
                    for pod_address in users
                }
            )
        )
        if any("/" not in pod_address.nad or pod_address.nad in self._other_nads for pod_address in users):
            message = (
                f"the range gets no pool while another IPAM plugin assigns addresses in it, as to {pods}. "
                f"Switch that network to weaveipam too, or use another range. {OTHER_VLAN}"
            )
            return NadPlan(AddressSet(), (*plan.events, Event("AddressesInUse", message)))
        message = (
            f"new pods do not get the addresses that these pods have from an earlier configuration: {pods}. "
            "The pool gets each address when its pod is gone"
        )
        in_use = address_set(format_address(pod_address.family, pod_address.address) for pod_address in users)
        return NadPlan(plan.missing - in_use, (*plan.events, Event("AddressesInUse", message)))
