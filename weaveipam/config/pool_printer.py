"""Converts pools to configuration tables. This is the inverse of `parse_pool`."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, cast

from ring.address import format_address, format_range
from weaveipam.config.gateways import gateway_entries
from weaveipam.config.pool_definition import (
    ADDRESS_LISTS,
    AttributeOptions,
    DnsDefinition,
    PoolDefinition,
    RangeDefinition,
    RangeOptions,
)
from weaveipam.config.pool_settings import RANGE_SETTINGS, SETTINGS
from weaveipam.config.pools import has_subnets
from weaveipam.config.range_drafts import cidr_length, written_of
from weaveipam.core.protocol.values import NO_ATTRIBUTES, Attributes, Pool, PoolRange

_POOL_LEVEL_SETTINGS = {key: setting for key, setting in SETTINGS.items() if setting not in RANGE_SETTINGS}
_EMPTY: tuple[object, ...] = ("", (), [], {})


def pool_table(pool: Pool, *, subnets: bool | None = None) -> PoolDefinition:
    """
    Returns a pool's table as an operator would write it, omitting default values.

    If the pool has no gateway although a new pool would get one by default, `gateway` is an empty list.

    Args:
        pool: The pool to convert.
        subnets: Whether to assume the defaults for CIDRs that are subnets. None uses the pool's own defaults.
    """
    subnets = has_subnets(pool) if subnets is None else subnets
    gateway, gateways = gateway_entries(pool.ranges, subnets=subnets)
    preallocated: dict[str, list[str]] = {}
    for preallocation in pool.preallocations:
        preallocated.setdefault(preallocation.name, []).append(
            format_address(preallocation.family, preallocation.address)
        )
    converted = {
        "ranges": [
            _range_entry(part, entry, subnets=subnets)
            for part, entry in zip(pool.ranges, gateways, strict=True)
        ],
        "labels": dict(pool.labels),
        "order": pool.order.name.lower(),
        "per_node": [f"/{block.prefix_length}" for block in pool.per_node],
        "block_size": [f"/{block.prefix_length}" for block in pool.block_size],
        "preallocate": preallocated,
    }
    table: dict[str, object] = {}
    for key, setting in _POOL_LEVEL_SETTINGS.items():
        value = converted[key] if key in converted else getattr(pool, setting.attribute)
        if value != setting.default and value not in _EMPTY:
            table[key] = list(value) if isinstance(value, tuple) else value
    return cast("PoolDefinition", table | gateway)  # a test compares its keys with `SETTINGS`


def as_defined(table: Mapping[str, object]) -> dict[str, Any]:
    """
    Returns the request body for a table that describes a pool completely, such as one from a backup.

    On Kubernetes, a body without `pods` creates a pool that is not for pods. Null keeps the table's meaning.
    """
    return {"pods": None, **table}


def _range_entry(part: PoolRange, gateway: RangeOptions, *, subnets: bool) -> str | RangeDefinition:
    """
    Returns the table of a range, or just its addresses as a string if it has no settings.

    Args:
        part: The range to convert.
        gateway: A table with the range's `gateway` setting, or an empty table.
        subnets: Whether the pool's CIDRs are subnets, for which `set_aside` is on by default.
    """
    length = cidr_length(part.family, part.range)
    table: RangeOptions = {}
    if part.prefix_length != (part.family.bits if length is None else length):
        table["prefix_length"] = part.prefix_length
    table |= gateway
    written = written_of(part)
    if written.set_aside is not None and written.set_aside != (length is not None and subnets):
        table["set_aside"] = written.set_aside
    for key, ranges in zip(ADDRESS_LISTS, (written.exclude, written.reserve), strict=True):
        if ranges:
            table[key] = [format_range(part.family, addresses) for addresses in ranges]
    if part.attributes != NO_ATTRIBUTES:
        table = {**table, **attributes_table(part.attributes)}
    text = format_range(part.family, part.range)
    return {"range": text, **table} if table else text


def attributes_table(attributes: Attributes) -> AttributeOptions:
    """Returns the DNS, route and VLAN settings of a range as a table, omitting empty ones."""
    if attributes == NO_ATTRIBUTES:  # a fast path for the common case, because a pool can have many ranges
        return {}
    dns: DnsDefinition = {}
    if attributes.nameservers:
        dns["nameservers"] = list(attributes.nameservers)
    if attributes.domain:
        dns["domain"] = attributes.domain
    if attributes.search:
        dns["search"] = list(attributes.search)
    if attributes.resolver_options:
        dns["options"] = list(attributes.resolver_options)
    table: AttributeOptions = {"dns": dns} if dns else {}
    if attributes.routes:
        table["routes"] = [
            {"dst": route.destination, "gw": route.gateway} if route.gateway else {"dst": route.destination}
            for route in attributes.routes
        ]
    if attributes.vlan:
        table["vlan"] = attributes.vlan
    return table
