"""
Represents the cluster's NetworkAttachmentDefinitions (NADs), and determines the network of each.

A NAD selects a weaveipam network with `ipam.network`, or with the `network_name` setting of whereabouts. If
the network in `network_name` does not exist, the NAD may fall back to the default network.

This module performs no I/O.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property

from cni.nad import NadIpam, read_nad
from weaveipam.config.pool_definition import PoolDefinition
from weaveipam.controller.address_set import AddressSet, union_of
from weaveipam.controller.pools.spec import addresses_in, network_of_pool, usable_in
from weaveipam.core.protocol.values import DEFAULT_NETWORK
from weaveipam.integrations.migration.range_index import RangeIndex
from weaveipam.kube.client import Kind, Object
from weaveipam.kube.informer import key_of
from weaveipam.kube.objects import only_identity

NADS = Kind("network-attachment-definitions", "k8s.cni.cncf.io", name="NetworkAttachmentDefinition")


@dataclass(frozen=True)
class Nad:
    """One `ipam` block of a NAD."""

    namespace: str
    name: str
    ipam: NadIpam

    def __str__(self) -> str:
        """Returns `NAMESPACE/NAME`, which is how Multus refers to the NAD in a pod's network status."""
        return f"{self.namespace}/{self.name}"

    @cached_property
    def addresses(self) -> AddressSet:
        """All addresses that the NAD's ranges can assign."""
        return union_of(*(AddressSet.of(family, part) for family, part in self.ipam.addresses))

    @property
    def is_rangeless(self) -> bool:
        """Whether the NAD is valid but specifies no ranges or pools. Its pods usually request static IPs."""
        return not (self.ipam.addresses or self.ipam.pools or self.ipam.error)


def reduce_nad(item: Object) -> Object:
    """Reduces a NAD object to its identifying metadata, with a `Nad` for each IPAM block under `ipam`."""
    return {**only_identity(item), "ipam": tuple(Nad(*key_of(item), ipam) for ipam in read_nad(item))}


def nads_in(items: Iterable[Object]) -> dict[Nad, Object]:
    """Returns the IPAM blocks of reduced NAD objects, oldest first, each mapped to its object."""
    oldest_first = sorted(items, key=lambda item: (item["metadata"]["creationTimestamp"], key_of(item)))
    return {nad: item for item in oldest_first for nad in item["ipam"]}


class NetworkIndex:
    """An index that finds the named owners of address ranges, such as pools or NADs, in each network."""

    def __init__(self) -> None:
        self._ranges: defaultdict[str, RangeIndex[str]] = defaultdict(RangeIndex)

    def add(self, network: str, addresses: AddressSet, owner: str) -> None:
        """Adds the ranges of an owner."""
        for family, parts in addresses.items():
            for part in parts:
                self._ranges[network].add(family, part, owner)

    def overlapping(self, network: str, addresses: AddressSet) -> list[str]:
        """Returns the sorted names of the owners that have any of these addresses."""
        index = self._ranges[network]
        matches = (index.overlapping(family, part) for family, parts in addresses.items() for part in parts)
        return sorted({owner for owners in matches for owner in owners})


class Layout:
    """
    A snapshot of the pools and NADs in each network.

    Args:
        nads: All NADs that use our IPAM plugin.
        pools: The definition of each pool, by name.
        networks: The names of the networks that exist.
        earlier: An earlier snapshot. The ranges of the pools that have not changed are not parsed again.
    """

    def __init__(
        self,
        nads: Iterable[Nad],
        pools: Mapping[str, PoolDefinition],
        networks: Collection[str],
        earlier: Layout | None = None,
    ) -> None:
        self.nads = [*nads]
        self.pools: dict[str, PoolDefinition] = {}
        self._index = NetworkIndex()
        self._addresses: dict[str, AddressSet] = {}
        for name, table in pools.items():
            if earlier is not None and earlier.pools.get(name) is table:
                self._add_pool(table, earlier.addresses_of([table]))
            else:
                self.note_pool(table)
        self.fallbacks: dict[str, Nad] = {}
        """The `network_name` values that fall back to the default network, each with a NAD that does so."""
        for nad in self.nads:
            name = nad.ipam.network_name
            if not name or name in networks or nad.ipam.network:
                continue
            if not nad.ipam.addresses or self.pools_in(DEFAULT_NETWORK, nad.addresses):
                self.fallbacks.setdefault(name, nad)

    def note_pool(self, table: PoolDefinition) -> None:
        """Records a new or widened pool."""
        self._add_pool(table, addresses_in([table]))

    def _add_pool(self, table: PoolDefinition, addresses: AddressSet) -> None:
        name = table["name"]
        self.pools[name], self._addresses[name] = table, addresses
        self._index.add(network_of_pool(table), addresses, name)

    def addresses_of(self, pools: Sequence[PoolDefinition]) -> AddressSet:
        """Returns all addresses of some of this snapshot's pools, including excluded addresses."""
        if len(pools) == 1:
            return self._addresses[pools[0]["name"]]
        return union_of(*(self._addresses[pool["name"]] for pool in pools))

    def pools_in(self, network: str, addresses: AddressSet) -> list[PoolDefinition]:
        """Returns the pools of a network that contain any of these addresses, sorted by name."""
        return [self.pools[name] for name in self._index.overlapping(network, addresses)]

    def promised_addresses(self, nad: Nad, claimant: PoolDefinition) -> AddressSet:
        """
        Returns the addresses that a NAD's pods need in order to start, so that `claimant` must not take them.

        These are the NAD's fixed addresses, and its last addresses of a family if `claimant` is for Services.
        Any other pool continues to serve the NAD's range.
        """
        fixed = union_of(*(AddressSet.of(family, part) for family, part in nad.ipam.fixed))
        if not claimant.get("services"):
            return fixed
        pools = self.pools_in(self.network_of(nad), nad.addresses)
        usable = nad.addresses & union_of(*(usable_in(pool) for pool in pools if not pool.get("services")))
        remaining = usable - addresses_in([claimant])
        return fixed | AddressSet({family: usable[family] for family in usable if family not in remaining})

    def network_of(self, nad: Nad) -> str:
        """Returns the network in which the pods of a NAD get addresses, once its pool exists."""
        if nad.ipam.network:
            return nad.ipam.network
        if nad.ipam.network_name in self.fallbacks:
            return DEFAULT_NETWORK
        return nad.ipam.network_name or DEFAULT_NETWORK
