"""
Finds the addresses that pools keep out of automatic allocation, for controllers whose ranges overlap them.

The controllers of ServiceGroups and machine claims allocate the exact address that they have chosen. The
daemons therefore cannot tell that the choice was automatic, and the controllers must skip these addresses.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from ring.address import Range
from weaveipam.config.pool_definition import PoolDefinition
from weaveipam.config.pools import parse_pool
from weaveipam.controller.address_set import AddressSet, union_of
from weaveipam.controller.pools.spec import addresses_in, network_of_pool


class _Kept(NamedTuple):
    reserved: AddressSet
    assigned: AddressSet
    """The gateways and the preallocated addresses."""
    disabled: AddressSet


class KeptAddresses:
    """A view of some pools' tables, by name. Call `forget` whenever one of them changes."""

    def __init__(self, tables: Mapping[str, PoolDefinition]) -> None:
        self._tables = tables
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
            names = [name for name, table in self._tables.items() if network_of_pool(table) == network]
            self._by_pool |= {
                name: _kept_by(self._tables[name]) for name in names if name not in self._by_pool
            }
            self._by_network[network] = _Kept(
                union_of(*(self._by_pool[name].reserved for name in names)),
                union_of(*(self._by_pool[name].assigned for name in names)),
                union_of(*(self._by_pool[name].disabled for name in names)),
            )
        return self._by_network[network]


def _kept_by(table: PoolDefinition) -> _Kept:
    pool = parse_pool(table)
    assigned = [(entry.family, entry.address) for entry in pool.preallocations]
    assigned += [(part.family, part.gateway) for part in pool.ranges if part.gateway is not None]
    return _Kept(
        union_of(*(AddressSet.of(part.family, it) for part in pool.ranges for it in part.reserved)),
        union_of(*(AddressSet.of(family, Range(address, address + 1)) for family, address in assigned)),
        addresses_in([table]) if pool.disabled else AddressSet(),
    )
