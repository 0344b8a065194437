"""Reads and changes pools and allocations at the daemon, in the terms of `plan`."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from ipaddress import IPv6Address, ip_network
from typing import Any, NamedTuple

from ring.address import Range, parse_range
from weaveipam.client.asynchronous import Daemon
from weaveipam.client.documents import Allocation, Document, Pool
from weaveipam.client.unanswered import advice_for, name_of
from weaveipam.core.protocol.keys import cluster_name
from weaveipam.core.protocol.nesting import PrefixKind
from weaveipam.core.state.sticky_names import name_address
from weaveipam.integrations.nephio import names
from weaveipam.integrations.nephio.errors import PlanError, Reason
from weaveipam.integrations.nephio.plan import Address, InstancePlan, Ip, PlanPrefix, order
from weaveipam.integrations.nephio.values import Block, InstanceName, Owner

AT_ONCE = 16
"""Allocations that are released at the same time."""
_EVERYTHING = (ip_network("0.0.0.0/0"), ip_network("::/0"))


class Listed(NamedTuple):
    """The allocations of the members that have answered."""

    found: list[Address]
    unanswered: Sequence[Document]
    """The members that may have more, as the HTTP API describes them."""

    def complete(self) -> list[Address]:
        """Returns `found`. Raises PlanError if there may be more."""
        _check_complete(self.unanswered)
        return self.found


class PlanStore:
    """The plans at one daemon. Methods raise its RefusedError, and PlanError if members do not answer."""

    def __init__(self, daemon: Daemon) -> None:
        self.electors = ""
        """A digest of the electors at the last `revision`. It changes if the daemons lose their stores."""
        self.members: list[tuple[str, str, bool]] = []
        """Name, incarnation and `removed` of each daemon. They are as old as the last `plans`."""
        self._daemon = daemon
        self._reading = asyncio.Lock()
        self._revision = ""
        """The revision at which the pools were read."""
        self._pools: Mapping[str, list[Pool]] = {}
        """The pools of each network."""
        self._plans: dict[InstanceName, InstancePlan] = {}

    async def revision(self) -> str:
        """Changes with each decision of the members. A new cluster has other electors."""
        roll_call = await self._daemon.decisions()
        self.electors = names.digest(roll_call["electors"])
        return names.digest(roll_call["decisions"], roll_call["electors"])

    async def plans(self) -> Mapping[InstanceName, InstancePlan]:
        """All instances. The pools are only read again after a decision."""
        async with self._reading:
            revision = await self.revision()
            if revision != self._revision:
                await self._daemon.require_ready()  # otherwise the daemon may not know the pools yet
                pools = defaultdict(list)
                for pool in await self._daemon.pools():
                    pools[pool["network"]].append(pool)
                members = await self._daemon.members()
                self.members = [(each["name"], each["incarnation"], each["removed"]) for each in members]
                plans = filter(None, map(_plan, pools.values()))
                self._plans = {plan.instance: plan for plan in plans}
                self._revision, self._pools = revision, dict(pools)
            return self._plans

    async def plan(self, instance: InstanceName) -> InstancePlan:
        """The prefixes of an instance, which must exist."""
        if plan := (await self.plans()).get(instance):
            return plan
        detail = f"The network instance {instance} does not exist. Create it, or name another one."
        raise PlanError(Reason.NO_INSTANCE, detail)

    async def open(self, instance: InstanceName) -> None:
        """Creates the network of an instance and its own pools. The last one marks it as complete."""
        network = names.network_of(instance)
        if foreign := self._foreign_pool(network):
            raise PlanError(
                Reason.TAKEN,
                f"The network instance {instance} needs the network {network}, which has the pool {foreign} "
                "already. Give the instance another name.",
            )
        await self._daemon.create_network(network)
        for block, labels in ((names.RECORDS, {}), (names.NAMES, names.instance_labels(instance))):
            table = _table(instance, names.own_pool_of(instance, block), block, labels)
            await self._daemon.create_pool(table)

    async def close(self, instance: InstanceName) -> None:
        """Deletes the network of an instance with all pools and allocations."""
        network = names.network_of(instance)
        if instance not in await self.plans() and self._foreign_pool(network):
            return
        pools = self._pools.get(network, [])
        if pools:
            found = [(await self.addresses(instance, block)).complete() for block in _EVERYTHING]
            each_once = {(own.key, own.node): own for addresses in found for own in addresses}
            await self.release(instance, list(each_once.values()))
        nested = sorted(_prefixes(pools), key=lambda prefix: order(prefix.block), reverse=True)
        for name in [prefix.pool for prefix in nested] + [pool["name"] for pool in pools if not pool["kind"]]:
            await self.delete_pool(name)
        await self._daemon.delete_network(network)

    def _foreign_pool(self, network: str) -> str | None:
        """The name of a pool in a network that no planner has made."""
        for pool in self._pools.get(network, []):
            if names.MANAGED not in (pool["definition"].get("labels") or {}).items():
                return pool["name"]
        return None

    async def put(self, instance: InstanceName, prefix: PlanPrefix, *, exists: bool = False) -> None:
        """Creates the pool of a prefix, or replaces it."""
        table = _table(instance, prefix.pool, prefix.block, prefix.labels)
        table |= {"kind": prefix.kind.value, "order": "sequential"}
        if prefix.own_gateway:
            table["gateway"] = str(prefix.own_gateway)
        elif prefix.own_address:
            table["exclude"] = [str(prefix.own_address)]
        if exists:
            await self._daemon.replace_pool(prefix.pool, table)
        else:
            await self._daemon.create_pool(table)

    async def label(self, prefix: PlanPrefix, name: str, value: str | None) -> None:
        """Sets or removes one label of a prefix."""
        await self._daemon.patch_pool(prefix.pool, {"labels": {name: value}})

    async def delete_pool(self, name: str) -> None:
        """Deletes a pool that is empty."""
        await self._daemon.delete_pool(name)

    async def addresses(self, instance: InstanceName, block: Block, **filters: str) -> Listed:
        """
        The allocations with an address in a block. Only the members that have a part of it are asked.

        The filters are `pool` and `label` of the HTTP API.
        """
        answer = await self._daemon.allocations(
            None, network=names.network_of(instance), range=str(block), **filters
        )
        return Listed(_addresses(answer["allocations"]), answer["unanswered"])

    async def claims(self, instance: InstanceName, **filters: str) -> Listed:
        """The addresses and references of claims. Each has a name, so a member without names has none."""
        return await self.addresses(instance, names.NAMES, **filters)

    async def records(self, instance: InstanceName) -> Listed:
        """All references and timers."""
        return await self.addresses(instance, names.RECORDS)

    async def held(self, instance: InstanceName, owner: Owner, *, is_sure: bool = True) -> Address | None:
        """The allocation of an owner. Without `is_sure`, None may mean that its daemon is away."""
        key = names.key_of(owner)
        listed = await self.addresses(
            instance, ip_network(IPv6Address(name_address(cluster_name(key)).start))
        )
        return _first(listed._replace(found=[own for own in listed.found if own.key == key]), is_sure=is_sure)

    async def user(self, instance: InstanceName, address: Ip, *, is_sure: bool = True) -> Address | None:
        """The allocation that has an address. `is_sure` is as in `held`."""
        return _first(await self.addresses(instance, ip_network(address)), is_sure=is_sure)

    async def out_of_reach(self, instance: InstanceName, listed: Listed, version: int) -> list[Range]:
        """The addresses of an IP version that belong to the members that are missing in a list."""
        if not listed.unanswered:
            return []
        silent = {(member["name"], member["incarnation"]) for member in listed.unanswered}
        runs = await self._daemon.ring(names.network_of(instance))
        owned = (
            parse_range(run["range"]) for run in runs if (run["owner"], run["owner_incarnation"]) in silent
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
        """Allocates an address of the first parent that has one. Without parents, it stores a reference."""
        request: dict[str, Any] = {"pools": [names.own_pool_of(instance, names.RECORDS)]}
        if parents:
            # For the daemon, an aggregate only has addresses of hosts without a subnet.
            kind = PrefixKind.LOOPBACK if parents[0].kind is PrefixKind.AGGREGATE else parents[0].kind
            request = {"pools": [parent.pool for parent in parents], "kind": kind.value}
        request |= {"cluster_key": True, "labels": labels, "address": str(address) if address else None}
        return _addresses([await self._allocate(instance, key, request)])[0]

    async def start_timer(self, instance: InstanceName, owner: Owner, ttl_s: int) -> None:
        """Stores a record that the daemon releases after some seconds. Several daemons can have one."""
        request = {"pool": names.own_pool_of(instance, names.RECORDS), "ttl": ttl_s}
        await self._allocate(instance, names.timer_key_of(owner), request)

    async def _allocate(self, instance: InstanceName, key: str, request: Document) -> Allocation:
        request = {"key": key, "network": names.network_of(instance), "durable": True, **request}
        return await self._daemon.allocate(request)

    async def release(self, instance: InstanceName, addresses: Sequence[Address]) -> None:
        """Releases allocations that this store has found."""
        network = names.network_of(instance)
        for start in range(0, len(addresses), AT_ONCE):
            some = addresses[start : start + AT_ONCE]
            releases = (self._daemon.release(address.key, network, address.node) for address in some)
            for unanswered in await asyncio.gather(*releases):
                _check_complete(unanswered)


def _table(instance: InstanceName, pool: str, block: Block, labels: Mapping[str, str]) -> dict[str, Any]:
    return {
        "name": pool,
        "network": names.network_of(instance),
        "ranges": [str(block)],
        "gateway": "none",
        "manual": True,
        "labels": dict([*labels.items(), names.MANAGED]),
    }


def _plan(pools: Sequence[Pool]) -> InstancePlan | None:
    """The plan in the pools of one network, if that is an instance."""
    marks = (names.instance_in(_labels(pool)) for pool in pools if not pool["kind"])
    instance = next(filter(None, marks), None)
    return InstancePlan(instance, _prefixes(pools)) if instance else None


def _prefixes(pools: Iterable[Pool]) -> list[PlanPrefix]:
    return [
        PlanPrefix(pool["name"], PrefixKind(pool["kind"]), ip_network(pool["ranges"][0]), _labels(pool))
        for pool in pools
        if pool["kind"] in list(PrefixKind)
    ]


def _labels(pool: Pool) -> dict[str, str]:
    labels = pool["definition"].get("labels") or {}
    return {name: value for name, value in labels.items() if (name, value) != names.MANAGED}


def _addresses(allocations: Iterable[Allocation]) -> list[Address]:
    return [
        Address(
            allocation["key"], allocation.get("node", ""), ip_network(given["range"]), allocation["labels"]
        )
        for allocation in allocations
        for given in allocation["addresses"]
    ]


def _first(listed: Listed, *, is_sure: bool) -> Address | None:
    return next(iter(listed.complete() if is_sure and not listed.found else listed.found), None)


def _check_complete(unanswered: Sequence[Document]) -> None:
    if unanswered:
        name = name_of(unanswered[0])
        raise PlanError(
            Reason.UNAVAILABLE,
            f"The daemon {name} does not answer, and may have addresses of this network instance; "
            f"{advice_for(unanswered)}",
        )
