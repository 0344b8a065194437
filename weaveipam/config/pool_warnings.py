"""Warns about pools that are valid, but are probably not what the operator intended."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

from ring.address import parse_address, parse_range
from weaveipam.config.pool_definition import PoolDefinition, range_tables
from weaveipam.core.protocol.values import DEFAULT_NETWORK
from weaveipam.core.protocol.wording import listed


def ignored_settings(table: PoolDefinition) -> str:
    """
    Returns a warning if per-node blocks override a pool's gateway or prefix length, and otherwise "".

    `table` is the pool's `definition`, as returned by the HTTP API.
    """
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


def node_in_pool(table: PoolDefinition, members: Iterable[Mapping[str, Any]]) -> str:
    """
    Returns a warning if pods could get a node's own IP address from a pool, and otherwise an empty string.

    Only pools that serve pods by default are checked.

    Args:
        table: The pool's `definition`, as returned by the HTTP API.
        members: The cluster's members, as returned by the HTTP API.
    """
    is_opt_in = any(table.get(key) for key in ("manual", "disabled", "services"))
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
