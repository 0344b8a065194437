"""Converts pools to tables. `parse_pool` converts them back to the same pools."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, NamedTuple

from ring.address import Range, format_address, format_range, subtract
from weaveipam.config.drafts import cidr_length, edges, link_of
from weaveipam.config.gateways import gateway_entries
from weaveipam.config.pools import has_subnets
from weaveipam.protocol.values import (
    DEFAULT_NETWORK,
    NO_ATTRIBUTES,
    SERVICES_LABEL,
    Attributes,
    Order,
    Pool,
    PoolRange,
)


def pool_table(pool: Pool) -> dict[str, Any]:
    """
    The table of a pool, as an operator would write it. Defaults are left out.

    If a new pool would get a gateway by default, but this one has none, `gateway` is an empty list.
    """
    named: dict[str, list[str]] = {}
    for kept in pool.preallocations:
        named.setdefault(kept.name, []).append(format_address(kept.family, kept.address))
    table = {
        "network": "" if pool.network == DEFAULT_NETWORK else pool.network,
        "kind": pool.kind,
        "disabled": pool.disabled,
        "labels": {key: text for key, text in pool.labels if key != SERVICES_LABEL},
        "services": pool.services,
        "order": "" if pool.order is Order.SPREAD else pool.order.name.lower(),
        "manual": pool.manual and not pool.services,
        "node_selector": pool.node_selector,
        "namespace_selector": pool.namespace_selector,
        "service_selector" if pool.services else "pod_selector": pool.pod_selector,
        "limit": pool.limit,
        "node_limit": pool.node_limit,
        "per_node": [f"/{block.prefix_length}" for block in pool.per_node],
        "block_size": [f"/{block.prefix_length}" for block in pool.block_size],
        "pod_cidr": pool.pod_cidr,
        "preallocate": named,
    }
    cooldown = {} if pool.cooldown_s is None else {"cooldown": pool.cooldown_s}
    subnets = has_subnets(pool)
    gateway, gateways = gateway_entries(pool.ranges, subnets=subnets)
    return {
        "name": pool.name,
        "ranges": [
            _range(part, entry, subnets=subnets) for part, entry in zip(pool.ranges, gateways, strict=True)
        ],
        **gateway,
        **{key: value for key, value in table.items() if value},
        **cooldown,
    }


def _range(part: PoolRange, gateway: Mapping[str, Any], *, subnets: bool) -> str | dict[str, Any]:
    """
    A range, as a string if its addresses are all that there is to say.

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
    apart = apart_of(part)
    if apart.edges not in (None, length is not None and subnets):
        table["set_aside"] = apart.edges
    for key, ranges in (("exclude", apart.excluded), ("reserve", apart.reserved)):
        if ranges:
            table[key] = [format_range(part.family, addresses) for addresses in ranges]
    if part.attributes != NO_ATTRIBUTES:
        table |= attributes_table(part.attributes)
    text = format_range(part.family, part.range)
    return {"range": text, **table} if table else text


class Apart(NamedTuple):
    """The addresses that a range sets aside, by key."""

    edges: bool | None
    """`set_aside`; None if the range does not have the first or last address of its link."""
    excluded: tuple[Range, ...]
    reserved: tuple[Range, ...]


def apart_of(part: PoolRange) -> Apart:
    """The addresses that a range sets aside, except its gateway and those beyond a limit."""
    excluded = subtract(part.excluded, part.beyond_limit) if part.beyond_limit else part.excluded
    link = link_of(part.family, part.range.start, part.prefix_length)
    ends = edges(part.family, part.prefix_length, link)
    aside = tuple(both for end in ends if (both := part.range.meet(end)))
    gateway = () if part.gateway is None else (Range(part.gateway, part.gateway + 1),)
    reserved = () if part.reserved == gateway else subtract(part.reserved, gateway)
    if excluded == aside:  # by far the most frequent case, and fast: a pool can have many ranges
        return Apart(True if aside else None, (), reserved)
    sets_aside = not subtract(aside, excluded) if aside else None
    return Apart(sets_aside, subtract(excluded, (*(aside if sets_aside else ()), *gateway)), reserved)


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
