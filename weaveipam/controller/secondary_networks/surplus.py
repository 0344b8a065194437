"""
Shrinks and deletes derived pools when NetworkAttachmentDefinitions (NADs) no longer need their addresses.

A *derived* pool gets its ranges from NADs, and its *surplus* is the addresses that no NAD needs any more. A
surplus address is removed once it has been unused for a grace period, and a fresh list of the NADs has
confirmed that it is still not needed.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from ring.address import Range
from weaveipam.client.errors import IncompleteError, RefusedError
from weaveipam.client.results import Allocation
from weaveipam.config.pool_definition import PoolDefinition
from weaveipam.controller.address_set import AddressSet, address_set, texts_of, union_of
from weaveipam.controller.pools.derived import (
    assignable_in,
    has_link_settings,
    may_shrink,
    restrict_ranges,
    withheld_addresses,
)
from weaveipam.controller.pools.spec import addresses_in, network_of_pool
from weaveipam.controller.secondary_networks.cluster import ClusterAccess
from weaveipam.controller.secondary_networks.imports import imported_subnet
from weaveipam.controller.secondary_networks.nads import (
    NADS,
    Layout,
    nads_in,
    reduce_nad,
)
from weaveipam.controller.secondary_networks.static_ips import StaticIp
from weaveipam.core.protocol.keys import GATEWAY
from weaveipam.core.protocol.values import Pool
from weaveipam.core.protocol.wording import listed
from weaveipam.kube.events import Event
from weaveipam.kube.workqueue import Result

GRACE_S = 10.0
"""Seconds for which an address must be unneeded before it is removed, so that a NAD can be replaced."""
IN_USE_S = 30.0
"""Seconds between two checks for whether the remaining surplus is still in use."""


class _Unused(NamedTuple):
    """The part of a pool's surplus that is not in use, and can therefore be removed."""

    addresses: AddressSet
    gateways: Sequence[Allocation]
    """The allocations that keep pods from getting gateway addresses. They are released before the removal."""


class SurplusCollector:
    """
    Removes the surplus addresses that were unused in two successive runs.

    The caller pauses for `GRACE_S` between runs, which provides the grace period.
    """

    def __init__(self, cluster: ClusterAccess, *, has_whereabouts: bool) -> None:
        self._has_whereabouts = has_whereabouts
        self._cluster = cluster
        self._manager = cluster.manager
        self._unused: dict[str, _Unused] = {}
        """The unused surplus that the last run found, by pool name."""

    async def run(self) -> Result | None:
        """Shrinks and deletes pools. Returns when to run again, or None if no surplus is left."""
        before, self._unused = self._unused, {}
        layout = await self._cluster.read_layout(nads_in(self._cluster.nads.objects.values()))
        surplus = self._find_surplus(layout, {})
        by_owner: dict[str, dict[str, AddressSet]] = {}
        for name, addresses in surplus.items():
            if (unused := await self._find_unused(layout.pools[name], addresses, by_owner)).addresses:
                self._unused[name] = unused
        if due := sorted(self._unused.keys() & before.keys()):
            confirmed = await self._confirm_surplus()
            for name in due:
                addresses = self._unused[name].addresses & before[name].addresses
                await self._remove(name, addresses & confirmed.get(name, AddressSet()))
        if not surplus:
            return None
        return Result(GRACE_S if self._unused.keys() - before.keys() else IN_USE_S)

    def _find_surplus(
        self, layout: Layout, static_ips: Mapping[str, Iterable[StaticIp]]
    ) -> dict[str, AddressSet]:
        """Returns the addresses of each derived pool that no NAD needs and no operator has set aside."""
        needed: defaultdict[str, list[AddressSet]] = defaultdict(list)
        for nad in layout.nads:
            addresses = nad.addresses
            if nad.is_rangeless:
                addresses = address_set(map(str, static_ips.get(str(nad), ())))
            for table in layout.pools_in(layout.network_of(nad), addresses):
                needed[table["name"]].append(addresses)
        named = {name for nad in layout.nads for name in nad.ipam.pools}
        surplus: dict[str, AddressSet] = {}
        for name, table in layout.pools.items():
            if name in named or not may_shrink(table):
                continue
            remaining = layout.addresses_of([table]) - union_of(*needed[name])
            if (
                remaining
                and (pool := self._manager.pools.get(name))
                and (remaining := remaining - self._withheld_addresses(pool))
                and (remaining := self._keep_one_address(table, pool, remaining))
            ):
                surplus[name] = remaining
        return surplus

    def _keep_one_address(self, table: PoolDefinition, pool: Pool, surplus: AddressSet) -> AddressSet:
        """
        Returns the surplus, minus one usable address if the pool would otherwise have none left.

        This applies only to a pool that must not be deleted, because it has settings that would be lost.
        """
        # An imported pool must stay, because its label records which whereabouts entries were released.
        must_stay = has_link_settings(table) or (self._has_whereabouts and bool(imported_subnet(table)))
        usable = assignable_in(pool)
        must_stay = must_stay or bool(self._withheld_addresses(pool) & addresses_in([table]))
        if not must_stay or not usable or usable - surplus:
            return surplus
        family = min(usable)
        first = usable[family][0].start
        return surplus - AddressSet.of(family, Range(first, first + 1))

    def _withheld_addresses(self, pool: Pool) -> AddressSet:
        return withheld_addresses(pool, self._cluster.reserved.in_network(pool.network))

    async def _confirm_surplus(self) -> dict[str, AddressSet]:
        """Recomputes the surplus from a fresh list of NADs, because a cache cannot tell that it is stale."""
        listing = await self._manager.client.listing(NADS, keep=reduce_nad)
        layout = await self._cluster.read_layout(nads_in(listing.items))
        has_static_ips = any(nad.is_rangeless for nad in layout.nads)
        return self._find_surplus(layout, await self._cluster.list_static_ips() if has_static_ips else {})

    async def _find_unused(
        self, pool: PoolDefinition, surplus: AddressSet, by_owner: dict[str, dict[str, AddressSet]]
    ) -> _Unused:
        """
        Returns the part of a pool's surplus that is certainly not in use.

        This excludes allocated addresses, and all addresses of unreachable members, which may have allocated
        them. `by_owner` caches the results of `_read_owners` by network.
        """
        daemon, network = self._manager.daemon, network_of_pool(pool)
        allocations: list[Allocation] = []
        unreachable_owners: set[str] = set()
        for family, parts in surplus.items():
            (covering_range,) = texts_of(AddressSet.of(family, Range(parts[0].start, parts[-1].stop)))
            listing = await daemon.listing(network=network, pool=pool["name"], within=covering_range)
            allocations += listing.allocations
            unreachable_owners.update(member.incarnation for member in listing.unanswered)
        if unreachable_owners and network not in by_owner:
            by_owner[network] = await self._read_owners(network)
        unreachable = union_of(
            *(surplus & by_owner[network].get(owner, AddressSet()) for owner in unreachable_owners)
        )
        in_use = union_of(
            *(
                _addresses_of(allocation)
                for allocation in allocations
                if not allocation.key.startswith(GATEWAY)
            )
        )
        gateways = [allocation for allocation in allocations if allocation.key.startswith(GATEWAY)]
        return _Unused(surplus - (in_use | unreachable), gateways)

    async def _read_owners(self, network: str) -> dict[str, AddressSet]:
        """Returns the addresses that each daemon owns in a network, keyed by the daemon's incarnation."""
        ranges: defaultdict[str, list[str]] = defaultdict(list)
        for run in await self._manager.daemon.ring(network):
            ranges[run["owner_incarnation"]].append(run["range"])
        return {owner: address_set(texts) for owner, texts in ranges.items()}

    async def _remove(self, name: str, addresses: AddressSet) -> None:
        """Removes addresses from a pool. The members reject this if one of them has just been allocated."""
        pools = self._manager.pools
        async with pools.range_lock:
            await pools.refresh()
            pool = pools.tables.get(name)
            if (
                pool is None
                or not may_shrink(pool)
                or not (parsed := pools.get(name))
                or not (addresses := addresses - self._withheld_addresses(parsed))
            ):
                return
            remaining = addresses_in([pool]) - addresses
            try:
                for gateway in self._unused[name].gateways:
                    if _addresses_of(gateway) & addresses:
                        await self._manager.daemon.release(gateway)
                if remaining:
                    await pools.set_ranges(name, restrict_ranges(pool, remaining))
                else:
                    await pools.delete(name)
            except (RefusedError, IncompleteError) as error:
                self._manager.log.daemon_failed(error)
                return
        message = f"removed {listed(texts_of(addresses))}, which no NetworkAttachmentDefinition needs"
        reason = "PoolNarrowed" if remaining else "PoolDeleted"
        self._manager.log.event(Event(reason, message, is_warning=False), f"WeavePool {name}")


def _addresses_of(allocation: Allocation) -> AddressSet:
    return address_set(str(assigned.block) for assigned in allocation.addresses)
