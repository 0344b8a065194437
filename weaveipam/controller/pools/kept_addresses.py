"""
Finds the addresses that pools keep out of automatic allocation, for controllers whose ranges overlap them.

The controllers of ServiceGroups and machine claims allocate the exact address that they have chosen. The
daemons therefore cannot tell that the choice was automatic, and the controllers must skip these addresses.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import NamedTuple

from ring.address import Family
from weaveipam.controller.address_set import AddressSet, union_of
from weaveipam.core.protocol.kept_out import kept_out
from weaveipam.core.protocol.values import Pool


class _Kept(NamedTuple):
    reserved: AddressSet
    assigned: AddressSet
    """The gateways and the preallocated addresses."""
    disabled: AddressSet


class KeptAddresses:
    """Combines what the pools of a network keep out. Call `forget` whenever a pool changes."""

    def __init__(self, pools_in: Callable[[str], Iterable[Pool]]) -> None:
        self._pools_in = pools_in
        """Returns the pools of a network."""
        self._by_pool: dict[str, _Kept] = {}
        self._by_network: dict[str, _Kept] = {}

    def forget(self, pool: str) -> None:
        """Discards the cached results that depend on a pool."""
        self._by_pool.pop(pool, None)
        self._by_network.clear()

    def within(self, network: str, ranges: AddressSet) -> AddressSet:
        """
        Returns the addresses that must not be chosen automatically from a group's range or a machine pool.

        If all of `ranges` is reserved, the reservation serves to keep pods out of it, and does not count. If
        all of it is in disabled pools, they do not count either, so that the daemon explains the problem.
        """
        kept = self._in_network(network)
        partial = [addresses for addresses in (kept.reserved, kept.disabled) if not ranges <= addresses]
        return union_of(*(ranges & addresses for addresses in (kept.assigned, *partial)))

    def _in_network(self, network: str) -> _Kept:
        if network not in self._by_network:
            pools = [self._of_pool(pool) for pool in self._pools_in(network)]
            self._by_network[network] = _Kept(
                union_of(*(kept.reserved for kept in pools)),
                union_of(*(kept.assigned for kept in pools)),
                union_of(*(kept.disabled for kept in pools)),
            )
        return self._by_network[network]

    def _of_pool(self, pool: Pool) -> _Kept:
        if pool.name not in self._by_pool:
            by_family = [(family, kept_out(pool, family)) for family in Family]
            self._by_pool[pool.name] = _Kept(
                AddressSet({family: kept.reserved for family, kept in by_family}),
                union_of({family: (*kept.gateways, *kept.preallocated) for family, kept in by_family}),
                union_of(*({part.family: [part.range]} for part in pool.ranges if pool.disabled)),
            )
        return self._by_pool[pool.name]
