"""
Tells the controllers that write pools or choose addresses which addresses WeaveReservations cover.

A client that waits for an address gets one as soon as a pool has it. A change that adds addresses to a pool
must therefore reserve them too, because a second change would come too late.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable
from contextlib import suppress

from weaveipam.config.pool_definition import PoolDefinition
from weaveipam.controller.address_set import AddressSet, address_set, texts_of, union_of
from weaveipam.controller.manager import Controller
from weaveipam.controller.pools.reservations import RESERVATIONS
from weaveipam.controller.pools.spec import addresses_in, network_of_pool
from weaveipam.core.protocol.values import DEFAULT_NETWORK
from weaveipam.kube.client import Object
from weaveipam.kube.informer import Key, Source


class ReservedAddresses:
    """
    The addresses of all valid WeaveReservations. Create it before the controller waits for its informers.

    It is empty unless `Manager.has_reservations`.
    """

    def __init__(self, controller: Controller) -> None:
        self.subscribers: list[Callable[[], object]] = []
        """The functions to call when a reservation has been created, edited or deleted."""
        self._kept = controller.manager.pools.kept
        self._specs: dict[Key, Object] = {}
        self._by_network: dict[str, AddressSet] | None = None
        if controller.manager.has_reservations:
            informer = controller.informer(Source(RESERVATIONS))
            controller.watch(informer, lambda key: self._note(key, informer.objects.get(key)))

    def in_network(self, network: str) -> AddressSet:
        """Returns the reserved addresses of a network, whether or not they are in a pool."""
        if self._by_network is None:
            self._by_network = self._parse()
        return self._by_network.get(network, AddressSet())

    def skipped_in(self, network: str, ranges: AddressSet) -> AddressSet:
        """
        Returns the addresses of a group's range or a machine pool that only an exact request can get.

        Unlike a pool's `reserve`, a WeaveReservation counts even if it covers all of `ranges`.
        """
        return self._kept.within(network, ranges) | (ranges & self.in_network(network))

    def added_to(self, table: PoolDefinition) -> PoolDefinition:
        """Returns a pool's table with the reserved addresses of its ranges added to `reserve`."""
        with suppress(ValueError):  # the daemon explains what is wrong
            if table and (share := addresses_in([table]) & self.in_network(network_of_pool(table))):
                return {**table, "reserve": [*table.get("reserve", ()), *texts_of(share)]}
        return table

    def _note(self, key: Key, item: Object | None) -> None:
        before = self._specs.pop(key, None)
        if item is not None:
            self._specs[key] = item["spec"]
        if self._specs.get(key) == before:
            return
        self._by_network = None
        for subscriber in self.subscribers:
            subscriber()

    def _parse(self) -> dict[str, AddressSet]:
        parts: defaultdict[str, list[AddressSet]] = defaultdict(list)
        for spec in self._specs.values():
            with suppress(ValueError):  # the reservation's own condition reports this
                parts[spec.get("network") or DEFAULT_NETWORK].append(address_set(spec["addresses"]))
        return {network: union_of(*sets) for network, sets in parts.items()}
