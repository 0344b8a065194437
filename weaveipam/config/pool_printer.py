"""Converts pools to tables. `parse_pool` converts them back to the same pools."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from ring.address import format_address, format_range
from weaveipam.config.gateways import gateway_entries
from weaveipam.config.pool_settings import RANGE_SETTINGS, SETTINGS
from weaveipam.config.pools import has_subnets
from weaveipam.config.range_drafts import cidr_length, written_of
from weaveipam.core.protocol.values import (
    NO_ATTRIBUTES,
    Attributes,
    Pool,
    PoolRange,
    is_setting,
)

_OF_POOL = {key: setting for key, setting in SETTINGS.items() if setting not in RANGE_SETTINGS}


def pool_table(pool: Pool, *, subnets: bool | None = None) -> dict[str, Any]:
    """
    The table of a pool, as an operator would write it. Defaults are left out.

    If a new pool would get a gateway by default, but this one has none, `gateway` is an empty list.

    Args:
        pool: The pool.
        subnets: Whether the defaults of the table are those for subnets. None: as for this pool.
    """
    subnets = has_subnets(pool) if subnets is None else subnets
    gateway, gateways = gateway_entries(pool.ranges, subnets=subnets)
    named: dict[str, list[str]] = {}
    for kept in pool.preallocations:
        named.setdefault(kept.name, []).append(format_address(kept.family, kept.address))
    converted = {
        "ranges": [
            _range(part, entry, subnets=subnets) for part, entry in zip(pool.ranges, gateways, strict=True)
        ],
        "labels": {key: text for key, text in pool.labels if not is_setting(key)},
        "order": pool.order.name.lower(),
        "manual": pool.manual and not pool.services,
        "pod_selector": "" if pool.services else pool.pod_selector,
        "service_selector": pool.pod_selector if pool.services else "",
        "per_node": [f"/{block.prefix_length}" for block in pool.per_node],
        "block_size": [f"/{block.prefix_length}" for block in pool.block_size],
        "preallocate": named,
    }
    table = {}
    for key, setting in _OF_POOL.items():
        value = converted[key] if key in converted else getattr(pool, setting.attribute)
        if value not in (setting.default, "", (), [], {}):
            table[key] = list(value) if isinstance(value, tuple) else value
    return table | gateway


def _range(part: PoolRange, gateway: Mapping[str, Any], *, subnets: bool) -> str | dict[str, Any]:
    """
    The table of a range, or only its addresses if it has no settings.

    Args:
        part: The range.
        gateway: The gateway setting of its table.
        subnets: Whether CIDRs of its pool are subnets, which set their first and last address aside by
            default.
    """
    length = cidr_length(part.family, part.range)
    table: dict[str, Any] = {}
    if part.prefix_length != (part.family.bits if length is None else length):
        table["prefix_length"] = part.prefix_length
    table |= gateway
    written = written_of(part)
    if written.set_aside not in (None, length is not None and subnets):
        table["set_aside"] = written.set_aside
    for key, ranges in (("exclude", written.exclude), ("reserve", written.reserve)):
        if ranges:
            table[key] = [format_range(part.family, addresses) for addresses in ranges]
    if part.attributes != NO_ATTRIBUTES:
        table |= attributes_table(part.attributes)
    text = format_range(part.family, part.range)
    return {"range": text, **table} if table else text


def attributes_table(attributes: Attributes) -> dict[str, Any]:
    """Routes, name servers and other settings that users get with an address. Empty ones are left out."""
    if attributes == NO_ATTRIBUTES:  # as most, and lists can be long
        return {}
    dns = {
        "nameservers": list(attributes.nameservers),
        "domain": attributes.domain,
        "search": list(attributes.search),
        "options": list(attributes.resolver_options),
    }
    dns = {key: value for key, value in dns.items() if value}
    routes = [
        {"dst": route.destination, **({"gw": route.gateway} if route.gateway else {})}
        for route in attributes.routes
    ]
    table = {"dns": dns, "routes": routes, "vlan": attributes.vlan}
    return {key: value for key, value in table.items() if value}
