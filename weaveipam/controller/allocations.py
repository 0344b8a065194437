"""
Allocates addresses from the daemons on behalf of the Service controller or the claim controller.

A controller chooses an address itself, but must allocate it from the daemons before it publishes it. From
then on nothing else can get that address: no pod, no virtual machine, and no object that a second leader is
serving concurrently.

Each allocation is made under a *key*, a string that identifies the Service address or claim on every daemon.
Normally the daemons ensure that a key has only one allocation. If the daemon that may already have the key is
unreachable, the local daemon allocates without that check. A key can therefore have several allocations, even
in different networks, until `keep` or `release` removes the extra ones.

The daemons only allocate addresses that are in a pool, but users define a controller's addresses in other
resources, such as ServiceGroups. This module therefore also maintains the controller's *own pool* in each
network, which contains those addresses that are in no other pool.
"""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from functools import partial
from typing import NamedTuple

from ring.address import Family, Range, format_range
from weaveipam.client.errors import (
    IncompleteError,
    NoSuchPoolError,
    NotFoundError,
    NotReadyError,
    RefusedError,
)
from weaveipam.client.results import Allocation
from weaveipam.config.pool_definition import PoolDefinition
from weaveipam.controller.address_set import AddressSet, address_set, texts_of
from weaveipam.controller.free_list import AddressRange
from weaveipam.controller.manager import Manager
from weaveipam.controller.pools.reserved_addresses import ReservedAddresses
from weaveipam.controller.pools.spec import network_of_pool, ranges_of
from weaveipam.core.protocol.refusals import Cause, Reason
from weaveipam.core.protocol.values import DEFAULT_NETWORK, MANAGED_BY_LABEL
from weaveipam.core.protocol.wording import IN_USE_ADVICE

RESYNC_S = 300.0
"""Seconds between two resyncs, which compare all objects with all allocations."""
RESPONSE_TIMEOUT_S = 8.0
"""Seconds to wait for the members to respond."""
UNAVAILABLE_RETRY_S = 5.0
"""Seconds before the addresses of an unreachable daemon are tried again."""
KEY_LOOKUP_TIMEOUT_S = 0.5
"""Seconds to wait for the daemon that may hold a key, before the key is allocated locally instead."""


class TakenError(Exception):
    """The address is in use, or its pool never allocates it. Another address may be free."""


class UnavailableError(RefusedError):
    """
    The address cannot be allocated now, but may be later.

    Either the daemon that owns it is unreachable, or its pool has put it on hold until a backup has been
    restored. `DaemonAllocations.unavailable` returns all addresses that are known to be unavailable.
    """


class UnavailableAddresses(NamedTuple):
    """Addresses that the daemons cannot allocate at the moment."""

    ranges: AddressSet
    why: str = ""
    """A message that explains the cause and what to do about it."""
    until: float = 0.0
    """When the addresses are tried again, in the time of `Clock.now`."""


class KeyAllocation(NamedTuple):
    """One allocation of a key."""

    ip: AddressRange
    node: str
    """The name of the daemon that holds the allocation. Empty for the local daemon."""
    network: str = DEFAULT_NETWORK

    def is_at(self, ip: AddressRange, network: str) -> bool:
        """Returns whether the allocation is for the given address in the given network."""
        return (self.ip, self.network) == (ip, network)


class DaemonAllocations:
    """
    Makes, releases and caches the allocations of one controller.

    Its methods raise the same errors as `InternalClient`.

    Args:
        manager: Provides the daemon client, the pool cache and the clock.
        name: The controller's name, such as `claims`. It labels the allocations, and is also the name of the
            pool for addresses that no other pool contains.
        wanted: Returns all addresses that the controller may assign, by network.
        reserved: The addresses of WeaveReservations, which the controller's own pools must reserve.
        one_address_per_key: Whether each key is only ever used for one address. If so, there is no need to
            ask other daemons whether they hold the key.
    """

    def __init__(
        self,
        manager: Manager,
        name: str,
        wanted: Callable[[], Mapping[str, AddressSet]],
        *,
        reserved: ReservedAddresses | None = None,
        one_address_per_key: bool = False,
    ) -> None:
        self.by_key: dict[str, list[KeyAllocation]] = {}
        """
        The known allocations of each key. The lists are never empty.

        Allocations made by earlier leaders appear after the first `refresh`.
        """
        self._daemon, self._pools, self._clock = manager.daemon, manager.pools, manager.clock
        self._name = name
        self._needed_addresses = wanted
        self._reserved = reserved
        self._one_address_per_key = one_address_per_key
        self._is_complete = False
        """Whether `by_key` includes all allocations made by earlier leaders."""
        self._changed: set[str] = set()
        """Keys that were allocated or released since the last `refresh` began."""
        self._unavailable: dict[str, UnavailableAddresses] = {}
        """The addresses that the daemons have recently been unable to allocate, by network."""
        self._unneeded_networks: set[str] = set()
        """Networks that the controller no longer needs, but has not been able to delete yet."""
        self._source_pools: set[str] = set()
        """The pools that supplied the controller's addresses at the last `sync_pools`, including its own."""
        self._owner_lock = asyncio.Lock()

    def first(self, key: str) -> KeyAllocation | None:
        """Returns one of a key's allocations, or None if the key has none."""
        return next(iter(self._allocations_of(key)), None)

    def has_only(self, key: str, ip: AddressRange, network: str = DEFAULT_NETWORK) -> bool:
        """Returns whether a key has exactly one allocation, which is for the given address."""
        return [existing.is_at(ip, network) for existing in self._allocations_of(key)] == [True]

    def unavailable(self, network: str = DEFAULT_NETWORK) -> UnavailableAddresses:
        """Returns the addresses of a network that were recently found to be unavailable."""
        entry = self._unavailable.get(network)
        return entry if entry and self._clock.now() < entry.until else UnavailableAddresses(AddressSet())

    def skipped_in(self, network: str, ranges: AddressSet) -> AddressSet:
        """Returns the addresses in `ranges` that WeaveReservations and pools keep from automatic requests."""
        return self._reserved.skipped_in(network, ranges) if self._reserved else AddressSet()

    async def refresh(self) -> bool:
        """Reloads all of the controller's allocations. Returns whether every member responded."""
        self._changed.clear()
        listing = await self._daemon.listing(
            label=f"{MANAGED_BY_LABEL}={self._name}", wait=RESPONSE_TIMEOUT_S
        )
        unresponsive = {member.name for member in listing.unanswered}
        self._is_complete |= not unresponsive
        by_key: dict[str, list[KeyAllocation]] = {}
        for allocation in listing.allocations:
            if allocation.key not in self._changed:  # otherwise the listing may be out of date
                by_key.setdefault(allocation.key, []).append(_parse_allocation(allocation))
        # Keep the cached allocations that are newer than the listing, or whose daemon did not respond.
        for key, cached in self.by_key.items():
            if still_valid := [
                existing for existing in cached if key in self._changed or existing.node in unresponsive
            ]:
                by_key.setdefault(key, []).extend(still_valid)
        self.by_key = by_key
        return not unresponsive

    async def find(self, key: str) -> None:
        """Asks all members for the allocations of one key, and caches any that they report."""
        allocations = (await self._daemon.lookup(key, partial=True, wait=RESPONSE_TIMEOUT_S)).allocations
        if parsed := [_parse_allocation(allocation) for allocation in allocations if allocation.key == key]:
            self.by_key[key] = parsed

    async def allocate(
        self,
        key: str,
        ip: AddressRange,
        labels: Mapping[str, str] | None = None,
        network: str = DEFAULT_NETWORK,
        name: str | None = None,
    ) -> None:
        """
        Allocates a specific address to a key. Does nothing if the key already has that address.

        The allocation gets `labels` in addition to the controller's own label. To allocate a preallocated
        address, pass the `name` for which the pool keeps it.

        Raises:
            TakenError: the address is in use, or its pool never allocates it.
            UnavailableError: the address's owner is unreachable, or the address is held for a restore.
            RefusedError: the daemon cannot allocate any address for this key at the moment.
        """
        if any(existing.is_at(ip, network) for existing in self._allocations_of(key)):
            return
        labels = {**(labels or {}), MANAGED_BY_LABEL: self._name}
        try:
            allocation = _parse_allocation(await self._allocate(key, ip, network, labels, name))
        except RefusedError as error:
            reason = error.reason
            if reason == Reason.CONFLICT:
                await self.find(key)  # the key has another address, which is not cached yet
            elif error.cause == Cause.HELD:
                await self._pools.refresh()
                self._mark_unavailable([str(ip), *texts_of(self._pools.held(network))], network, error.detail)
                raise UnavailableError(reason, error.detail) from None
            elif reason == Reason.NOT_OWNER or (reason == Reason.NOT_READY and self._one_address_per_key):
                # NOT_READY means here that the owner is down, but gossip has not detected that yet.
                await self._mark_owner_unavailable(ip, network, error.detail)
                raise UnavailableError(reason, error.detail) from None
            elif reason in {Reason.IN_USE, Reason.EXHAUSTED} or error.cause == Cause.UNUSABLE_ADDRESS:
                # The advice is for clients that can choose their address, so callers add their own.
                raise TakenError(error.detail.removesuffix(f". {IN_USE_ADVICE}.")) from None
            raise
        self.by_key[key] = [allocation, *self._allocations_of(key)]
        self._changed.add(key)

    async def _allocate(
        self, key: str, ip: AddressRange, network: str, labels: Mapping[str, str], name: str | None
    ) -> Allocation:
        with suppress(NotFoundError, NoSuchPoolError):
            return await self._claim(key, ip, network, labels, name)
        await self.sync_pools()  # the address is in no pool, so the pools must have changed
        return await self._claim(key, ip, network, labels, name)

    async def _claim(
        self, key: str, ip: AddressRange, network: str, labels: Mapping[str, str], name: str | None
    ) -> Allocation:
        addresses = format_range(ip.family, ip.addresses)
        claim = partial(
            self._daemon.claim, key, addresses, network=network, labels=labels, name=name, durable=True
        )
        if self._one_address_per_key:
            return await claim(wait=KEY_LOOKUP_TIMEOUT_S)
        with suppress(NotReadyError):
            return await claim(cluster_key=True, wait=KEY_LOOKUP_TIMEOUT_S)
        # The daemon that may hold the key is unreachable, so allocate under a local key. The address is still
        # unique, even though the key may not be.
        return await claim()

    async def _mark_owner_unavailable(self, ip: AddressRange, network: str, why: str) -> None:
        """
        Marks an address as unavailable, together with all ranges that belong to the same owner.

        Concurrent allocations usually fail together, and only the first of them reads the ring. Each read
        stalls the daemon of a large cluster for long enough that further allocations would time out.
        """
        async with self._owner_lock:
            if AddressSet.of(ip.family, ip.addresses) <= self.unavailable(network).ranges:
                return
            owner = (await self._daemon.lookup(ip.address, network=network, local=True)).owner
            owned = [run["range"] for run in await self._daemon.ring(network) if run["owner"] == owner]
            self._mark_unavailable([str(ip), *owned], network, why)

    def _mark_unavailable(self, texts: Iterable[str], network: str, why: str) -> None:
        """Marks ranges as unavailable, so that `unavailable` returns them."""
        current = self.unavailable(network)
        ranges = address_set([*texts, *texts_of(current.ranges)])
        self._unavailable[network] = UnavailableAddresses(
            ranges, why, current.until or self._clock.now() + UNAVAILABLE_RETRY_S
        )

    async def keep(self, key: str, ip: AddressRange, network: str = DEFAULT_NETWORK) -> None:
        """
        Ensures that a key has the given address, and tries to release its other allocations.

        Other allocations can remain, because a RefusedError from their release is ignored unless they block
        the new allocation. Use `has_only` to find out whether to retry. Otherwise, this raises the same
        errors as `allocate` and `release`.
        """
        others = [existing for existing in self._allocations_of(key) if not existing.is_at(ip, network)]
        if len(others) < len(self._allocations_of(key)):
            # The key already has the address. If the release fails, `has_only` shows that work remains.
            with suppress(RefusedError):
                await self._release(key, others)
        else:
            with suppress(RefusedError):  # an allocation in another network does not block this one
                await self._release(key, [existing for existing in others if existing.network != network])
            await self._release(key, [existing for existing in others if existing.network == network])
            await self.allocate(key, ip, network=network)

    async def release(self, key: str) -> None:
        """Releases all allocations of a key. Raises RefusedError if their daemon does not respond."""
        if key not in self.by_key and not self._is_complete:
            await self.find(key)
        await self._release(key, self._allocations_of(key))

    def forget(self, key: str) -> None:
        """
        Drops a key from the cache without releasing it, because its daemon is unreachable.

        `refresh` finds the key again once that daemon responds.
        """
        self.by_key.pop(key, None)

    async def _release(self, key: str, allocations: Iterable[KeyAllocation]) -> None:
        for existing in allocations:
            try:
                await self._daemon.release(
                    key, network=existing.network, node=existing.node, wait=RESPONSE_TIMEOUT_S
                )
            except IncompleteError:
                raise RefusedError(Reason.NOT_READY, f"{existing.node} is not responding") from None
            if remaining := [
                other for other in self.by_key.pop(key, ()) if not other.is_at(existing.ip, existing.network)
            ]:
                self.by_key[key] = remaining
            self._changed.add(key)

    def _allocations_of(self, key: str) -> list[KeyAllocation]:
        return self.by_key.get(key, [])

    # The controller's own pools

    def unpooled(self) -> AddressSet:
        """Returns the controller's addresses in the default network that are not in any pool yet."""
        remaining = self._needed_addresses().get(DEFAULT_NETWORK, AddressSet())
        for table in self._pools.tables.values():
            if remaining and network_of_pool(table) == DEFAULT_NETWORK:
                remaining -= _ranges(table)
        return remaining

    def depends_on(self, pool: str) -> bool:
        """Returns whether creating, changing or deleting this pool may require a call of `sync_pools`."""
        table = self._pools.tables.get(pool)
        if table is None or pool in self._source_pools:
            return pool in self._source_pools
        wanted = self._needed_addresses().get(network_of_pool(table), AddressSet())
        return _managed_by(table) == self._name or bool(wanted & _ranges(table))

    async def sync_pools(self) -> None:
        """
        Updates the controller's pools and networks so that every wanted address is in a pool.

        Pools and networks are created, changed or deleted as needed. Addresses that already belong to another
        pool stay in that pool. If shrinking a pool or deleting a pool or network is rejected, usually because
        an address is still in use, the error is ignored and the next call retries.

        Raises:
            RefusedError: the daemon is not ready, or a pool could not be created or extended.
        """
        async with self._pools.range_lock:
            await self.refresh_pools()
            wanted = self._needed_addresses()
            self._source_pools.clear()
            networks: dict[str, dict[str, PoolDefinition]] = {
                network: {} for network in (DEFAULT_NETWORK, *wanted, *sorted(self._unneeded_networks))
            }
            for name, table in self._pools.tables.items():
                networks.setdefault(network_of_pool(table), {})[name] = table
            refusals = []
            for network, tables in networks.items():
                try:
                    await self._sync_network(network, tables, wanted.get(network, AddressSet()))
                except RefusedError as error:  # one network must not block the others
                    refusals.append(error)
            if refusals:
                raise refusals[0]

    async def _sync_network(
        self, network: str, tables: Mapping[str, PoolDefinition], unpooled: AddressSet
    ) -> None:
        """
        Does the work of `sync_pools` for one network.

        `tables` has the network's pools by name. `unpooled` starts as all addresses that the controller needs
        there, and the ranges of other pools are subtracted from it.
        """
        is_default = network == DEFAULT_NETWORK
        own_pool = next((name for name, table in tables.items() if _managed_by(table) == self._name), None)
        own_pool = own_pool or self._unused_name(self._name if is_default else network)
        other_pools = {name: table for name, table in tables.items() if name != own_pool}
        is_needed = bool(unpooled)
        self._source_pools.add(own_pool)
        for name, table in other_pools.items():
            if unpooled and (rest := unpooled - _ranges(table)) != unpooled:
                self._source_pools.add(name)
                unpooled = rest
        await self._set_ranges(own_pool, network, unpooled)
        if is_needed or is_default or own_pool in self._pools.tables:
            return
        # The controller no longer needs this network, so delete it if the controller created it.
        # COMPAT(0.1.0, stored): that release's controller created a pool for names in each of its networks.
        is_ours = own_pool in tables or other_pools or network in self._unneeded_networks
        if is_ours and {*map(_managed_by, other_pools.values())} <= {f"{self._name}-names"}:
            self._unneeded_networks.add(network)
            with suppress(RefusedError):  # an allocation remains, so the next call retries
                for name in other_pools:
                    await self._pools.delete(name)
                await self._daemon.delete_network(network)
                self._unneeded_networks.discard(network)

    def _unused_name(self, preferred: str) -> str:
        """Returns the wanted name for a new pool, with a numeric suffix if the name is already taken."""
        names = itertools.chain([preferred], (f"{preferred}-{number}" for number in itertools.count(2)))
        return next(name for name in names if name not in self._pools.tables)

    async def _set_ranges(self, pool: str, network: str, ranges: AddressSet) -> None:
        """
        Sets the ranges of one of the controller's pools, and deletes the pool if there are none.

        The pool grows first, and then shrinks in a separate change, so that an address that is still in use
        blocks only the removal.
        """
        table = self._pools.tables.get(pool)
        old = _ranges(table) if table else AddressSet()
        if ranges - old:
            await self._write_pool(pool, network, ranges | old)
        if old - ranges:
            with suppress(RefusedError):  # an address is still in use, so the next call retries
                await (self._write_pool(pool, network, ranges) if ranges else self._pools.delete(pool))

    async def _write_pool(self, pool: str, network: str, ranges: AddressSet) -> None:
        """Writes a pool that only serves requests for a specific address, and that excludes no address."""
        table: PoolDefinition = {
            "name": pool,
            "ranges": [*texts_of(ranges)],
            "labels": {MANAGED_BY_LABEL: self._name},
            "manual": True,
            "gateway": "none",
            "set_aside": False,
            "cooldown": 0,
            "network": network,
        }
        await self._pools.put(pool, self._reserved.added_to(table) if self._reserved else table)

    async def refresh_pools(self) -> None:
        """Refreshes the pool cache. Raises RefusedError if the daemon has never been ready."""
        await self._pools.refresh()
        if not self._pools.cluster:
            raise RefusedError(Reason.NOT_READY, "the daemon is starting")


def _parse_allocation(allocation: Allocation) -> KeyAllocation:
    block = allocation.addresses[0].block
    start = int(block.network_address)
    ip = AddressRange(Family(block.version), Range(start, start + block.num_addresses))
    return KeyAllocation(ip, allocation.node or "", allocation.network)


def _ranges(table: PoolDefinition) -> AddressSet:
    return address_set(ranges_of(table))


def _managed_by(table: PoolDefinition) -> str:
    """Returns the name of the controller that created a pool, or an empty string if none did."""
    return str((table.get("labels") or {}).get(MANAGED_BY_LABEL, ""))
