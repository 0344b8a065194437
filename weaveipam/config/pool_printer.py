"""Converts pools to configuration tables. This is the inverse of `parse_pool`."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from ring.address import format_address, format_range
from weaveipam.config.gateways import gateway_entries
from weaveipam.config.pool_settings import RANGE_SETTINGS, SETTINGS
from weaveipam.config.pools import has_subnets
from weaveipam.config.range_drafts import cidr_length, written_of
from weaveipam.core.protocol.values import (
    LAYER2_LABEL,
    NO_ATTRIBUTES,
    Attributes,
    Pool,
    PoolRange,
    is_setting,
)

_POOL_LEVEL_SETTINGS = {key: setting for key, setting in SETTINGS.items() if setting not in RANGE_SETTINGS}


def pool_table(pool: Pool, *, subnets: bool | None = None) -> dict[str, Any]:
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
        "labels": {key: text for key, text in pool.labels if not is_setting(key)},
        "order": pool.order.name.lower(),
        "manual": pool.manual and not pool.services,
        "pod_selector": "" if pool.services else pool.pod_selector,
        "service_selector": pool.pod_selector if pool.services else "",
        "per_node": [f"/{block.prefix_length}" for block in pool.per_node],
        "block_size": [f"/{block.prefix_length}" for block in pool.block_size],
        "preallocate": preallocated,
    }
    table = {}
    for key, setting in _POOL_LEVEL_SETTINGS.items():
        value = converted[key] if key in converted else getattr(pool, setting.attribute)
        if value not in (setting.default, "", (), [], {}):
            table[key] = list(value) if isinstance(value, tuple) else value
    return table | gateway


def with_real_mode(table: dict[str, Any]) -> dict[str, Any]:
    """
    Returns a pool's table with the mode `layer2` in place of `local` and `LAYER2_LABEL`.

    COMPAT(0.7.0, running): that release's feed of pool changes has the latter form.
    """
    labels = dict(table.get("labels", {}))
    marker = labels.pop(LAYER2_LABEL, None)
    if marker is None:
        return table
    result = {key: value for key, value in table.items() if key != "labels"}
    if (table.get("services"), marker) == ("local", "true"):
        result["services"] = "layer2"
    return {**result, "labels": labels} if labels else result


def _range_entry(part: PoolRange, gateway: Mapping[str, Any], *, subnets: bool) -> str | dict[str, Any]:
    """
    Returns the table of a range, or just its addresses as a string if it has no settings.

    Args:
        part: The range to convert.
        gateway: A table with the range's `gateway` setting, or an empty table.
        subnets: Whether the pool's CIDRs are subnets, for which `set_aside` is on by default.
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
    """Returns the DNS, route and VLAN settings of a range as a table, omitting empty ones."""
    if attributes == NO_ATTRIBUTES:  # a fast path for the common case, because a pool can have many ranges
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
