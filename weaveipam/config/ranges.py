"""
Parses the ranges of a pool, with their gateways, routes and DNS settings.

A pool-level setting applies to every range that does not override it. Each range is first parsed into a
mutable `Draft`, because its gateway can depend on the other ranges. A range's *link* is the subnet that it
lies in.

Invalid values do not raise an exception. They are recorded as problems in the pool's `Table`.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from dataclasses import replace
from itertools import pairwise

from ring.address import (
    Family,
    Range,
    format_address,
    format_range,
    parse_address,
    parse_cidr,
    parse_range,
    subtract,
    union,
)
from weaveipam.config.gateways import Address, gateways_in, set_gateways
from weaveipam.config.pool_definition import range_tables
from weaveipam.config.pool_settings import DNS_SETTINGS, RANGE_SETTINGS, SETTINGS
from weaveipam.config.range_drafts import Draft, cidr_length, compact, overlapping, parse_draft
from weaveipam.config.tables import Table
from weaveipam.core.protocol.values import NO_ATTRIBUTES, Attributes, Pool, PoolRange, Route, is_default

RANGE_SETTING_KEYS = tuple(setting.key for setting in RANGE_SETTINGS)
"""The keys of the settings that can be set on a pool or on a single range."""
_RANGE_KEYS = ("range", *RANGE_SETTING_KEYS)
_DNS_KEYS = tuple(setting.key for setting in DNS_SETTINGS)


def read_ranges(
    table: Table, *, subnets: bool, current: Pool | None, preallocated: Collection[Address], limit: int | None
) -> tuple[PoolRange, ...]:
    """
    Parses a pool's ranges and their settings, and returns the ranges sorted and disjoint.

    By default, a CIDR has a gateway, and excludes its subnet's network and broadcast addresses (IPv4) or
    subnet-router anycast address (IPv6, RFC 4291 section 2.6.1). Other ranges and single addresses do so only
    if the table says so.

    Args:
        table: The pool's table, which also collects any problems.
        subnets: Whether the pool's CIDRs are subnets. If not, they are treated like any other range.
        current: The existing pool, or None if the pool is new.
        preallocated: The pool's preallocated addresses.
        limit: How many addresses of each family can be allocated, or None for no limit.
    """
    set_aside, length = SETTINGS["set_aside"].read(table), SETTINGS["prefix_length"].read(table)
    attributes = _parse_attributes(table, NO_ATTRIBUTES)
    drafts: list[Draft] = []
    for entry in _range_tables(table):
        draft = _parse_range_entry(entry, length, attributes, set_aside=set_aside, subnets=subnets)
        if draft is not None:
            drafts.append(draft)
    drafts.sort(key=lambda part: (part.family, part.range.start, part.range.stop))
    if not drafts and not table.problems:
        table.reject("ranges", "expected at least one")
    for part, other in pairwise(drafts):
        if part.family is other.family and part.range.meet(other.range):
            table.reject("ranges", f"{part} and {other} overlap")
    set_gateways(table, drafts, subnets=subnets, current=current, preallocated=preallocated)
    _check_routes(table, attributes.routes, drafts)
    _distribute_exclusions(table, drafts)
    ranges = [part.to_pool_range(gateway_in_pool=_is_gateway_in_pool(drafts, part)) for part in drafts]
    return tuple(map(compact, apply_limit(ranges, limit)))


def _is_gateway_in_pool(drafts: Sequence[Draft], part: Draft) -> bool:
    """Returns whether the gateway of `part` lies within any of the pool's ranges."""
    if part.gateway is None or part.gateway in part.range:
        return part.gateway is not None
    return bool(overlapping(drafts, part.family, Range(part.gateway, part.gateway + 1)))


def _distribute_exclusions(table: Table, drafts: Sequence[Draft]) -> None:
    """Distributes the pool-level `exclude` and `reserve` settings to the sorted ranges that they overlap."""
    for key in ("exclude", "reserve"):
        for family, addresses in table.parsed(key, parse_range):
            inside = overlapping(drafts, family, addresses)
            if not inside:
                table.reject(key, f"{format_range(family, addresses)} is not in a range of the pool")
            for part in inside:
                (part.excluded if key == "exclude" else part.reserved).append(addresses)


def apply_limit(ranges: Sequence[PoolRange], limit: int | None) -> tuple[PoolRange, ...]:
    """
    Returns the ranges with all but the first `limit` allocatable addresses of each family excluded.

    A default gateway does not count towards the limit.
    """
    if limit is None:
        return tuple(ranges)
    remaining = dict.fromkeys(Family, limit)
    result: list[PoolRange] = []
    for part in ranges:
        beyond: list[Range] = []
        gateway = (
            (Range(part.gateway, part.gateway + 1),) if part.gateway is not None and is_default(part) else ()
        )
        for piece in subtract((part.range,), (*part.excluded, *gateway)):
            allowed = min(piece.size, remaining[part.family])
            remaining[part.family] -= allowed
            if allowed < piece.size:
                beyond.append(Range(piece.start + allowed, piece.stop))
        excluded = union((*part.excluded, *beyond))
        reserved = subtract(part.reserved, excluded)
        result.append(replace(part, excluded=excluded, reserved=reserved, beyond_limit=union(beyond)))
    return tuple(result)


def _range_tables(table: Table) -> list[Table]:
    """Returns a table for each range of the pool, including the ranges that are plain strings."""
    ranges = table.get("ranges")
    listed = [ranges] if isinstance(ranges, str) else ranges
    if not isinstance(listed, list) or not all(isinstance(entry, str | dict) for entry in listed):
        table.reject("ranges", f"expected a list of ranges{'' if ranges is None else f', not {ranges!r}'}")
        return []
    tables = range_tables(listed)
    return [
        Table(values, _RANGE_KEYS, table.problems, f"ranges[{index}].") for index, values in enumerate(tables)
    ]


def _parse_range_entry(
    entry: Table, length: int | None, attributes: Attributes, *, set_aside: bool | None, subnets: bool
) -> Draft | None:
    """Parses one range, with the pool-level settings as defaults. Returns None if the range is malformed."""
    own_length, own_set_aside = SETTINGS["prefix_length"].read(entry), SETTINGS["set_aside"].read(entry)
    set_aside = set_aside if own_set_aside is None else own_set_aside
    try:
        draft = parse_draft(
            entry.text("range"),
            length if own_length is None else own_length,
            set_aside if set_aside is not None or subnets else False,
        )
    except ValueError as error:
        entry.problems.append(str(error))  # the message already identifies the range
        return None
    default_set_aside = subnets and cidr_length(draft.family, draft.range) is not None
    draft.overrides_set_aside = set_aside not in (None, default_set_aside)
    explicit = gateways_in(entry)
    gateways = explicit or ()
    draft.omits_gateway = explicit is None
    # Use only the first gateway. Any further ones are reported below.
    for family, gateway in gateways[:1]:
        if family is not draft.family or (draft.length < family.bits and gateway not in draft.link):
            entry.reject("gateway", f"{format_address(family, gateway)} is not on the link of {draft}")
        else:
            draft.gateway = gateway
    if gateways[1:]:
        entry.reject("gateway", f"{draft} can have one gateway, not {len(gateways)}")
    for key, target in (("exclude", draft.excluded), ("reserve", draft.reserved)):
        for family, addresses in entry.parsed(key, parse_range):
            if family is not draft.family or not draft.range.meet(addresses):
                entry.reject(key, f"{format_range(family, addresses)} is not in {draft}")
            target.append(addresses)
    if attributes.routes:
        attributes = replace(
            attributes,
            routes=tuple(route for route in attributes.routes if _is_route_of(draft.family, route)),
        )
    draft.attributes = _parse_attributes(entry, attributes)
    return draft


def _parse_attributes(table: Table, default: Attributes) -> Attributes:
    """Returns the DNS, route and VLAN settings in a table, taking missing ones from `default`."""
    attributes = default
    if "dns" in table:
        dns = table.table("dns", _DNS_KEYS)
        attributes = replace(
            attributes,
            nameservers=tuple(_format_address(server) for server in dns.parsed("nameservers", parse_address)),
            domain=dns.text("domain"),
            search=tuple(dns.texts("search")),
            resolver_options=tuple(dns.texts("options")),
        )
    if "routes" in table:
        attributes = replace(attributes, routes=tuple(_parse_routes(table.tables("routes", ("dst", "gw")))))
    if "vlan" in table:
        attributes = replace(attributes, vlan=SETTINGS["vlan"].read(table))
    return attributes


def _check_routes(table: Table, routes: Iterable[Route], drafts: Sequence[Draft]) -> None:
    """Records a problem for each pool-level route whose IP family matches none of the ranges."""
    if not drafts:
        return
    for route in routes:
        if not any(_is_route_of(draft.family, route) for draft in drafts):
            table.reject(
                "routes", f"{route.destination} does not match the IP family of any range of the pool"
            )


def _is_route_of(family: Family, route: Route) -> bool:
    return (":" in route.destination) is (family is Family.V6)


def _parse_routes(tables: Iterable[Table]) -> Iterable[Route]:
    for table in tables:
        destinations, gateways = table.parsed("dst", parse_cidr), table.parsed("gw", parse_address)
        if len(destinations) != 1 or len(gateways) > 1:
            table.reject("dst", "expected one CIDR, and at most one gw")
            continue
        family, addresses, length = destinations[0]
        if gateways and gateways[0][0] is not family:
            table.reject("gw", f"{_format_address(gateways[0])} is not IPv{int(family)}, as dst is")
        destination = f"{format_address(family, addresses.start)}/{length}"
        yield Route(destination, _format_address(gateways[0]) if gateways else "")


def _format_address(parsed: tuple[Family, int]) -> str:
    return format_address(*parsed)
