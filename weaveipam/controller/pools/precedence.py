"""
Lets an administrator's pool take unused addresses from the pools that follow tenants' objects.

The controller puts the ranges of NetworkAttachmentDefinitions (NADs) and of machine pools into *generated*
pools, unless another pool already has them. An administrator's pool that comes later must get the same
result, so the generated pool shrinks first. It gives up either the whole overlap or nothing, so that a pool
which cannot be created takes nothing from a tenant. An address that a NAD or machine pool has promised to a
client is not unused, even while that client is absent.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from typing import NamedTuple, TypeAlias

from weaveipam.client.errors import RefusedError
from weaveipam.config.pool_definition import PoolDefinition
from weaveipam.config.pool_patch import apply_replacement
from weaveipam.config.pools import parse_pool
from weaveipam.controller.address_set import AddressSet, texts_of, union_of
from weaveipam.controller.manager import Controller, RangeSource
from weaveipam.controller.pools.derived import (
    KEEP_LABEL,
    has_link_settings,
    is_derived,
    may_shrink,
    restrict_ranges,
    withheld_addresses,
)
from weaveipam.controller.pools.reserved_addresses import ReservedAddresses
from weaveipam.controller.pools.spec import addresses_in, network_of_pool
from weaveipam.controller.pools.usage import users_of
from weaveipam.controller.secondary_networks.imports import imported_subnet
from weaveipam.core.decisions.pool_change import clashes
from weaveipam.core.protocol.refusals import Reason
from weaveipam.core.protocol.values import MANAGED_BY_LABEL
from weaveipam.core.protocol.wording import listed
from weaveipam.kube.events import Event

PAUSE_S = 30.0
"""
Seconds before a change that the daemons have rejected may shrink generated pools again.

Every change of a pool retries the rejected WeavePools, so each attempt would otherwise trigger the next.
"""

_Overlap: TypeAlias = tuple[PoolDefinition, AddressSet]
"""A generated pool, and its addresses that an administrator's pool needs."""


class _Failure(NamedTuple):
    """A rejected change, and until when it is not repeated."""

    wanted: PoolDefinition
    error: RefusedError
    until: float


def is_generated(table: PoolDefinition) -> bool:
    """Returns whether a pool follows NADs or machine pools."""
    return is_derived(table) or (table.get("labels") or {}).get(MANAGED_BY_LABEL) == "claims"


def _describe(table: PoolDefinition, addresses: AddressSet, sources: list[RangeSource] | None) -> str:
    """Says which objects a generated pool has the addresses for."""
    names = sorted({source.name for source in sources or ()})
    description = f"pool {table['name']} has the addresses {listed(texts_of(addresses))}"
    return f"{description} for {listed(names)}" if names else description


class Precedence:
    """Writes the pools of WeavePools and of the configuration."""

    def __init__(self, controller: Controller) -> None:
        self._manager = controller.manager
        self._pools = controller.manager.pools
        self._reserved = ReservedAddresses(controller)
        self._failures: dict[str, _Failure] = {}

    async def put(self, name: str, wanted: PoolDefinition) -> None:
        """
        Creates or replaces a pool as `PoolCache.put` does, and first removes its ranges from generated pools.

        Raises:
            RefusedError: the daemons rejected a change, or a generated pool must keep some of the addresses.
        """
        if not self._find_overlaps(name, wanted):
            await self._pools.put(name, wanted)
            return
        now = self._manager.clock.now()
        self._failures = {pool: it for pool, it in self._failures.items() if now < it.until}
        if (failure := self._failures.get(name)) and failure.wanted == wanted:
            raise failure.error.with_traceback(None)
        async with self._pools.range_lock:
            await self._pools.refresh()
            overlaps = self._find_overlaps(name, wanted)
            for table, addresses in overlaps:
                sources = self._manager.find_range_sources(wanted, addresses)
                if obstacle := await self._find_obstacle(table, addresses, sources):
                    raise RefusedError(Reason.CONFLICT, f"{_describe(table, addresses, sources)}, {obstacle}")
            await self._move_addresses(name, wanted, overlaps)

    async def _move_addresses(self, name: str, wanted: PoolDefinition, overlaps: Iterable[_Overlap]) -> None:
        """Shrinks the generated pools and writes the wanted one. Undoes the former if the latter fails."""
        shrunk = []
        try:
            for table, addresses in overlaps:
                await self._shrink(table, addresses, name, wanted)
                shrunk.append(table)
            await self._pools.put(name, wanted)
        except RefusedError as error:
            self._failures[name] = _Failure(wanted, error, self._manager.clock.now() + PAUSE_S)
            with suppress(RefusedError):  # the pools' controllers add what their objects need
                for table in shrunk:
                    await self._pools.put(table["name"], {**table, "network": network_of_pool(table)})
            raise

    def _find_overlaps(self, name: str, wanted: PoolDefinition) -> list[_Overlap]:
        """
        Returns each generated pool that has addresses of `wanted`, with those addresses.

        The list is empty if the daemons would reject `wanted` anyway, so that they explain why.
        """
        current, network = self._pools.tables.get(name), network_of_pool(wanted)
        others = [
            table
            for table in self._pools.tables.values()
            if table["name"] != name and network_of_pool(table) == network
        ]
        if is_generated(wanted) or not any(map(is_generated, others)):
            return []
        try:
            before = self._pools.get(name)
            pool = apply_replacement(before, wanted) if before else parse_pool(wanted)
        except ValueError:
            return []
        added = addresses_in([wanted])
        if current:
            added -= addresses_in([current])
        if not added:
            return []
        overlaps = [(table, common) for table in others if (common := addresses_in([table]) & added)]
        fixed = (self._pools.get(table["name"]) for table, _ in overlaps if not is_generated(table))
        if clashes([pool, *filter(None, fixed)]):
            return []
        return [(table, common) for table, common in overlaps if is_generated(table)]

    async def _find_obstacle(
        self, table: PoolDefinition, addresses: AddressSet, sources: list[RangeSource] | None
    ) -> str:
        """Returns why a generated pool must keep some of the addresses and what to do, or an empty string."""
        network = network_of_pool(table)
        if is_derived(table) and not may_shrink(table):
            return (
                f"and does not shrink, because it has the label {KEEP_LABEL} or a setting that limits its "
                "use. Choose another range, or remove the addresses from that pool's WeavePool"
            )
        pool = self._pools.get(table["name"])
        if pool and (withheld := withheld_addresses(pool, self._reserved.in_network(network)) & addresses):
            return (
                f"and keeps {listed(texts_of(withheld))} out of allocation. Choose another range, or replace "
                "that setting with a WeaveReservation"
            )
        if sources is None:
            return "and this change is pending until the controller has read all NADs and machine pools"
        if promised := union_of(*(source.promised for source in sources)) & addresses:
            names = sorted({source.name for source in sources if source.promised & addresses})
            return (
                f"and the pods or machines of {listed(names)} depend on {listed(texts_of(promised))}. Choose "
                "another range, or give them other addresses first"
            )
        if addresses_in([table]) <= addresses and (has_link_settings(table) or imported_subnet(table)):
            return (
                "and would be deleted, although it was imported or has settings for its link. Choose another "
                "range, or leave one address to that pool"
            )
        if users := await users_of(self._manager.daemon, network, addresses):
            return (
                f"and some are in use: {listed(users)}. Choose another range, or this change is pending "
                "until they are free"
            )
        return ""

    async def _shrink(
        self, table: PoolDefinition, addresses: AddressSet, successor: str, wanted: PoolDefinition
    ) -> None:
        """Removes addresses from a generated pool. The members reject this if one has just been allocated."""
        name = table["name"]
        try:
            if remaining := addresses_in([table]) - addresses:
                await self._pools.set_ranges(name, restrict_ranges(table, remaining))
            else:
                await self._pools.delete(name)
        except RefusedError as error:
            description = _describe(table, addresses, self._manager.find_range_sources(wanted, addresses))
            detail = f"{description}, and cannot give them up yet: {error.detail}"
            raise RefusedError(error.reason, detail) from None
        message = f"removed {listed(texts_of(addresses))}, which pool {successor} takes over"
        reason = "PoolNarrowed" if remaining else "PoolDeleted"
        self._manager.log.event(Event(reason, message, is_warning=False), f"WeavePool {name}")
