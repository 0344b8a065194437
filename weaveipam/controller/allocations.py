"""
The addresses that one part of the controller has allocated at the daemons, for example those of claims.

Each user has a key that is the same one at every daemon. So nobody else gets its address: no pod, no virtual
machine, and no object that another controller serves at the same time.

While the daemon that may have a key is away, the key is allocated at the daemon on this host only. So a key
can have several allocations for a while, until `keep` or `release` is called for it. These can also be in
different networks.
"""

from __future__ import annotations

import asyncio
import itertools
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from typing import Any, NamedTuple

from weaveipam.client.blocking import Client as Daemon
from weaveipam.client.blocking import path_of, query_of
from weaveipam.client.errors import RefusedError
from weaveipam.controller.cluster_pools import ClusterPools
from weaveipam.controller.free_list import AddressRange
from weaveipam.controller.pools.spec import AddressSet, Table, places_of, texts_of, without
from weaveipam.core.protocol.requests import Reason
from weaveipam.core.protocol.values import DEFAULT_NETWORK

MANAGED_BY = "weaveipam.io/managed-by"
"""The label by which a part of the controller recognises its pool and its allocations."""
ANSWER_S = 8.0
"""Seconds that the members have to answer."""
AWAY_S = 5.0
"""Seconds until a daemon that could not be reached is asked for addresses again."""
KEY_S = 0.5
"""Seconds to wait for the daemon that may have a key. After that, it is allocated on this host only."""


class TakenError(Exception):
    """The address cannot be had. Another one may be free."""


class AwayError(RefusedError):
    """The owner of the address cannot be reached. `Allocations.away` has all its addresses."""


class Away(NamedTuple):
    """Addresses whose owners cannot be reached."""

    ranges: AddressSet
    why: str = ""
    """Names an owner, and says what to do."""
    until: float = 0.0
    """Seconds on the monotonic clock: when the owners are tried again."""


class KeyAllocation(NamedTuple):
    """The allocation of a key."""

    ip: AddressRange
    node: str
    """The daemon that has it; empty for the one on this host."""
    network: str = DEFAULT_NETWORK

    def is_at(self, ip: AddressRange, network: str) -> bool:
        """Whether it has this address in this network."""
        return (self.ip, self.network) == (ip, network)


class Allocations:
    """
    The allocations of one part of the controller, as they were last seen.

    Args:
        daemon: On this host.
        part: Such as `claims`. It is also the name of the pool for addresses that no other pool has.
        wanted: Returns the addresses of all pool objects in the default network.
        apart: Returns those in other networks, by network. `cover` creates and deletes these networks.
        keys_name_addresses: Whether each key is only ever used for one address. Then no other daemon is
            asked whether it has the key.
    """

    def __init__(
        self,
        daemon: Daemon,
        part: str,
        wanted: Callable[[], AddressSet],
        *,
        apart: Callable[[], Mapping[str, AddressSet]] = dict,
        keys_name_addresses: bool = False,
    ) -> None:
        self._keys_name_addresses = keys_name_addresses
        self.held: dict[str, KeyAllocation] = {}
        """By key. Until the first `look`, it is empty."""
        self._more: dict[str, list[KeyAllocation]] = {}
        """Further allocations of the keys in `held`, at other daemons."""
        self._is_complete = False
        """Whether `held` has all that earlier controllers have allocated."""
        self._changed: set[str] = set()
        """Keys that were allocated or released since the last `look` began."""
        self._away: dict[str, Away] = {}
        self._emptied: set[str] = set()
        """Networks that this part no longer needs, and could not delete yet."""
        self._daemon = daemon
        self._part = part
        self._wanted = wanted
        self._apart = apart
        self._pools = ClusterPools(daemon)
        self._covering = asyncio.Lock()

    @property
    def away(self) -> Away:
        """The addresses of the default network that are not worth trying now."""
        return self.away_in(DEFAULT_NETWORK)

    def away_in(self, network: str) -> Away:
        """The addresses of a network that are not worth trying now."""
        away = self._away.get(network)
        return away if away and time.monotonic() < away.until else Away({})

    async def cover(self) -> None:
        """
        Creates or changes this part's pools, so that the addresses of all pool objects can be allocated.

        Addresses that another pool has stay there. Raises RefusedError if the members do not agree.
        """
        async with self._covering:
            await self._read_pools()
            wanted = {DEFAULT_NETWORK: self._wanted(), **self._apart()}
            networks: dict[str, dict[str, Table]] = {
                network: {} for network in (*wanted, *sorted(self._emptied))
            }
            for name, table in self._pools.tables.items():
                networks.setdefault(_network(table), {})[name] = table
            refusals = []
            for network, tables in networks.items():
                try:
                    await self._cover(network, tables, wanted.get(network, {}))
                except RefusedError as error:  # the other networks must not wait for this one
                    refusals.append(error)
            if refusals:
                raise refusals[0]

    async def _cover(self, network: str, tables: Mapping[str, Table], left: AddressSet) -> None:
        """As `cover`, for one network with these pools."""
        is_default = network == DEFAULT_NETWORK
        own = next((name for name, table in tables.items() if _manager(table) == self._part), None)
        own = own or self._unused(self._part if is_default else network)
        others = {name: table for name, table in tables.items() if name != own}
        is_needed = bool(left)
        for table in others.values():
            left = without(left, _places(table))
        await self._set(own, network, left)
        if is_needed or is_default or own in self._pools.tables:
            return
        # An earlier release has created a pool for names in each network of this part.
        is_ours = own in tables or others or network in self._emptied
        if is_ours and {*map(_manager, others.values())} <= {f"{self._part}-names"}:
            self._emptied.add(network)
            with suppress(RefusedError):  # a key is left. The next call tries again
                for name in others:
                    await self._pools.delete(name)
                await self._ask("DELETE", path_of("v1", "networks", network))
                self._emptied.discard(network)

    def _unused(self, wanted: str) -> str:
        """A name for a new pool: the wanted one, or another one if somebody else uses it."""
        names = itertools.chain([wanted], (f"{wanted}-{number}" for number in itertools.count(2)))
        return next(name for name in names if name not in self._pools.tables)

    def uncovered(self) -> AddressSet:
        """The wanted addresses of the default network that were in no pool at the last `look` or `cover`."""
        left = self._wanted()
        for table in self._pools.tables.values():
            if left and _network(table) == DEFAULT_NETWORK:
                left = without(left, _places(table))
        return left

    async def _read_pools(self) -> None:
        await self._pools.look()
        if not self._pools.cluster:
            raise RefusedError(Reason.NOT_READY, "the daemon is starting")

    async def _set(self, name: str, network: str, ips: AddressSet) -> None:
        """Gives this part's pool these addresses. It keeps others that are in use."""
        before = self._pools.tables.get(name)
        old = _places(before) if before else {}
        if without(ips, old):
            both = places_of([*texts_of(ips), *texts_of(old)])
            await self._pools.put(name, _table(name, network, both, self._part))
        if without(old, ips):
            with suppress(RefusedError):  # an address is in use. The next call tries again
                if ips:
                    await self._pools.put(name, _table(name, network, ips, self._part))
                else:
                    await self._pools.delete(name)

    async def look(self) -> bool:
        """Reads all allocations of this part. Returns whether all members have answered."""
        await self._read_pools()
        self._changed.clear()
        query = query_of(label=f"{MANAGED_BY}={self._part}", wait=f"{ANSWER_S:g}")
        answer = await self._ask("GET", "/v1/cluster/allocations" + query)
        silent = {member["name"] for member in answer["unanswered"]}
        self._is_complete |= not silent
        found: dict[str, list[KeyAllocation]] = {}
        for allocation in answer["allocations"]:
            key = allocation["key"]
            if key not in self._changed:  # otherwise the answer may be older
                found.setdefault(key, []).append(_held(allocation))
        for key in self.held:
            if known := [held for held in self._all(key) if key in self._changed or held.node in silent]:
                found.setdefault(key, []).extend(known)
        self.held, self._more = {}, {}
        for key, allocations in found.items():
            self._note(key, allocations)
        return not silent

    def has_only(self, key: str, ip: AddressRange, network: str = DEFAULT_NETWORK) -> bool:
        """Whether a key has this address, and no other one."""
        return [held.is_at(ip, network) for held in self._all(key)] == [True]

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

    async def allocate(
        self,
        key: str,
        ip: AddressRange,
        labels: Mapping[str, str] | None = None,
        network: str = DEFAULT_NETWORK,
    ) -> None:
        """
        Allocates exactly this address, with some more labels. If the key has it already, nothing changes.

        Raises:
            TakenError: somebody else has it, or its pool never gives it.
            AwayError: its owner cannot be reached.
            RefusedError: the daemon cannot allocate any address for this key now.
        """
        if any(held.is_at(ip, network) for held in self._all(key)):
            return
        body: dict[str, Any] = {"key": key, "network": network, "address": ip.address, "durable": True}
        body["labels"] = {**(labels or {}), MANAGED_BY: self._part}
        if ip.addresses.size > 1:
            body["prefix_length"] = ip.family.bits - ip.addresses.size.bit_length() + 1
        try:
            held = _held(await self._allocate(body))
        except RefusedError as error:
            reason, _, detail = str(error).partition(": ")
            if reason == Reason.CONFLICT:
                await self.find(key)  # the key has another address, which the caller did not know
            elif reason == Reason.NOT_OWNER or (reason == Reason.NOT_READY and self._keys_name_addresses):
                # In the second case the owner is silent, and gossip has not noticed it yet.
                await self._avoid(ip, network, detail)
                raise AwayError(reason, detail) from None
            elif reason in _TAKEN or (reason == Reason.INVALID and detail.startswith(ip.address)):
                raise TakenError(detail) from None
            raise
        self._note(key, [held, *self._all(key)])
        self._changed.add(key)

    async def _allocate(self, body: Mapping[str, Any]) -> Any:
        try:
            return await self._allocate_anywhere(body)
        except RefusedError as error:
            if not str(error).startswith((Reason.NOT_FOUND, Reason.NO_SUCH_POOL)):
                raise
        await self.cover()  # somebody has changed the pool
        return await self._allocate_anywhere(body)

    async def _allocate_anywhere(self, body: Mapping[str, Any]) -> Any:
        target = "/v1/allocations" + query_of(wait=f"{KEY_S:g}")
        if self._keys_name_addresses:
            return await self._ask("POST", target, body)
        try:
            return await self._ask("POST", target, {**body, "cluster_key": True})
        except RefusedError as error:
            if not str(error).startswith(Reason.NOT_READY):
                raise
        return await self._ask("POST", "/v1/allocations", body)  # the daemon that may have the key is away

    async def _avoid(self, ip: AddressRange, network: str, why: str) -> None:
        """Adds all addresses of the member that owns this one to `away`."""
        query = query_of(network=network)
        owner = (await self._ask("GET", path_of("v1", "lookup", ip.address) + query))["owner"]
        runs = await self._ask("GET", "/v1/ring" + query)
        owned = (run["range"] for run in runs if run["owner"] == owner)
        before = self.away_in(network)
        ips = places_of([str(ip), *owned, *texts_of(before.ranges)])
        self._away[network] = Away(ips, why, before.until or time.monotonic() + AWAY_S)

    async def release(self, key: str) -> None:
        """Releases the address of a key, if it has one. Raises RefusedError if its daemon does not answer."""
        if key not in self.held and not self._is_complete:
            await self.find(key)
        await self._release(key, self._all(key))

    async def _release(self, key: str, allocations: Iterable[KeyAllocation]) -> None:
        for held in allocations:
            if held.node:
                query = query_of(node=held.node, network=held.network, wait=f"{ANSWER_S:g}")
                answer = await self._ask("DELETE", path_of("v1", "cluster", "allocations", key) + query)
                if answer["unanswered"]:
                    raise RefusedError(Reason.NOT_READY, f"{held.node} does not answer")
            else:
                await self._ask("DELETE", path_of("v1", "allocations", key) + query_of(network=held.network))
            self._note(key, [other for other in self._all(key) if not other.is_at(held.ip, held.network)])
            self._changed.add(key)

    async def find(self, key: str) -> None:
        """Asks all members for a key."""
        target = path_of("v1", "cluster", "lookup", key) + query_of(wait=f"{ANSWER_S:g}")
        allocations = (await self._ask("GET", target))["found"]
        if found := [_held(allocation) for allocation in allocations if allocation["key"] == key]:
            self._note(key, found)

    def _all(self, key: str) -> list[KeyAllocation]:
        return [self.held[key], *self._more.get(key, ())] if key in self.held else []

    def _note(self, key: str, allocations: Sequence[KeyAllocation]) -> None:
        """Notes all allocations of a key."""
        self.held.pop(key, None)
        self._more.pop(key, None)
        if allocations:
            self.held[key] = allocations[0]
        if allocations[1:]:
            self._more[key] = list(allocations[1:])

    async def _ask(self, method: str, target: str, body: object = None) -> Any:
        return await asyncio.to_thread(self._daemon.ask, method, target, body, ANSWER_S)


_TAKEN = (Reason.IN_USE, Reason.EXHAUSTED)


def _held(allocation: Mapping[str, Any]) -> KeyAllocation:
    address = allocation["addresses"][0]
    ((family, ranges),) = places_of([address["range"]]).items()
    return KeyAllocation(AddressRange(family, ranges[0]), allocation.get("node") or "", allocation["network"])


def _places(table: Table) -> AddressSet:
    return places_of(entry if isinstance(entry, str) else entry["range"] for entry in table["ranges"])


def _network(table: Table) -> str:
    return str(table.get("network", DEFAULT_NETWORK))


def _manager(table: Table) -> str:
    """The part of the controller that has created a pool; empty if none has."""
    return str((table.get("labels") or {}).get(MANAGED_BY, ""))


def _table(name: str, network: str, ips: AddressSet, part: str) -> Table:
    """The pool of a part: only requests for exactly one address get it, and none is set aside."""
    return {
        "name": name,
        "ranges": texts_of(ips),
        "labels": {MANAGED_BY: part},
        "manual": True,
        "gateway": "none",
        "set_aside": False,
        "cooldown": 0,
        "network": network,
    }
