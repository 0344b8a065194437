"""The prefixes and addresses of an instance, as the daemons have them. No I/O."""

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
"""Selectors whose prefixes a plan keeps."""
CARRIED_MAX = 16
"""Selectors, and blocks with their gaps, that a changed plan takes over."""


@dataclass(frozen=True)
class PlanPrefix:
    """A pool with a kind."""

    pool: str
    kind: PrefixKind
    block: Block
    labels: Mapping[str, str]
    """The labels as the daemons store them."""

    @cached_property
    def owner(self) -> Owner:
        """A pool that was made by hand gets an owner for messages."""
        return names.owner_in(self.labels) or Owner("Pool", "", self.pool)

    @property
    def own_address(self) -> Ip | None:
        """The address that a network keeps for itself: the host part of its prefix, or else its gateway."""
        if self.kind is not PrefixKind.NETWORK or self.block.num_addresses <= 2:  # noqa: PLR2004 - a link of two hosts
            return None
        host = int(self.labels.get(names.HOST, 0))
        if 0 < host < self.block.num_addresses - 1:
            return self.block[host]
        return self.block[1] if self.labels.get(GATEWAY_LABEL) == "true" else None

    @property
    def own_gateway(self) -> Ip | None:
        """Its own address, if that is the gateway."""
        return self.own_address if self.labels.get(GATEWAY_LABEL) == "true" else None

    @property
    def gateway(self) -> Ip | None:
        """Its own gateway, or else the one that a claim has."""
        claimed = self.labels.get(names.GATEWAY)
        return self.own_gateway or (None if claimed is None else self.block[int(claimed)])

    def sets_aside(self, address: Ip) -> bool:
        """Whether an address in it is that of the network, the broadcast address, or its own."""
        if self.kind is not PrefixKind.NETWORK or self.block.num_addresses <= 2:  # noqa: PLR2004 - a link of two hosts
            return False
        is_broadcast = isinstance(address, IPv4Address) and address == self.block[-1]
        return is_broadcast or address in {self.block[0], self.own_address}

    def __str__(self) -> str:
        return f"{self.kind} {self.block} of {self.owner}"


@dataclass(frozen=True)
class Address:
    """An allocation: an address, a reference to one, or what another client has in the instance."""

    key: str
    node: str
    block: Block
    labels: Mapping[str, str]
    """The labels as the daemons store them."""

    @property
    def owner(self) -> Owner | None:
        """Its owner. None: no planner has made it."""
        return names.owner_in(self.labels)

    @property
    def is_reference(self) -> bool:
        """Whether it only refers to the address of another owner."""
        return names.REFERS in self.labels

    @property
    def ip(self) -> Ip:
        """The address that its owner uses."""
        return ip_address(self.labels[names.REFERS]) if self.is_reference else self.block[0]

    def __str__(self) -> str:
        return f"address {self.ip} of {self.owner or f'the key {self.key}'}"


def covers(outer: Block, inner: Block) -> bool:
    """Whether all addresses of one block are in another one."""
    return inner.prefixlen >= outer.prefixlen and inner.network_address in outer


def order(block: Block) -> tuple[int, int, int]:
    """Sorts blocks by family and address, outer ones first."""
    return block.version, int(block.network_address), block.prefixlen


def _place(prefix: PlanPrefix) -> tuple[int, int, int]:
    return order(prefix.block)


def range_of(block: Block) -> Range:
    """The addresses of a block."""
    return Range(int(block.network_address), int(block.network_address) + block.num_addresses)


class InstancePlan:
    """The prefixes of one instance at one time."""

    def __init__(self, instance: InstanceName, prefixes: Iterable[PlanPrefix]) -> None:
        self.instance = instance
        self.prefixes = sorted(prefixes, key=_place)
        self._by_pool = {prefix.pool: prefix for prefix in self.prefixes}
        self._by_place = {order(prefix.block): prefix for prefix in self.prefixes}
        self._lengths = sorted({prefix.block.prefixlen for prefix in self.prefixes}, reverse=True)
        self._matching: dict[Selector, list[PlanPrefix]] = {}
        self._gaps: dict[Block, tuple[Range, ...]] = {}
        """The results of `gaps` so far."""

    def changed(self, gone: Sequence[PlanPrefix], new: Sequence[PlanPrefix]) -> InstancePlan:
        """The plan without some of its prefixes, and with others. Its indexes are copied, not calculated."""
        plan = InstancePlan(self.instance, ())
        plan.prefixes = self.prefixes.copy()
        plan._by_pool, plan._by_place = self._by_pool.copy(), self._by_place.copy()
        plan._lengths = sorted({*self._lengths, *(prefix.block.prefixlen for prefix in new)}, reverse=True)
        plan._gaps = {} if gone else dict(islice(self._gaps.items(), CARRIED_MAX))
        recent = islice(reversed(self._matching.items()), CARRIED_MAX)
        plan._matching = {selector: [*found] for selector, found in recent}
        for prefix in gone:
            plan._remove(prefix)
        for prefix in new:
            plan._add(prefix)
        return plan

    def _remove(self, prefix: PlanPrefix) -> None:
        del self._by_pool[prefix.pool], self._by_place[_place(prefix)]
        for found in (self.prefixes, *self._matching.values()):
            index = bisect_left(found, _place(prefix), key=_place)
            if index < len(found) and found[index] is prefix:
                del found[index]

    def _add(self, prefix: PlanPrefix) -> None:
        self._by_pool[prefix.pool] = self._by_place[_place(prefix)] = prefix
        insort(self.prefixes, prefix, key=_place)
        for selector, found in self._matching.items():
            if selector.matches(self.labels_of(prefix)):
                insort(found, prefix, key=_place)
        for block, gaps in self._gaps.items():
            if block != prefix.block and covers(block, prefix.block):
                self._gaps[block], _ = spliced(gaps, [range_of(prefix.block)], ())

    @cached_property
    def digest(self) -> str:
        """A digest of all prefixes."""
        return names.digest([(str(prefix), prefix.labels) for prefix in self.prefixes])

    def of(self, owner: Owner) -> PlanPrefix | None:
        """The prefix of an owner."""
        return self._by_pool.get(names.pool_of(self.instance, owner))

    def at(self, block: Block) -> PlanPrefix | None:
        """The prefix with exactly these addresses."""
        return self._by_place.get(order(block))

    def around(self, place: Block | Ip) -> list[PlanPrefix]:
        """The larger prefixes that contain a block or an address, the parent first."""
        block = ip_network(place)
        blocks = (block.supernet(new_prefix=length) for length in self._lengths if length < block.prefixlen)
        return [prefix for outer in blocks if (prefix := self.at(outer))]

    def inside(self, block: Block) -> list[PlanPrefix]:
        """The smaller prefixes in a block, outer ones first."""
        last = (block.version, range_of(block).stop - 1, block.max_prefixlen)
        low, high = (bisect_right(self.prefixes, place, key=_place) for place in (order(block), last))
        return self.prefixes[low:high]

    def gaps(self, block: Block) -> tuple[Range, ...]:
        """The addresses of a block that are in no smaller prefix; sorted, disjoint."""
        if block not in self._gaps:
            inner = (range_of(prefix.block) for prefix in self.inside(block))
            self._gaps[block] = subtract([range_of(block)], inner)
        return self._gaps[block]

    def is_filled(self, prefix: PlanPrefix) -> bool:
        """Whether all addresses of a prefix are in other prefixes."""
        return not self.gaps(prefix.block)

    def without(self, gone: PlanPrefix) -> InstancePlan:
        """The plan after the deletion of a prefix and all that it contains."""
        return InstancePlan(
            self.instance, (other for other in self.prefixes if not covers(gone.block, other.block))
        )

    def labels_of(self, prefix: PlanPrefix) -> dict[str, str]:
        """The labels that selectors see. That of the gateway belongs to one address, not to the prefix."""
        labels = names.users_labels(prefix.labels)
        labels.pop(GATEWAY_LABEL, None)
        return labels | names.system_labels(self.instance, prefix.owner, prefix.kind, prefix.block)

    def labels_of_address(self, address: Address) -> dict[str, str]:
        """The labels that selectors see, with those of its parent. Empty if no planner has made it."""
        around, owner, kind = self.around(address.ip), address.owner, address.labels.get(names.KIND, "")
        if not around or owner is None or kind not in list(PrefixKind):
            return {}
        system = names.system_labels(self.instance, owner, PrefixKind(kind), around[0].block)
        return self.labels_of(around[0]) | names.users_labels(address.labels) | system

    def matching(self, selector: Selector) -> list[PlanPrefix]:
        """The prefixes with some labels, in the order of their addresses."""
        if selector not in self._matching:
            if len(self._matching) >= SELECTORS_MAX:
                self._matching.clear()
            found = [prefix for prefix in self.prefixes if selector.matches(self.labels_of(prefix))]
            self._matching[selector] = found
        return self._matching[selector]

    def holding(self, owner: Owner, held: PlanPrefix | Address) -> Holding:
        """The answer for the owner of a prefix or an address."""
        around = self.around(held.block if isinstance(held, PlanPrefix) else held.ip)
        if isinstance(held, PlanPrefix):
            text = f"{held.block[int(held.labels.get(names.HOST, 0))]}/{held.block.prefixlen}"
            gateway = held.own_gateway
        elif around and held.labels.get(names.KIND) == PrefixKind.NETWORK:
            text, gateway = f"{held.ip}/{around[0].block.prefixlen}", around[0].gateway
        else:
            text, gateway = f"{held.ip}/{held.ip.max_prefixlen}", None
        surroundings = names.digest([(str(outer), names.users_labels(outer.labels)) for outer in around])
        return Holding(self.instance, owner, text, str(gateway) if gateway else None, surroundings)
