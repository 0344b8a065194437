"""
The addresses that one controller has allocated at the daemons: that of Services, or that of claims.

Each user has a key that is the same one at every daemon. So nobody else gets its address: no pod, no virtual
machine, and no object that another leader serves at the same time.

While the daemon that may have a key is away, the key is allocated at the daemon on this host only. So a key
can have several allocations for a while, until `keep` or `release` is called for it. These can also be in
different networks.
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
from weaveipam.controller.free_list import AddressRange
from weaveipam.controller.manager import Manager
from weaveipam.controller.pools.spec import AddressSet, Table, address_set, texts_of, without
from weaveipam.core.protocol.refusals import Cause, Reason
from weaveipam.core.protocol.values import DEFAULT_NETWORK, MANAGED_BY_LABEL

RESYNC_S = 300.0
"""Seconds between two comparisons of all objects with all allocations."""
ANSWER_S = 8.0
"""Seconds that the members have to answer."""
AWAY_S = 5.0
"""Seconds until a daemon that could not be reached is asked for addresses again."""
KEY_S = 0.5
"""Seconds to wait for the daemon that may have a key. After that, it is allocated on this host only."""


class TakenError(Exception):
    """The address is in use, or its pool does not give it out. Another one may be free."""


class UnavailableError(RefusedError):
    """The address is held, or its owner is unreachable. `DaemonAllocations.away` has all such addresses."""


class UnavailableAddresses(NamedTuple):
    """Addresses that the daemons cannot allocate now."""

    ranges: AddressSet
    why: str = ""
    """Names the cause, and says what to do."""
    until: float = 0.0
    """As `Clock.now`: when they are tried again."""


class KeyAllocation(NamedTuple):
    """One allocation of a key."""

    ip: AddressRange
    node: str
    """The daemon that has it; empty for the one on this host."""
    network: str = DEFAULT_NETWORK

    def is_at(self, ip: AddressRange, network: str) -> bool:
        """Whether it has this address in this network."""
        return (self.ip, self.network) == (ip, network)


class DaemonAllocations:
    """
    The allocations of one controller, as they were last seen. Methods raise the errors of `InternalClient`.

    Args:
        manager: Has the daemon and its pools.
        name: Such as `claims`. It is also the name of the pool for addresses that no other pool has.
        wanted: Returns all addresses that the controller may give out, by network.
        keys_name_addresses: Whether each key is only ever used for one address. Then no other daemon is
            asked whether it has the key.
    """

    def __init__(
        self,
        manager: Manager,
        name: str,
        wanted: Callable[[], Mapping[str, AddressSet]],
        *,
        keys_name_addresses: bool = False,
    ) -> None:
        self.by_key: dict[str, list[KeyAllocation]] = {}
        """No list is empty. Those of earlier leaders appear with the first `refresh`."""
        self._daemon, self._pools, self._clock = manager.daemon, manager.pools, manager.clock
        self._name = name
        self._wanted = wanted
        self._keys_name_addresses = keys_name_addresses
        self._is_complete = False
        """Whether `by_key` has all that earlier leaders have allocated."""
        self._changed: set[str] = set()
        """Keys that were allocated or released since the last `refresh` began."""
        self._away: dict[str, UnavailableAddresses] = {}
        self._emptied: set[str] = set()
        """Networks that the controller no longer needs, and could not delete yet."""
        self._sources: set[str] = set()
        """The controller's own pools, and others with wanted addresses, at the last `sync_pools`."""
        self._syncing = asyncio.Lock()

    def first(self, key: str) -> KeyAllocation | None:
        """The allocation of a key; one of them if it has several."""
        return next(iter(self._all(key)), None)

    def has_only(self, key: str, ip: AddressRange, network: str = DEFAULT_NETWORK) -> bool:
        """Whether a key has this address, and no other one."""
        return [held.is_at(ip, network) for held in self._all(key)] == [True]

    def away(self, network: str = DEFAULT_NETWORK) -> UnavailableAddresses:
        """The addresses of a network whose owners have not answered lately."""
        away = self._away.get(network)
        return away if away and self._clock.now() < away.until else UnavailableAddresses({})

    async def refresh(self) -> bool:
        """Reads all allocations of the controller. Returns whether all members have answered."""
        self._changed.clear()
        listing = await self._daemon.listing(label=f"{MANAGED_BY_LABEL}={self._name}", wait=ANSWER_S)
        silent = {member.name for member in listing.unanswered}
        self._is_complete |= not silent
        found: dict[str, list[KeyAllocation]] = {}
        for allocation in listing.allocations:
            if allocation.key not in self._changed:  # otherwise the answer may be older
                found.setdefault(allocation.key, []).append(_parsed(allocation))
        for key, before in self.by_key.items():
            if known := [held for held in before if key in self._changed or held.node in silent]:
                found.setdefault(key, []).extend(known)
        self.by_key = found
        return not silent

    async def find(self, key: str) -> None:
        """Asks all members for the allocations of one key."""
        allocations = (await self._daemon.lookup(key, partial=True, wait=ANSWER_S)).allocations
        if found := [_parsed(allocation) for allocation in allocations if allocation.key == key]:
            self.by_key[key] = found

    async def allocate(
        self,
        key: str,
        ip: AddressRange,
        labels: Mapping[str, str] | None = None,
        network: str = DEFAULT_NETWORK,
        name: str | None = None,
    ) -> None:
        """
        Allocates exactly this address, with some more labels. If the key has it already, nothing changes.

        A preallocated address needs the `name` for which its pool keeps it.

        Raises:
            TakenError: somebody else has it, or its pool never gives it.
            UnavailableError: its owner cannot be reached, or it is held for a restore.
            RefusedError: the daemon cannot allocate any address for this key now.
        """
        if any(held.is_at(ip, network) for held in self._all(key)):
            return
        labels = {**(labels or {}), MANAGED_BY_LABEL: self._name}
        try:
            held = _parsed(await self._allocate(key, ip, network, labels, name))
        except RefusedError as error:
            reason = error.reason
            if reason == Reason.CONFLICT:
                await self.find(key)  # the key has another address, which the caller did not know
            elif error.cause == Cause.HELD:
                await self._pools.refresh()
                self._avoid([str(ip), *texts_of(self._pools.held(network))], network, error.detail)
                raise UnavailableError(reason, error.detail) from None
            elif reason == Reason.NOT_OWNER or (reason == Reason.NOT_READY and self._keys_name_addresses):
                # In the second case the owner is silent, and gossip has not noticed it yet.
                self._avoid(await self._ranges_of_owner(ip, network), network, error.detail)
                raise UnavailableError(reason, error.detail) from None
            elif reason in {Reason.IN_USE, Reason.EXHAUSTED} or error.cause == Cause.UNUSABLE_ADDRESS:
                raise TakenError(error.detail) from None
            raise
        self.by_key[key] = [held, *self._all(key)]
        self._changed.add(key)

    async def _allocate(
        self, key: str, ip: AddressRange, network: str, labels: Mapping[str, str], name: str | None
    ) -> Allocation:
        with suppress(NotFoundError, NoSuchPoolError):
            return await self._claim(key, ip, network, labels, name)
        await self.sync_pools()  # somebody has changed the pool
        return await self._claim(key, ip, network, labels, name)

    async def _claim(
        self, key: str, ip: AddressRange, network: str, labels: Mapping[str, str], name: str | None
    ) -> Allocation:
        addresses = format_range(ip.family, ip.addresses)
        claim = partial(
            self._daemon.claim, key, addresses, network=network, labels=labels, name=name, durable=True
        )
        if self._keys_name_addresses:
            return await claim(wait=KEY_S)
        with suppress(NotReadyError):
            return await claim(cluster_key=True, wait=KEY_S)
        # The daemon that may have the key is unreachable. The address itself is still unique.
        return await claim()

    async def _ranges_of_owner(self, ip: AddressRange, network: str) -> list[str]:
        """An address, and all other addresses of the member that owns it."""
        owner = (await self._daemon.lookup(ip.address, network=network, local=True)).owner
        owned = [run["range"] for run in await self._daemon.ring(network) if run["owner"] == owner]
        return [str(ip), *owned]

    def _avoid(self, texts: Iterable[str], network: str, why: str) -> None:
        """Adds ranges to `away`."""
        before = self.away(network)
        ranges = address_set([*texts, *texts_of(before.ranges)])
        self._away[network] = UnavailableAddresses(ranges, why, before.until or self._clock.now() + AWAY_S)

    async def keep(self, key: str, ip: AddressRange, network: str = DEFAULT_NETWORK) -> None:
        """Makes this the only address of a key. Raises as `allocate` and `release`."""
        others = [held for held in self._all(key) if not held.is_at(ip, network)]
        if len(others) < len(self._all(key)):
            with suppress(RefusedError):  # the key has this address. `has_only` shows that more is left
                await self._release(key, others)
        else:
            with suppress(RefusedError):  # an allocation in another network is no obstacle
                await self._release(key, [held for held in others if held.network != network])
            await self._release(key, [held for held in others if held.network == network])
            await self.allocate(key, ip, network=network)

    async def release(self, key: str) -> None:
        """Releases the address of a key, if it has one. Raises RefusedError if its daemon does not answer."""
        if key not in self.by_key and not self._is_complete:
            await self.find(key)
        await self._release(key, self._all(key))

    def forget(self, key: str) -> None:
        """Drops a key that cannot be released now. `refresh` finds it again when its daemon responds."""
        self.by_key.pop(key, None)

    async def _release(self, key: str, allocations: Iterable[KeyAllocation]) -> None:
        for held in allocations:
            try:
                await self._daemon.release(key, network=held.network, node=held.node, wait=ANSWER_S)
            except IncompleteError:
                raise RefusedError(Reason.NOT_READY, f"{held.node} does not answer") from None
            if left := [it for it in self.by_key.pop(key, ()) if not it.is_at(held.ip, held.network)]:
                self.by_key[key] = left
            self._changed.add(key)

    def _all(self, key: str) -> list[KeyAllocation]:
        return self.by_key.get(key, [])

    # The controller's own pools

    def unpooled(self) -> AddressSet:
        """The wanted addresses of the default network that are in no pool yet."""
        left = self._wanted().get(DEFAULT_NETWORK, {})
        for table in self._pools.tables.values():
            if left and _network(table) == DEFAULT_NETWORK:
                left = without(left, _ranges(table))
        return left

    def depends_on(self, pool: str) -> bool:
        """Whether `sync_pools` may have work after a pool was created, changed or deleted."""
        table = self._pools.tables.get(pool)
        if table is None or pool in self._sources:
            return pool in self._sources
        wanted = self._wanted().get(_network(table), {})
        return _managed_by(table) == self._name or without(wanted, _ranges(table)) != wanted

    async def sync_pools(self) -> None:
        """
        Creates, changes and deletes the controller's pools and networks, until all wanted addresses have one.

        Addresses that another pool has stay there. Raises RefusedError if the members do not agree.
        """
        async with self._syncing:
            await self.refresh_pools()
            wanted = self._wanted()
            self._sources.clear()
            networks: dict[str, dict[str, Table]] = {
                network: {} for network in (DEFAULT_NETWORK, *wanted, *sorted(self._emptied))
            }
            for name, table in self._pools.tables.items():
                networks.setdefault(_network(table), {})[name] = table
            refusals = []
            for network, tables in networks.items():
                try:
                    await self._sync_network(network, tables, wanted.get(network, {}))
                except RefusedError as error:  # the other networks must not wait for this one
                    refusals.append(error)
            if refusals:
                raise refusals[0]

    async def _sync_network(self, network: str, tables: Mapping[str, Table], left: AddressSet) -> None:
        """As `sync_pools`, for one network with these pools."""
        is_default = network == DEFAULT_NETWORK
        own = next((name for name, table in tables.items() if _managed_by(table) == self._name), None)
        own = own or self._unused_name(self._name if is_default else network)
        others = {name: table for name, table in tables.items() if name != own}
        is_needed = bool(left)
        self._sources.add(own)
        for name, table in others.items():
            if left and (rest := without(left, _ranges(table))) != left:
                self._sources.add(name)
                left = rest
        await self._set_ranges(own, network, left)
        if is_needed or is_default or own in self._pools.tables:
            return
        # COMPAT(0.1.0, stored): its controller created a pool for names in each of its networks.
        is_ours = own in tables or others or network in self._emptied
        if is_ours and {*map(_managed_by, others.values())} <= {f"{self._name}-names"}:
            self._emptied.add(network)
            with suppress(RefusedError):  # a key is left. The next call tries again
                for name in others:
                    await self._pools.delete(name)
                await self._daemon.delete_network(network)
                self._emptied.discard(network)

    def _unused_name(self, wanted: str) -> str:
        """A name for a new pool: the wanted one, or another one if somebody else uses it."""
        names = itertools.chain([wanted], (f"{wanted}-{number}" for number in itertools.count(2)))
        return next(name for name in names if name not in self._pools.tables)

    async def _set_ranges(self, pool: str, network: str, ranges: AddressSet) -> None:
        """Gives a pool of the controller these addresses. It keeps others that are in use."""
        before = self._pools.tables.get(pool)
        old = _ranges(before) if before else {}
        if without(ranges, old):
            await self._put(pool, network, address_set([*texts_of(ranges), *texts_of(old)]))
        if without(old, ranges):
            with suppress(RefusedError):  # an address is in use. The next call tries again
                await (self._put(pool, network, ranges) if ranges else self._pools.delete(pool))

    async def _put(self, pool: str, network: str, ranges: AddressSet) -> None:
        """Only requests for exactly one address can use the pool, and no address is set aside."""
        table = {
            "name": pool,
            "ranges": texts_of(ranges),
            "labels": {MANAGED_BY_LABEL: self._name},
            "manual": True,
            "gateway": "none",
            "set_aside": False,
            "cooldown": 0,
            "network": network,
        }
        await self._pools.put(pool, table)

    async def refresh_pools(self) -> None:
        """Reads the pools. Raises RefusedError if the daemon has never been ready."""
        await self._pools.refresh()
        if not self._pools.cluster:
            raise RefusedError(Reason.NOT_READY, "the daemon is starting")


def _parsed(allocation: Allocation) -> KeyAllocation:
    block = allocation.addresses[0].block
    start = int(block.network_address)
    ip = AddressRange(Family(block.version), Range(start, start + block.num_addresses))
    return KeyAllocation(ip, allocation.node or "", allocation.network)


def _ranges(table: Table) -> AddressSet:
    return address_set(entry if isinstance(entry, str) else entry["range"] for entry in table["ranges"])


def _network(table: Table) -> str:
    return str(table.get("network", DEFAULT_NETWORK))


def _managed_by(table: Table) -> str:
    """The controller that has created a pool; empty if none has."""
    return str((table.get("labels") or {}).get(MANAGED_BY_LABEL, ""))
