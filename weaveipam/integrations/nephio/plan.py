"""
Models the prefixes and addresses of a k8s-ipam network instance, as the daemons store them.

A network instance is an isolated address space with nested prefixes. An `InstancePlan`, or *plan*, is an
indexed snapshot of those prefixes. It does not contain addresses, which are fetched from the daemons on
demand. The *owner* of a prefix or an address is the claim that requested it. This module performs no I/O.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right, insort
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from ipaddress import IPv4Address, IPv6Address, ip_address, ip_network
from itertools import islice
from typing import TypeAlias

from ring.address import Range, spliced, subtract
from weaveipam.core.protocol.nesting import PrefixKind
from weaveipam.core.protocol.selectors import Selector
from weaveipam.integrations.nephio import names
from weaveipam.integrations.nephio.values import GATEWAY_LABEL, Block, Holding, InstanceName, Owner

Ip: TypeAlias = IPv4Address | IPv6Address

SELECTORS_MAX = 1024
"""The most selectors for which a plan caches the matching prefixes."""
COPIED_ENTRIES_MAX = 16
"""The most entries of each cache that `InstancePlan.changed` copies to the new plan."""


@dataclass(frozen=True)
class PlanPrefix:
    """A prefix in a network instance, which is stored as a pool with a kind."""

    pool: str
    kind: PrefixKind
    block: Block
    labels: Mapping[str, str]
    """The labels as the daemons store them."""

    @cached_property
    def owner(self) -> Owner:
        """The prefix's owner. A manually created pool gets a placeholder owner, for use in messages."""
        return names.owner_in(self.labels) or Owner("Pool", "", self.pool)

    @property
    def own_address(self) -> Ip | None:
        """
        The address that a network prefix reserves for itself, or None.

        For a prefix that was written as 10.0.1.1/24, this is 10.0.1.1. A prefix that was written without host
        bits reserves its first usable address, but only if it has the gateway label. If k8s-ipam has made the
        network address the gateway, the host part is stored as 0.
        """
        if self.kind is not PrefixKind.NETWORK or self.block.num_addresses <= 2:  # noqa: PLR2004 - a point-to-point link
            return None
        host = int(self.labels.get(names.HOST, -1))
        if 0 <= host < self.block.num_addresses - 1:
            return self.block[host]
        return self.block[1] if self.labels.get(GATEWAY_LABEL) == "true" else None

    @property
    def own_gateway(self) -> Ip | None:
        """`own_address` if the prefix has the gateway label, and otherwise None."""
        return self.own_address if self.labels.get(GATEWAY_LABEL) == "true" else None

    @property
    def gateway(self) -> Ip | None:
        """The network's gateway: `own_gateway`, or else the address of a claim with the gateway label."""
        claimed = self.labels.get(names.GATEWAY)
        return self.own_gateway or (None if claimed is None else self.block[int(claimed)])

    def reserves(self, address: Ip) -> bool:
        """Returns whether a network prefix reserves an address as its network, broadcast or own address."""
        if self.kind is not PrefixKind.NETWORK or self.block.num_addresses <= 2:  # noqa: PLR2004 - a point-to-point link
            return False
        is_broadcast = isinstance(address, IPv4Address) and address == self.block[-1]
        return is_broadcast or address in {self.block[0], self.own_address}

    def __str__(self) -> str:
        return f"{self.kind} {self.block} of {self.owner}"


@dataclass(frozen=True)
class Address:
    """
    An allocated address in a network instance.

    It is a claim's own address, a reference to another claim's address, or an allocation that a client of the
    daemon has made without the planner.
    """

    key: str
    node: str
    block: Block
    labels: Mapping[str, str]
    """The labels as the daemons store them."""

    @property
    def owner(self) -> Owner | None:
        """The owner of the claim, or None if no planner created the allocation."""
        return names.owner_in(self.labels)

    @property
    def is_reference(self) -> bool:
        """Whether the allocation is a dummy that only refers to another owner's address."""
        return names.REFERS in self.labels

    @property
    def ip(self) -> Ip:
        """The address that the owner uses. For a reference, this is the address that it refers to."""
        return ip_address(self.labels[names.REFERS]) if self.is_reference else self.block[0]

    def __str__(self) -> str:
        return f"address {self.ip} of {self.owner or f'the key {self.key}'}"


def covers(outer: Block, inner: Block) -> bool:
    """Returns whether `outer` contains all of `inner`."""
    return inner.prefixlen >= outer.prefixlen and inner.network_address in outer


def order(block: Block) -> tuple[int, int, int]:
    """Returns a sort key that orders blocks by family and address, with outer blocks first."""
    return block.version, int(block.network_address), block.prefixlen


def _sort_key(prefix: PlanPrefix) -> tuple[int, int, int]:
    return order(prefix.block)


def range_of(block: Block) -> Range:
    """Converts a block to a range of integers."""
    return Range(int(block.network_address), int(block.network_address) + block.num_addresses)


class InstancePlan:
    """A snapshot of one network instance's prefixes, indexed by pool name and by address."""

    def __init__(self, instance: InstanceName, prefixes: Iterable[PlanPrefix]) -> None:
        self.instance = instance
        self.prefixes = sorted(prefixes, key=_sort_key)
        self._by_pool = {prefix.pool: prefix for prefix in self.prefixes}
        self._by_block = {order(prefix.block): prefix for prefix in self.prefixes}
        self._lengths = sorted({prefix.block.prefixlen for prefix in self.prefixes}, reverse=True)
        self._matching: dict[Selector, list[PlanPrefix]] = {}
        self._gaps: dict[Block, tuple[Range, ...]] = {}
        """The cached results of `gaps`."""

    def changed(self, removed: Sequence[PlanPrefix], new: Sequence[PlanPrefix]) -> InstancePlan:
        """
        Returns a copy of the plan without the prefixes in `removed`, and with those in `new`.

        The indexes are copied and updated, rather than rebuilt.
        """
        plan = InstancePlan(self.instance, ())
        plan.prefixes = self.prefixes.copy()
        plan._by_pool, plan._by_block = self._by_pool.copy(), self._by_block.copy()
        plan._lengths = sorted({*self._lengths, *(prefix.block.prefixlen for prefix in new)}, reverse=True)
        plan._gaps = {} if removed else dict(islice(self._gaps.items(), COPIED_ENTRIES_MAX))
        recent = islice(reversed(self._matching.items()), COPIED_ENTRIES_MAX)
        plan._matching = {selector: [*prefix_list] for selector, prefix_list in recent}
        for prefix in removed:
            plan._remove(prefix)
        for prefix in new:
            plan._add(prefix)
        return plan

    def _remove(self, prefix: PlanPrefix) -> None:
        del self._by_pool[prefix.pool], self._by_block[_sort_key(prefix)]
        for prefix_list in (self.prefixes, *self._matching.values()):
            index = bisect_left(prefix_list, _sort_key(prefix), key=_sort_key)
            if index < len(prefix_list) and prefix_list[index] is prefix:
                del prefix_list[index]

    def _add(self, prefix: PlanPrefix) -> None:
        self._by_pool[prefix.pool] = self._by_block[_sort_key(prefix)] = prefix
        insort(self.prefixes, prefix, key=_sort_key)
        for selector, prefix_list in self._matching.items():
            if selector.matches(self.labels_of(prefix)):
                insort(prefix_list, prefix, key=_sort_key)
        for block, gaps in self._gaps.items():
            if block != prefix.block and covers(block, prefix.block):
                self._gaps[block], _ = spliced(gaps, [range_of(prefix.block)], ())

    @cached_property
    def digest(self) -> str:
        """A hash that changes whenever any prefix changes."""
        return names.digest([(str(prefix), prefix.labels) for prefix in self.prefixes])

    def of(self, owner: Owner) -> PlanPrefix | None:
        """Returns an owner's prefix, or None."""
        return self._by_pool.get(names.pool_of(self.instance, owner))

    def at(self, block: Block) -> PlanPrefix | None:
        """Returns the prefix that is exactly this block, or None."""
        return self._by_block.get(order(block))

    def enclosing(self, place: Block | Ip) -> list[PlanPrefix]:
        """Returns the larger prefixes that contain a block or an address, starting with the direct parent."""
        block = ip_network(place)
        blocks = (block.supernet(new_prefix=length) for length in self._lengths if length < block.prefixlen)
        return [prefix for outer in blocks if (prefix := self.at(outer))]

    def inside(self, block: Block) -> list[PlanPrefix]:
        """Returns the smaller prefixes inside a block, with outer ones first."""
        last = (block.version, range_of(block).stop - 1, block.max_prefixlen)
        low, high = (bisect_right(self.prefixes, place, key=_sort_key) for place in (order(block), last))
        return self.prefixes[low:high]

    def gaps(self, block: Block) -> tuple[Range, ...]:
        """Returns the parts of a block that no smaller prefix covers, as sorted, disjoint ranges."""
        if block not in self._gaps:
            inner = (range_of(prefix.block) for prefix in self.inside(block))
            self._gaps[block] = subtract([range_of(block)], inner)
        return self._gaps[block]

    def is_filled(self, prefix: PlanPrefix) -> bool:
        """Returns whether a prefix is completely covered by its child prefixes."""
        return not self.gaps(prefix.block)

    def without(self, removed: PlanPrefix) -> InstancePlan:
        """Returns the plan that would remain after deleting a prefix and everything inside it."""
        return InstancePlan(
            self.instance, (other for other in self.prefixes if not covers(removed.block, other.block))
        )

    def labels_of(self, prefix: PlanPrefix) -> dict[str, str]:
        """
        Returns the labels of a prefix that selectors see.

        The gateway label is omitted, because it describes a single address rather than the prefix.
        """
        labels = names.user_labels(prefix.labels)
        labels.pop(GATEWAY_LABEL, None)
        return labels | names.system_labels(self.instance, prefix.owner, prefix.kind, prefix.block)

    def labels_of_address(self, address: Address) -> dict[str, str]:
        """
        Returns the labels of an address that selectors see, including those of its parent prefix.

        The result is empty if no planner created the allocation.
        """
        enclosing, owner, kind = self.enclosing(address.ip), address.owner, address.labels.get(names.KIND, "")
        if not enclosing or owner is None or kind not in list(PrefixKind):
            return {}
        system = names.system_labels(self.instance, owner, PrefixKind(kind), enclosing[0].block)
        return self.labels_of(enclosing[0]) | names.user_labels(address.labels) | system

    def matching(self, selector: Selector) -> list[PlanPrefix]:
        """Returns the prefixes that a selector matches, in address order."""
        if selector not in self._matching:
            if len(self._matching) >= SELECTORS_MAX:
                self._matching.clear()
            prefix_list = [prefix for prefix in self.prefixes if selector.matches(self.labels_of(prefix))]
            self._matching[selector] = prefix_list
        return self._matching[selector]

    def holding(self, owner: Owner, current: PlanPrefix | Address) -> Holding:
        """Returns the result to report to the owner of a prefix or an address."""
        enclosing = self.enclosing(current.block if isinstance(current, PlanPrefix) else current.ip)
        if isinstance(current, PlanPrefix):
            text = f"{current.block[int(current.labels.get(names.HOST, 0))]}/{current.block.prefixlen}"
            gateway = current.own_gateway
        elif enclosing and current.labels.get(names.KIND) == PrefixKind.NETWORK:
            text, gateway = f"{current.ip}/{enclosing[0].block.prefixlen}", enclosing[0].gateway
        else:
            text, gateway = f"{current.ip}/{current.ip.max_prefixlen}", None
        parents_digest = names.digest([(str(outer), names.user_labels(outer.labels)) for outer in enclosing])
        return Holding(self.instance, owner, text, str(gateway) if gateway else None, parents_digest)
