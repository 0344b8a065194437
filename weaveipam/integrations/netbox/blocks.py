"""
Determines when a pool needs another block from NetBox, and converts blocks to pool ranges.

A `Source` is the configuration that lets a pool grow from a NetBox prefix, and a block is a child prefix that
the pool has taken from it. This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from ipaddress import ip_interface

from ring.address import Family, Range, format_range, parse_range, subtract, union
from weaveipam.client.responses import ClusterPool, Pool
from weaveipam.config.netbox import Network, Source
from weaveipam.config.pool_definition import RangeDefinition, RangeOptions, range_tables
from weaveipam.config.range_drafts import edges, has_edges, link_of
from weaveipam.integrations.netbox.client import Record


def range_of(network: Network) -> Range:
    """Converts a prefix to a range of integers."""
    return Range(int(network.network_address), int(network.broadcast_address) + 1)


def ranges_in(texts: Iterable[str], family: Family) -> tuple[Range, ...]:
    """Parses ranges, and returns the union of those in one family, as sorted, disjoint ranges."""
    return union(addresses for range_family, addresses in map(parse_range, texts) if range_family is family)


def addresses_of(record: Record) -> str:
    """Returns the addresses of a NetBox prefix, IP address or IP range, as a string for `ranges_in`."""
    if "prefix" in record:
        return record["prefix"]
    texts = [record["address"]] if "address" in record else [record["start_address"], record["end_address"]]
    return "-".join(str(ip_interface(text).ip) for text in texts)


def why_cannot_grow(source: Source, pool: Pool) -> str:
    """Returns the reason why a pool cannot use another block, or "" if it can."""
    settings = pool["definition"]
    for key in ("kind", "limit", "pod_cidr"):
        if settings.get(key):
            return f"pool {source.pool} has the setting {key}, so it cannot grow. Use another pool"
    for key, texts in (("per_node", settings.get("per_node")), ("block_size", settings.get("block_size"))):
        if (_block_size(texts, source) or 0) > 1 << (source.prefix.max_prefixlen - source.block):
            return f"a block of /{source.block} is smaller than {key} of pool {source.pool}. Use larger ones"
    return ""


def is_low(source: Source, pool: Pool, counts: Iterable[ClusterPool]) -> bool:
    """
    Returns whether a pool is low on free addresses, and so needs another block.

    Addresses of unreachable members count as free, because an outage would otherwise exhaust the prefix.
    """
    family = Family(source.prefix.version)
    if pool["disabled"]:
        return False
    node_block = _block_size(pool["definition"].get("per_node"), source)
    # Each new node needs a whole `per_node` block, so only addresses outside the existing nodes' blocks
    # count.
    if node_block is not None:
        assigned = ranges_in((text for texts in (pool["blocks"] or {}).values() for text in texts), family)
        spare = subtract(ranges_in(pool["ranges"], family), assigned)
        return sum(piece.size for piece in spare) < max(source.low, node_block)
    pool_counts = [
        count for count in counts if (count["name"], count["family"]) == (source.pool, int(family))
    ]
    return sum(count["free"] + count["cooling"] + count["unreachable"] for count in pool_counts) < source.low


def entries_for(
    source: Source, piece: Range, foreign: Sequence[Range], pool: Pool | None
) -> list[RangeDefinition]:
    """
    Returns the entry to add to a pool's `ranges` for a block, or for part of a block.

    The result is a list with one entry, or an empty list if none of the addresses is usable.

    Args:
        source: The source that the block comes from.
        piece: The addresses to add.
        foreign: The addresses that NetBox has recorded for other uses, sorted and disjoint.
        pool: The pool, whose DNS servers, routes and VLAN are inherited where they apply. None if the pool
            does not exist yet.
    """
    family = Family(source.prefix.version)
    length = _subnet_length(source)
    link = link_of(family, piece.start, length)
    gateway = gateway_of(source, piece)
    unusable = [*foreign, *edges(family, length, link), *ranges_in({gateway} - {"none"}, family)]
    if not subtract((piece,), union(unusable)):
        return []
    entry: RangeDefinition = {
        **_inherited_settings(source, pool),
        "range": format_range(family, piece),
        "prefix_length": length,
        "set_aside": source.subnet != "none",
        "gateway": gateway,
        "exclude": [format_range(family, both) for other in foreign if (both := other.meet(piece))],
    }
    return [entry]


def gateway_of(source: Source, piece: Range) -> str:
    """Returns the gateway address for a block or part of a block, or the string `none`."""
    family, length = Family(source.prefix.version), _subnet_length(source)
    if source.gateway:
        return source.gateway
    if not has_edges(family, length):
        return "none"
    link = link_of(family, piece.start, length)
    return format_range(family, Range(link.start + 1, link.start + 2))


def _subnet_length(source: Source) -> int:
    prefix = source.prefix
    return {"block": source.block, "prefix": prefix.prefixlen, "none": prefix.max_prefixlen}[source.subnet]


def _inherited_settings(source: Source, pool: Pool | None) -> RangeOptions:
    """
    Returns the settings that a new range inherits from the pool's first range of the same family.

    The VLAN, and routes that have a gateway, are inherited only if both ranges are in the same subnet.
    """
    family = Family(source.prefix.version)
    if pool:
        for entry in range_tables(pool["definition"]["ranges"]):
            range_family, addresses = parse_range(entry["range"])
            if range_family is family:
                same_link = source.subnet == "prefix" and range_of(source.prefix).covers(addresses)
                routes = [route for route in entry.get("routes", ()) if same_link or "gw" not in route]
                settings: RangeOptions = {"routes": routes} if routes else {}
                if dns := entry.get("dns"):
                    settings["dns"] = dns
                if same_link and (vlan := entry.get("vlan")):
                    settings["vlan"] = vlan
                return settings
    return {}


def _block_size(texts: Sequence[str] | None, source: Source) -> int | None:
    """Returns the block size, in addresses, of the setting `per_node` or `block_size`, or None if unset."""
    bits = source.prefix.max_prefixlen
    lengths = [int(text[1:]) for text in texts or ()]
    if not lengths:
        return None
    # The setting lists one prefix length for both families, or the IPv4 length followed by the IPv6 length.
    return 1 << max(0, bits - (lengths[0] if bits == Family.V4.bits else lengths[-1]))
