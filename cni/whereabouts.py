"""
Parses address ranges in the format of the whereabouts plugin: `range`, `ipRanges` and `exclude`.

A range is either a CIDR, whose host bits may be set, or `FIRST-LAST/LENGTH`. The first and last addresses of
its subnet are never allocated. Unlike in host-local, a range has a gateway only if one is configured.

Source: the README and `pkg/config` of whereabouts 0.9.
"""

from __future__ import annotations

import json
from dataclasses import replace

from cni.codes import CniError
from cni.fields import Block, address_of, interface_of, reject_config
from cni.framing import Call
from cni.knownkeys import WHEREABOUTS_RANGE, reject_unknown_keys
from cni.netconf import read_document
from cni.ranges import RangeSet, Span, read_bound, read_excluded, require_free_address
from ring.address import Family, Range, format_range
from weaveipam.config.range_drafts import link_of

_HOST_BITS_MIN = 2
"""A smaller subnet has no addresses between its first and its last."""

DEFAULTS_VARIABLE = "WEAVEIPAM_WHEREABOUTS_CONF"
"""
The variable in which `request.c` passes the node's defaults file, since the daemon cannot see host files.
"""
ERROR_VARIABLE = "WEAVEIPAM_WHEREABOUTS_CONF_ERROR"
"""The variable in which the CNI binary reports the defaults file's path, and why it could not be read."""

_INHERITED_KEYS = (
    *("range", "range_start", "range_end", "exclude", "ipRanges", "network_name"),
    *("addresses", "gateway", "routes", "dns"),
)
_EMPTY: tuple[object, ...] = (None, "", [], {})


def apply_defaults(call: Call) -> bytes:
    """
    Returns the call's network configuration, with missing `ipam` keys taken from whereabouts' defaults file.

    Raises:
        CniError: the file cannot be read (7), or the configuration is not JSON (6).
    """
    where = "the defaults file of whereabouts (ipam.configuration_path or whereabouts.conf)"
    if ERROR_VARIABLE in call.environ:
        reject_config(where, f"cannot read {call.environ[ERROR_VARIABLE]}")
    if DEFAULTS_VARIABLE not in call.environ:
        return call.stdin
    try:
        defaults = read_document(call.environ[DEFAULTS_VARIABLE].encode(errors="surrogateescape"))
    except CniError:
        # A tenant can specify any host file, so the message must not quote the content.
        reject_config(where, "expected a JSON object")
    document = read_document(call.stdin)
    ipam = document.table("ipam")
    inherited = {key: defaults.get(key) for key in _INHERITED_KEYS}
    if not (ipam.get("range") or defaults.get("range")):
        inherited |= dict.fromkeys(WHEREABOUTS_RANGE.known)  # whereabouts does not apply these to ipRanges
    merged = _merge(ipam, Block(inherited))
    return json.dumps({**document.values, "ipam": merged}).encode()


def _merge(own: Block, defaults: Block) -> dict[str, object]:
    """Fills in empty values. Lists are not concatenated, but `dns` is merged key by key."""
    merged = dict(own.values)
    for key, default in defaults.values.items():
        if default in _EMPTY:
            continue
        if own.get(key) in _EMPTY:
            merged[key] = default
        elif key == "dns":
            merged[key] = _merge(own.table(key), defaults.table(key))
    return merged


def read_whereabouts(ipam: Block) -> tuple[RangeSet, ...]:
    """
    Parses `range` and then `ipRanges`. Each range becomes its own range set, which provides one address.

    Raises:
        CniError: code 7; a range is invalid.
    """
    gateway = ipam.address("gateway")
    range_sets: list[RangeSet] = []
    if ipam.get("range"):
        range_sets.append((_read_span(ipam, gateway),))
    else:
        for key in ("range_start", "range_end"):
            if ipam.get(key):
                ipam.reject(key, "has no meaning without ipam.range")
    ranges = ipam.get("ipRanges")
    if isinstance(ranges, list) and any(isinstance(entry, list) for entry in ranges):
        ipam.reject("ipRanges", "expected objects with a range; lists of subnets are called ranges")
    for block in ipam.tables("ipRanges"):
        reject_unknown_keys(block, WHEREABOUTS_RANGE)
        span = _read_span(block, gateway)
        globally_excluded = read_excluded(ipam, span.family)
        range_sets.append(
            (require_free_address(replace(span, excluded=(*span.excluded, *globally_excluded)), block),)
        )
    return tuple(range_sets)


def _read_span(block: Block, gateway: tuple[Family, int] | None) -> Span:
    text, where = block.text("range"), f"{block.place}range"
    first, dash, cidr = text.rpartition("-")
    family, address, length = interface_of(cidr, where)
    if family.bits - length < _HOST_BITS_MIN:
        reject_config(where, f"{text} is too small to allocate from")
    subnet = link_of(family, address, length)
    if dash:
        first_family, start = address_of(first, where)
        if first_family is not family or start not in subnet:
            reject_config(where, f"{first} is not in {format_range(family, subnet)}")
        end = address
    else:
        start = read_bound(block, "range_start", family, subnet, subnet.start)
        end = read_bound(block, "range_end", family, subnet, subnet.stop - 1)
    start, end = max(start, subnet.start + 1), min(end, subnet.stop - 2)
    if end < start:
        reject_config(where, f"{text} ends before it starts")
    router = gateway[1] if gateway is not None and gateway[0] is family else None
    excluded = read_excluded(block, family)
    return require_free_address(Span(family, Range(start, end + 1), length, router, excluded), block)
