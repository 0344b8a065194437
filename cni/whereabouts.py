"""
Reads address ranges in the format of the whereabouts plugin: `range`, `ipRanges` and `exclude`.

A range is a CIDR whose host bits may be set, or `FIRST-LAST/LENGTH`. Its first and last address are not
allocated.  Unlike a range of host-local, it only has a gateway if one is configured.
Source: whereabouts' README and `pkg/config` (0.9).
"""

from __future__ import annotations

from dataclasses import replace

from cni.fields import Block, address_of, interface_of, wrong
from cni.knownkeys import WHEREABOUTS_RANGE, refuse_unknown
from cni.ranges import RangeSet, Span, bound, not_empty, read_excluded
from ring.address import Family, Range, format_range
from weaveipam.config.range_drafts import link_of

_HOST_BITS_MIN = 2
"""A smaller range has no addresses between the first and the last one."""


def read_whereabouts(ipam: Block) -> tuple[RangeSet, ...]:
    """
    The ranges of `range` and `ipRanges`, in this order. Each gives one address.

    Raises:
        CniError: code 7; a range is invalid.
    """
    gateway = ipam.address("gateway")
    found: list[RangeSet] = []
    if ipam.get("range"):
        found.append((_span(ipam, gateway),))
    else:
        for key in ("range_start", "range_end"):
            if ipam.get(key):
                ipam.wrong(key, "has no meaning without ipam.range")
    ranges = ipam.get("ipRanges")
    if isinstance(ranges, list) and any(isinstance(entry, list) for entry in ranges):
        ipam.wrong("ipRanges", "expected objects with a range; lists of subnets are called ranges")
    for block in ipam.tables("ipRanges"):
        refuse_unknown(block, WHEREABOUTS_RANGE)
        span = _span(block, gateway)
        everywhere = read_excluded(ipam, span.family)
        found.append((not_empty(replace(span, excluded=(*span.excluded, *everywhere)), block),))
    return tuple(found)


def _span(block: Block, gateway: tuple[Family, int] | None) -> Span:
    text, where = block.text("range"), f"{block.place}range"
    first, dash, cidr = text.rpartition("-")
    family, address, length = interface_of(cidr, where)
    if family.bits - length < _HOST_BITS_MIN:
        wrong(where, f"{text} is too small to allocate from")
    subnet = link_of(family, address, length)
    if dash:
        first_family, start = address_of(first, where)
        if first_family is not family or start not in subnet:
            wrong(where, f"{first} is not in {format_range(family, subnet)}")
        end = address
    else:
        start = bound(block, "range_start", family, subnet, subnet.start)
        end = bound(block, "range_end", family, subnet, subnet.stop - 1)
    start, end = max(start, subnet.start + 1), min(end, subnet.stop - 2)
    if end < start:
        wrong(where, f"{text} ends before it starts")
    router = gateway[1] if gateway is not None and gateway[0] is family else None
    excluded = read_excluded(block, family)
    return not_empty(Span(family, Range(start, end + 1), length, router, excluded), block)
