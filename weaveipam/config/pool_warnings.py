"""Warns about pools that are valid, but are probably not what the operator intended."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

from ring.address import parse_address, parse_range
from weaveipam.config.pool_definition import PoolDefinition, range_tables
from weaveipam.core.protocol.nesting import PrefixKind
from weaveipam.core.protocol.values import DEFAULT_NETWORK, Pool
from weaveipam.core.protocol.wording import listed

_NOT_FOR_SERVICES = ("dns", "routes", "vlan", "masquerade", "cooldown")
"""The settings that no Service notices. The controller requests specific addresses, without a cooldown."""
_ONLY_LAYER2 = ("announcer_interfaces", "preferred_announcers", "rebalance", "fast_failover")
_NOT_FOR_MODE = {
    "none": ("announcer_selector", "node_selector", *_ONLY_LAYER2),
    "bgp": _ONLY_LAYER2,
    "remote": _ONLY_LAYER2,
}
"""The settings that a Service pool ignores in each mode."""
_CLIENT_SELECTORS = ("namespace_selector", "pod_selector", "service_selector")


def ignored_settings(table: PoolDefinition) -> str:
    """
    Returns a warning about all settings that do not have their usual effect in this kind of pool, or "".

    `table` is the pool's `definition`, as returned by the HTTP API.
    """
    if not table:
        return ""
    checks = _SERVICE_POOL_CHECKS if table.get("services") else _OTHER_POOL_CHECKS
    return ". ".join(filter(None, (check(table) for check in checks)))


def may_ignore_settings(pool: Pool) -> bool:
    """Returns whether `ignored_settings` might warn about a pool. It is faster than printing the pool."""
    return bool(pool.services or pool.restricted or pool.per_node) or pool.masquerade is not None


def why_no_service_is_served(table: PoolDefinition) -> str:
    """Returns a warning if a setting keeps a Service pool from serving any Service, and otherwise ""."""
    if not table.get("services"):
        return ""
    start = f"pool {table['name']} cannot serve Services"
    if table.get("pod_cidr"):
        return f"{start}, because pod_cidr limits it to the nodes' podCIDRs. Remove pod_cidr"
    if table.get("kind") == PrefixKind.AGGREGATE:
        return f"{start}, because an aggregate supplies only blocks. Use the kind pool"
    return ""


def _present(table: PoolDefinition, keys: Iterable[str]) -> list[str]:
    """Returns those of the settings that the pool or one of its ranges has."""
    tables = (table, *range_tables(table["ranges"]))
    return [key for key in keys if any(key in each for each in tables)]


def _ignored_for_services(table: PoolDefinition) -> str:
    mode = table["services"]
    keys = [*_NOT_FOR_SERVICES, *_NOT_FOR_MODE.get(mode, ())]
    if table.get("announcer_selector") and "node_selector" not in keys:
        keys.append("node_selector")
    if ignored := _present(table, keys):
        return (
            f"pool {table['name']} has services = {mode}, so Services are not affected by {listed(ignored)}"
        )
    return ""


def _limited_to_one_node(table: PoolDefinition) -> str:
    keys = _present(table, ("node_limit",) if table.get("pod_cidr") else ("per_node", "node_limit"))
    if not keys:
        return ""
    return (
        f"pool {table['name']} serves Services, which all get their addresses from the controller's node, so "
        f"they can use only one node's share. Remove {listed(keys)}"
    )


def _selectors_of_manual_pool(table: PoolDefinition) -> str:
    keys = _present(table, ("pod_selector", "service_selector"))
    if not (keys and table.get("manual")) or table.get("restricted"):
        return ""
    return (
        f"pool {table['name']} is manual, so any Service that requests it is served regardless of "
        f"{listed(keys)}. To enforce the selectors, set restricted"
    )


def _restricted_without_selector(table: PoolDefinition) -> str:
    keys = _CLIENT_SELECTORS if table.get("services") else (*_CLIENT_SELECTORS, "node_selector")
    if not table.get("restricted") or _present(table, keys):
        return ""
    return (
        f"pool {table['name']} is restricted, but no selector limits its clients, so it admits everyone. "
        "Add a namespace_selector"
    )


def _masquerade_without_routes(table: PoolDefinition) -> str:
    network = table.get("network", DEFAULT_NETWORK)
    if network == DEFAULT_NETWORK or "masquerade" not in table:
        return ""
    return f"pool {table['name']} is in network {network}, which nodes do not route, so masquerade is ignored"


def _overridden_by_blocks(table: PoolDefinition) -> str:
    if not table.get("per_node"):
        return ""
    entries = range_tables(table["ranges"])
    settings = {
        f"{key} {value}"
        for part in entries
        for key in ("gateway", "prefix_length")
        if (value := part.get(key))
    }
    if not settings:
        return ""
    return (
        f"pool {table['name']} has per-node blocks, which override {listed(sorted(settings))}: a pod gets "
        "the prefix length of its node's block, and a gateway in that block. If all nodes share one "
        "subnet and router, use block_size instead of per_node or pod_cidr"
    )


_SERVICE_POOL_CHECKS = (
    why_no_service_is_served,
    _limited_to_one_node,
    _restricted_without_selector,
    _selectors_of_manual_pool,
    _ignored_for_services,
)
_OTHER_POOL_CHECKS = (_restricted_without_selector, _overridden_by_blocks, _masquerade_without_routes)


def node_in_pool(table: PoolDefinition, members: Iterable[Mapping[str, Any]]) -> str:
    """
    Returns a warning if pods could get a node's own IP address from a pool, and otherwise an empty string.

    Only pools that serve pods by default are checked.

    Args:
        table: The pool's `definition`, as returned by the HTTP API.
        members: The cluster's members, as returned by the HTTP API.
    """
    is_opt_in = any(table.get(key) for key in ("manual", "disabled", "services")) or not table.get(
        "pods", True
    )
    if (
        is_opt_in
        or table.get("kind") == "aggregate"
        or table.get("network", DEFAULT_NETWORK) != DEFAULT_NETWORK
    ):
        return ""
    ranges = [parse_range(part["range"]) for part in range_tables(table["ranges"])]
    for member in members:
        host = member["endpoint"].rpartition(":")[0].strip("[]")
        try:
            family, address = parse_address(host)
        except ValueError:  # the endpoint is a host name
            continue
        is_inside = any(
            span_family is family and span.start <= address < span.stop for span_family, span in ranges
        )
        if is_inside and not member.get("removed") and member["state"] != "left":
            return (
                f"pool {table['name']} contains {host}, the address of node {member['name']}, and also "
                "serves pods that do not request it. If it is for a second network, make it manual: "
                f"weaveipam pool change {table['name']} --manual"
            )
    return ""
