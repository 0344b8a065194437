"""
Parses the address ranges of a network configuration, in the format of the host-local plugin.

Each range set provides one address. All ranges in a set have the same family, and no two ranges may overlap.
The only difference from host-local is that the addresses must be in configured pools. `cni.whereabouts`
parses the format of the whereabouts plugin.

Source: the documentation and behaviour of host-local in containernetworking/plugins 1.1.1.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from itertools import pairwise
from typing import TypeAlias

from cni.fields import Block, interface_of, reject_config, subnet_of
from cni.knownkeys import BOUNDED_RANGE, RANGE, reject_unknown_keys
from ring.address import Family, Range, format_range, subtract
from weaveipam.config.range_drafts import link_of
from weaveipam.core.protocol.requests.allocation import first_host_address

RANGES_MAX = 64
"""The maximum number of ranges in a configuration, because each range costs the allocator time."""

_HOST_BITS_MIN = 2
"""A subnet needs its network address, a gateway and one more address, so the smallest are /30 and /126."""


@dataclass(frozen=True, slots=True)
class Span:
    """An address range in a network configuration, with the settings for its addresses."""

    family: Family
    addresses: Range
    """All addresses in the range. They may include the gateway, which is never allocated."""
    prefix_length: int
    gateway: int | None
    """The configured gateway, or None to use the pool's gateway if it has one."""
    excluded: tuple[Range, ...] = ()
    """Addresses that are never allocated. They may lie outside the range."""

    @property
    def free(self) -> tuple[Range, ...]:
        """The addresses that can be allocated, sorted. Parsing rejects a range that has none."""
        gateway = () if self.gateway is None else (Range(self.gateway, self.gateway + 1),)
        return subtract([self.addresses], (*gateway, *self.excluded))

    @property
    def is_bounded(self) -> bool:
        """Whether the range omits more of its subnet than the network, gateway and broadcast addresses."""
        return self.addresses.size < (1 << (self.family.bits - self.prefix_length)) - 3

    def can_provide(self, family: Family, address: int) -> bool:
        """Returns whether an address can be allocated from this range."""
        return family is self.family and any(address in part for part in self.free)


RangeSet: TypeAlias = tuple[Span, ...]
"""One or more ranges, from which a single address is allocated."""


def read_range_sets(ipam: Block, runtime: Block, more: Sequence[RangeSet] = ()) -> tuple[RangeSet, ...]:
    """
    Parses the range sets in `runtimeConfig.ipRanges`, the legacy single `subnet`, and `ranges`.

    Args:
        ipam: The `ipam` block.
        runtime: The `runtimeConfig` block.
        more: Additional range sets, which are appended to the result.

    Raises:
        CniError: code 7; a range is invalid, or two ranges overlap.
    """
    sets = (
        *_read_sets(runtime, "ipRanges"),
        *_read_single_range(ipam),
        *_read_sets(ipam, "ranges"),
        *more,
    )
    spans = [span for range_set in sets for span in range_set]
    if len(spans) > RANGES_MAX:
        reject_config("ipam.ranges", f"{len(spans)} ranges; at most {RANGES_MAX} are allowed")
    spans.sort(key=lambda span: (span.family, span.addresses))
    for before, other in pairwise(spans):
        overlap = before.addresses.meet(other.addresses)
        if before.family is other.family and overlap is not None:
            reject_config("ipam.ranges", f"two of them hold {format_range(before.family, overlap)}")
    return sets


def read_excluded(block: Block, family: Family) -> tuple[Range, ...]:
    """
    Parses `exclude`, and returns the ranges of one family.

    An entry is a single address, or a CIDR whose host bits may be set.

    Raises:
        CniError: code 7; an entry is invalid, or there are too many.
    """
    texts = block.texts("exclude")
    if len(texts) > RANGES_MAX:
        block.reject("exclude", f"{len(texts)} entries; at most {RANGES_MAX} are allowed")
    entries = [interface_of(text, f"{block.place}exclude", needs_length=False) for text in texts]
    return tuple(link_of(*entry) for entry in entries if entry[0] is family)


def _read_single_range(ipam: Block) -> list[RangeSet]:
    """Parses the legacy format, which has a single range directly in the `ipam` block."""
    if ipam.text("subnet"):
        return [(_read_span(ipam),)]
    for key in ("rangeStart", "rangeEnd"):
        if ipam.get(key):
            ipam.reject(key, "has no meaning without ipam.subnet")
    return []


def _read_sets(block: Block, key: str) -> list[RangeSet]:
    value = block.get(key) or []
    if not isinstance(value, list) or not all(isinstance(ranges, list) for ranges in value):
        block.reject(key, "expected a list of lists of objects")
    if len(value) > RANGES_MAX:
        block.reject(key, f"{len(value)} range sets; at most {RANGES_MAX} are allowed")
    sets: list[RangeSet] = []
    for index, ranges in enumerate(value):
        place = f"{key}[{index}]"
        spans = tuple(map(_read_span, Block({place: ranges}, block.place).tables(place)))
        if not spans:
            block.reject(place, "a range set must have at least one range")
        if len({span.family for span in spans}) > 1:
            block.reject(place, "a range set provides one address, so its ranges must be of one family")
        sets.append(spans)
    return sets


def _read_span(block: Block) -> Span:
    """
    Parses one range, with host-local's defaults.

    The gateway defaults to the subnet's first address, and the range omits the network and broadcast
    addresses.
    """
    if block.place != "ipam.":
        is_bounded = all(block.get(key) for key in ("rangeStart", "rangeEnd"))
        reject_unknown_keys(block, BOUNDED_RANGE if is_bounded else RANGE)
    text = block.text("subnet")
    family, subnet, length = subnet_of(text, f"{block.place}subnet")
    if family.bits - length < _HOST_BITS_MIN:
        block.reject("subnet", f"{text} is too small to allocate from")
    broadcast = 1 if family is Family.V4 else 0
    start = read_bound(block, "rangeStart", family, subnet, subnet.start + 1)
    end = read_bound(block, "rangeEnd", family, subnet, subnet.stop - 1 - broadcast)
    if end < start:
        block.reject("rangeEnd", "is before rangeStart")
    # The gateway must have the same family, but some routers have an address outside the subnet.
    gateway = block.address("gateway") or (family, subnet.start + 1)
    if gateway[0] is not family:
        block.reject("gateway", f"is not of the same family as {text}")
    span = Span(family, Range(start, end + 1), length, gateway[1], read_excluded(block, family))
    return require_free_address(span, block)


def require_free_address(span: Span, block: Block) -> Span:
    """
    Returns the range unchanged, after checking that it has an address to allocate.

    Raises:
        CniError: code 7; all addresses in the range are excluded.
    """
    if not span.free:
        reject_config(block.place.rstrip("."), "has no free address: each is excluded, or the gateway")
    return span


def read_bound(block: Block, key: str, family: Family, subnet: Range, default: int) -> int:
    """
    Returns the first or last address of a range from `key`, or `default` if the key is absent.

    Raises:
        CniError: code 7; the address is not in `subnet`.
    """
    bound_family, address = block.address(key) or (family, default)
    if bound_family is not family or address not in subnet:
        block.reject(key, f"{block.get(key)} is not in {format_range(family, subnet)}")
    return address


def needs_gateways(document: Block) -> bool:
    """
    Returns whether the main plugin of a network configuration needs a gateway for every address.

    `ptp` does, and so does `bridge` if it acts as the gateway. If the result has no gateway, ptp fails, and
    bridge takes the subnet's first address. The result therefore specifies that address, and it is never
    allocated. Calls from our own main plugin also have the type `ptp`.

    Source: `calcGatewayIP` in bridge and `setupContainerVeth` in ptp, in containernetworking/plugins 1.9.
    """
    if document.get("type") == "ptp":
        return True
    is_gateway = any(document.get(key) is True for key in ("isGateway", "isDefaultGateway"))
    return is_gateway and document.get("type") == "bridge"


def exclude_implicit_gateways(range_sets: tuple[RangeSet, ...]) -> tuple[RangeSet, ...]:
    """Excludes the subnet's first address from each range without a gateway, as it becomes the gateway."""
    return tuple(tuple(map(_exclude_first_address, range_set)) for range_set in range_sets)


def _exclude_first_address(span: Span) -> Span:
    first = first_host_address(span.family, span.addresses.start, span.prefix_length)
    if span.gateway is not None or first is None:
        return span
    return replace(span, excluded=(*span.excluded, Range(first, first + 1)))
