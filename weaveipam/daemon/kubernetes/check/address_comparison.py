"""
Compares the addresses that Kubernetes reports with the allocations of all daemons.

A `Use` states that one pod or Service has one address. The comparison finds addresses that have conflicting
uses, and addresses that are in use without being allocated.

Separate weaveipam networks may use the same range, so the same address in two networks is not a conflict.
Kubernetes knows nothing about those networks, so the network of a pod's address is inferred, in this order:

1. The network of the pod's own allocation.
2. A network in which other pods with the same NetworkAttachmentDefinition (NAD) have allocations.
3. The default network, if no such pod has an allocation.

This module performs no I/O.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator
from typing import NamedTuple

from ring.address import Family, Range, meeting, subtract, union
from weaveipam.core.protocol.values import DEFAULT_NETWORK, Allocation, Pool
from weaveipam.daemon.kubernetes.check.address_users import Use


class Suspect(NamedTuple):
    """An address that appears to be a duplicate IP, or to be in use without an allocation."""

    network: str
    uses: tuple[Use, ...]
    is_allocated: bool
    """Whether the address is allocated or reserved."""


def is_duplicate(uses: Collection[Use]) -> bool:
    """Returns whether these uses of one address conflict, that is, whether they may not share it."""
    return len({use.user for use in uses}) > 1 and not all(use.is_inherited for use in uses)


class AddressComparison:
    """
    One comparison of the addresses in use with the allocations.

    Call `add_use` for every use first, then `add_allocation` for every allocation, and finally `suspects`.
    """

    def __init__(self, pools: Iterable[Pool]) -> None:
        ranges: dict[Family, dict[str, list[Range]]] = {family: defaultdict(list) for family in Family}
        reserved: dict[tuple[str, Family], list[Range]] = defaultdict(list)
        for pool in pools:
            for part in pool.ranges:
                reserved[pool.network, part.family] += part.reserved
                gateway = () if part.gateway is None else (Range(part.gateway, part.gateway + 1),)
                ranges[part.family][pool.network] += subtract((part.range,), (*part.excluded, *gateway))
        self._reserved = {ring: union(parts) for ring, parts in reserved.items()}
        """
        The reserved ranges, by network and family.

        Reserved addresses need no allocation, because `weaveipam import` reserves the addresses that another
        IPAM still assigns.
        """
        self._ranges = {
            family: {network: union(parts) for network, parts in by_network.items()}
            for family, by_network in ranges.items()
        }
        self._all_ranges = {
            family: union(part for parts in by_network.values() for part in parts)
            for family, by_network in ranges.items()
        }
        self._uses: dict[Family, dict[int, tuple[Use, ...]]] = {family: {} for family in Family}
        self._sorted_addresses: dict[Family, list[int]] = {}
        self._allocated: dict[tuple[str, Family], set[int]] = defaultdict(set)
        """The addresses in use that are allocated, by network and family."""
        self._network_of: dict[Use, str] = {}
        self._networks_of_nad: dict[str, set[str]] = defaultdict(set)

    @property
    def is_empty(self) -> bool:
        """Whether none of the addresses in use belongs to a pool."""
        return not any(self._uses.values())

    def add_use(self, use: Use) -> None:
        """Records that a pod or Service uses an address. Addresses outside all pools are ignored."""
        if meeting(self._all_ranges[use.family], Range(use.address, use.address + 1)):
            uses = self._uses[use.family]
            uses[use.address] = (*uses.get(use.address, ()), use)

    def add_allocation(self, allocation: Allocation) -> None:
        """Records an allocation from any daemon, and assigns its pod's addresses to its network."""
        if not self._sorted_addresses:
            self._sorted_addresses = {family: sorted(uses) for family, uses in self._uses.items()}
        labels, network = dict(allocation.labels), allocation.network
        pod = f"{labels.get('namespace')}/{labels['pod']}" if "pod" in labels else ""
        for part in allocation.client_addresses:
            used = self._sorted_addresses[part.family]
            for address in used[bisect_left(used, part.range.start) : bisect_left(used, part.range.stop)]:
                self._allocated[network, part.family].add(address)
                for use in self._uses[part.family][address]:
                    # A VM's allocation is labelled only with the first pod that requested it.
                    is_own_allocation = use.name == pod or bool(use.shared_as and allocation.shared)
                    if is_own_allocation and not use.is_service:
                        self._network_of[use] = network
                        self._networks_of_nad[use.nad].add(network)

    def suspects(self) -> Iterator[Suspect | None]:
        """
        Yields a suspect for each problematic address, and None for each correct one.

        The None values let the caller yield to the event loop regularly.
        """
        for family, by_address in self._uses.items():
            for address, uses in by_address.items():
                by_network: dict[str, list[Use]] = defaultdict(list)
                for use in uses:
                    by_network[self._infer_network(use)].append(use)
                by_network.pop("", None)
                for network, network_uses in by_network.items():
                    reserved = meeting(self._reserved.get((network, family), ()), Range(address, address + 1))
                    is_allocated = bool(reserved) or address in self._allocated[network, family]
                    is_fine = is_allocated and not is_duplicate(network_uses)
                    yield None if is_fine else Suspect(network, tuple(network_uses), is_allocated)

    def _infer_network(self, use: Use) -> str:
        """Returns the network of a use, or "" if no pool in the inferred network contains the address."""
        if use in self._network_of:
            return self._network_of[use]
        nad_networks = () if use.is_service else sorted(self._networks_of_nad[use.nad])
        for network in nad_networks or (DEFAULT_NETWORK,):
            if meeting(self._ranges[use.family].get(network, ()), Range(use.address, use.address + 1)):
                return network
        return ""
