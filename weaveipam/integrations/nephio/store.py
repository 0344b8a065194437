"""
The planner's storage layer, which maps k8s-ipam's instances, prefixes and addresses to daemon requests.

A network instance is stored as a network, a prefix as a pool, and an address as a durable allocation. `names`
defines the formats, including those of *references* (claims that use another claim's address) and expiry
timers.

Every daemon knows all pools, so the store caches them as one *plan* (a snapshot of the prefixes) per
instance, and refreshes the cache incrementally. Allocations are spread over the daemons and are listed on
demand, so a list can be incomplete while a daemon is unreachable.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Mapping, Sequence
from ipaddress import ip_network
from typing import Any, NamedTuple

from ring.address import Range, parse_range
from weaveipam.client.documents import ALL_POOLS
from weaveipam.client.errors import IncompleteError, RefusedError
from weaveipam.client.internal_client import InternalClient
from weaveipam.client.names import ask_owner, list_named
from weaveipam.client.responses import Pool, PoolChanges
from weaveipam.client.results import Allocation, SilentMember
from weaveipam.client.silent_members import advice_about
from weaveipam.config.pool_definition import PoolDefinition
from weaveipam.core.protocol.keys import cluster_name
from weaveipam.core.protocol.nesting import PrefixKind
from weaveipam.core.protocol.refusals import Reason as Refusal
from weaveipam.integrations.nephio import names
from weaveipam.integrations.nephio.errors import PlanError, Reason
from weaveipam.integrations.nephio.plan import Address, InstancePlan, Ip, PlanPrefix, order
from weaveipam.integrations.nephio.values import Block, InstanceName, Owner

CONCURRENT_RELEASES_MAX = 16
"""The most allocations that are released concurrently."""
_ALL_ADDRESSES = (ip_network("0.0.0.0/0"), ip_network("::/0"))


class Listing(NamedTuple):
    """A possibly incomplete list of allocations, from the members that responded."""

    allocations: list[Address]
    unanswered: Sequence[SilentMember]
    """The members that did not respond, and may have more allocations."""

    def require_complete(self) -> list[Address]:
        """Returns `allocations`, or raises PlanError if the list may be incomplete."""
        _check_complete(self.unanswered)
        return self.allocations


class _KnownPool(NamedTuple):
    """A cached pool, with the role that it has for the planner."""

    kind: str | None
    is_managed: bool
    """Whether a planner created the pool."""
    prefix: PlanPrefix | None
    instance: InstanceName | None
    """
    The instance whose name is in this pool's labels. Only the last of an instance's internal pools has it.
    """


class PlanStore:
    """
    Reads and changes network instances through one daemon.

    Methods raise the daemon's RefusedError, or PlanError if members that they need do not respond.
    """

    def __init__(self, daemon: InternalClient) -> None:
        self.epoch = ""
        """A hash that changes if a daemon is removed or the daemons lose their data. `plans` refreshes it."""
        self._daemon = daemon
        self._refresh_lock = asyncio.Lock()
        self._position = ALL_POOLS
        """The position in the daemon's feed of pool changes, from the last `PoolChanges.last`."""
        self._pools: dict[str, dict[str, _KnownPool]] = {}
        """The cached pools, by network and then by pool name."""
        self._networks: dict[str, str] = {}
        """Maps each pool's name to its network."""
        self._instances: dict[str, InstanceName] = {}
        """Maps each network to the instance that it stores."""
        self._plans: dict[InstanceName, InstancePlan] = {}

    async def revision(self) -> str:
        """
        Returns a hash that changes with every consensus decision, and therefore with every pool change.

        The hash also covers the electors (voting members), so that it changes if the cluster is replaced by a
        new one with the same number of decisions.
        """
        status = await self._daemon.decisions()
        return names.digest(status["decisions"], status["electors"])

    async def plans(self) -> Mapping[InstanceName, InstancePlan]:
        """
        Returns the plan of every instance, after fetching the pools that have changed.

        The result is the store's own cache, which later calls modify.
        """
        async with self._refresh_lock:
            changes = await self._daemon.pool_changes(self._position)
            if changes["complete"] or changes["pools"] or changes["deleted"] or not changes["cluster_id"]:
                if changes["state"] != "ready":  # the daemon may not know the pools yet
                    raise RefusedError(Refusal.NOT_READY, f"{changes['state']}: {changes['why_not_ready']}")
                if changes["complete"]:
                    self.epoch = await self._read_epoch()
                self._apply(changes)
                self._position = changes["last"]
            return self._plans

    async def _read_epoch(self) -> str:
        electors, members = (await self._daemon.decisions())["electors"], await self._daemon.members()
        return names.digest(
            electors, [(member["name"], member["incarnation"], member["removed"]) for member in members]
        )

    def _apply(self, changes: PoolChanges) -> None:
        """Caches the changed pools, and updates the plans of their networks."""
        removed = [*self._networks] if changes["complete"] else changes["deleted"]
        # The old and the new versions of the changed pools, by network.
        changed: dict[str, tuple[list[_KnownPool], list[_KnownPool]]] = {}
        for name in (*removed, *(pool["name"] for pool in changes["pools"])):
            if network := self._networks.pop(name, ""):
                changed.setdefault(network, ([], []))[0].append(self._pools[network].pop(name))
        for pool in changes["pools"]:
            self._networks[pool["name"]] = network = pool["network"]
            self._pools.setdefault(network, {})[pool["name"]] = cached_pool = _parse_pool(pool)
            changed.setdefault(network, ([], []))[1].append(cached_pool)
        for network, (old, new) in changed.items():
            self._update_plan(network, old, new)

    def _update_plan(self, network: str, old: Sequence[_KnownPool], new: Sequence[_KnownPool]) -> None:
        """Updates a network's plan incrementally, or rebuilds it if the instance itself may have changed."""
        before = self._instances.get(network)
        has_plan = before is not None and names.network_of(before) == network and before in self._plans
        if before is not None and has_plan and not any(pool.instance for pool in (*old, *new)):
            self._plans[before] = self._plans[before].changed(_prefixes(old), _prefixes(new))
            return
        if before is not None:
            del self._instances[network]
            self._plans.pop(before, None)
        pools = self._pools[network].values()
        if instance := next((pool.instance for pool in pools if pool.instance), None):
            self._instances[network] = instance
            self._plans[instance] = InstancePlan(instance, _prefixes(pools))
        elif not pools:
            del self._pools[network]

    async def plan(self, instance: InstanceName) -> InstancePlan:
        """Returns an instance's plan. Raises PlanError if the instance does not exist."""
        if plan := (await self.plans()).get(instance):
            return plan
        detail = f"The network instance {instance} does not exist. Create it, or specify another one."
        raise PlanError(Reason.NO_INSTANCE, detail)

    async def open(self, instance: InstanceName) -> None:
        """Creates an instance's network and internal pools. The instance exists once the last pool does."""
        network = names.network_of(instance)
        if foreign := self._foreign_pool(network):
            raise PlanError(
                Reason.TAKEN,
                f"The network instance {instance} needs the network {network}, which has the pool {foreign} "
                "already. Give the instance another name.",
            )
        await self._daemon.create_network(network)
        for pool, block, labels in names.own_pools_of(instance):
            await self._daemon.create_pool(**_pool_definition(instance, pool, block, labels))

    async def close(self, instance: InstanceName) -> None:
        """Deletes an instance's network, with all of its pools and allocations."""
        network = names.network_of(instance)
        if instance not in await self.plans() and self._foreign_pool(network):
            return
        pools = dict(self._pools.get(network, {}))
        if pools:
            listings = [
                (await self.addresses(instance, block)).require_complete() for block in _ALL_ADDRESSES
            ]
            unique = {(address.key, address.node): address for addresses in listings for address in addresses}
            await self.release(instance, list(unique.values()))
        # Delete inner prefixes before outer ones, and the internal pools, which have no kind, last.
        nested = sorted(_prefixes(pools.values()), key=lambda prefix: order(prefix.block), reverse=True)
        for name in [prefix.pool for prefix in nested] + sorted(
            name for name in pools if not pools[name].kind
        ):
            await self.delete_pool(name)
        await self._daemon.delete_network(network)

    def _foreign_pool(self, network: str) -> str | None:
        """Returns the name of a pool in the network that no planner created, or None."""
        pools = self._pools.get(network, {})
        return min((name for name, pool in pools.items() if not pool.is_managed), default=None)

    async def put(self, instance: InstanceName, prefix: PlanPrefix, *, exists: bool = False) -> None:
        """Creates the pool for a prefix, or replaces it if `exists` is set."""
        table = _pool_definition(instance, prefix.pool, prefix.block, prefix.labels)
        table |= {"kind": prefix.kind.value, "order": "sequential"}
        if prefix.own_gateway and prefix.own_gateway != prefix.block[0]:
            table["gateway"] = str(prefix.own_gateway)
        elif prefix.own_address:
            table["exclude"] = [str(prefix.own_address)]
        if exists:
            await self._daemon.sync_pool(prefix.pool, table, replace=True)
        else:
            await self._daemon.create_pool(**table)

    async def label(self, prefix: PlanPrefix, name: str, value: str | None) -> None:
        """Sets one label of a prefix, or removes it if `value` is None."""
        await self._daemon.update_pool(prefix.pool, labels={name: value})

    async def delete_pool(self, name: str) -> None:
        """Deletes a pool, which must be empty."""
        await self._daemon.delete_pool(name)

    async def addresses(
        self, instance: InstanceName, block: Block, *, pool: str | None = None, label: str | None = None
    ) -> Listing:
        """
        Lists the allocations in a block. Only the members that own part of the block are queried.

        `pool` and `label` are the filters of the HTTP API.
        """
        listing = await self._daemon.listing(
            network=names.network_of(instance), within=block, pool=pool, label=label
        )
        return Listing(_addresses(listing.allocations), listing.unanswered)

    async def claims(self, instance: InstanceName, *, label: str | None = None) -> Listing:
        """
        Lists the addresses and references of all claims in an instance.

        Every claim has a cluster-wide key, so only the members that may have such keys are queried.
        """
        listing = await list_named(self._daemon, network=names.network_of(instance), label=label)
        return Listing(_addresses(listing.allocations), listing.unanswered)

    async def records(self, instance: InstanceName) -> Listing:
        """Lists an instance's records, which are its references and expiry timers."""
        return await self.addresses(instance, names.RECORDS)

    async def allocation_of(
        self, instance: InstanceName, owner: Owner, *, must_be_complete: bool = True
    ) -> Address | None:
        """
        Returns an owner's allocation, or None.

        If an unreachable daemon may have the allocation, this raises PlanError, or returns None if
        `must_be_complete` is false.
        """
        key = names.key_of(owner)
        listing = await ask_owner(self._daemon, cluster_name(key), network=names.network_of(instance))
        allocations = _addresses(allocation for allocation in listing.allocations if allocation.key == key)
        return _first(Listing(allocations, listing.unanswered), must_be_complete=must_be_complete)

    async def allocation_at(
        self, instance: InstanceName, address: Ip, *, must_be_complete: bool = True
    ) -> Address | None:
        """Returns the allocation of an address, or None. See `allocation_of` for `must_be_complete`."""
        return _first(await self.addresses(instance, ip_network(address)), must_be_complete=must_be_complete)

    async def unreachable_ranges(self, instance: InstanceName, listing: Listing, version: int) -> list[Range]:
        """Returns the ranges of one IP version whose owners did not respond to the query for `listing`."""
        if not listing.unanswered:
            return []
        unresponsive = {(member.name, member.incarnation) for member in listing.unanswered}
        runs = await self._daemon.ring(names.network_of(instance))
        owned = (
            parse_range(run["range"])
            for run in runs
            if (run["owner"], run["owner_incarnation"]) in unresponsive
        )
        return [addresses for family, addresses in owned if family == version]

    async def allocate(
        self,
        instance: InstanceName,
        key: str,
        labels: Mapping[str, str],
        parents: Sequence[PlanPrefix],
        address: Ip | None = None,
    ) -> Address:
        """
        Allocates `address`, or any address from the first parent prefix that has a free one.

        If `parents` is empty, this stores a reference, by allocating a dummy address from the records pool.
        """
        pools, kind = [names.records_pool_of(instance)], None
        if parents:
            pools = [parent.pool for parent in parents]
            # The daemon accepts a request to an aggregate only for the kind `loopback`, which means an
            # address without a subnet.
            kind = PrefixKind.LOOPBACK if parents[0].kind is PrefixKind.AGGREGATE else parents[0].kind
        network = names.network_of(instance)
        common: dict[str, Any] = {"pool": pools, "kind": kind, "network": network, "labels": labels}
        if address:
            allocation = await self._daemon.claim(key, address, durable=True, cluster_key=True, **common)
        else:
            allocation = await self._daemon.allocate(key, durable=True, cluster_key=True, **common)
        return _addresses([allocation])[0]

    async def start_timer(self, instance: InstanceName, owner: Owner, ttl_s: int) -> None:
        """
        Starts a claim's expiry timer, a record that the daemon releases after `ttl_s` seconds.

        The timer's key is local to this daemon, so several daemons can have a timer for the same claim.
        """
        key, pool = names.timer_key_of(owner), names.records_pool_of(instance)
        await self._daemon.allocate(
            key, network=names.network_of(instance), pool=pool, durable=True, ttl=ttl_s
        )

    async def release(self, instance: InstanceName, addresses: Sequence[Address]) -> None:
        """Releases allocations that this store has listed, each on the daemon that has it."""
        network = names.network_of(instance)
        for start in range(0, len(addresses), CONCURRENT_RELEASES_MAX):
            releases = (
                self._release(address, network)
                for address in addresses[start : start + CONCURRENT_RELEASES_MAX]
            )
            for unanswered in await asyncio.gather(*releases):
                _check_complete(unanswered)

    async def _release(self, address: Address, network: str) -> Sequence[SilentMember]:
        try:
            await self._daemon.release(address.key, network=network, node=address.node)
        except IncompleteError as error:
            return error.unanswered
        return ()


def _pool_definition(
    instance: InstanceName, pool: str, block: Block, labels: Mapping[str, str]
) -> PoolDefinition:
    return {
        "name": pool,
        "network": names.network_of(instance),
        "ranges": [str(block)],
        "gateway": "none",
        "manual": True,
        "labels": dict([*labels.items(), names.MANAGED]),
    }


def _parse_pool(pool: Pool) -> _KnownPool:
    stored, kind = pool["definition"].get("labels") or {}, pool["kind"]
    labels = {name: value for name, value in stored.items() if (name, value) != names.MANAGED}
    prefix = None
    if kind in list(PrefixKind):
        prefix = PlanPrefix(pool["name"], PrefixKind(kind), ip_network(pool["ranges"][0]), labels)
    instance = None if kind else names.instance_in(labels)
    return _KnownPool(kind, names.MANAGED in stored.items(), prefix, instance)


def _prefixes(pools: Iterable[_KnownPool]) -> list[PlanPrefix]:
    return [pool.prefix for pool in pools if pool.prefix]


def _addresses(allocations: Iterable[Allocation]) -> list[Address]:
    return [
        Address(allocation.key, allocation.node or "", assigned.block, allocation.labels)
        for allocation in allocations
        for assigned in allocation.addresses
    ]


def _first(listing: Listing, *, must_be_complete: bool) -> Address | None:
    return next(
        iter(
            listing.require_complete()
            if must_be_complete and not listing.allocations
            else listing.allocations
        ),
        None,
    )


def _check_complete(unanswered: Sequence[SilentMember]) -> None:
    if unanswered:
        raise PlanError(
            Reason.UNAVAILABLE,
            f"The daemon {unanswered[0]} is not responding, and may have addresses of this network "
            f"instance; {advice_about(unanswered)}",
        )
