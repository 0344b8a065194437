"""
Applies the table of a configuration file to an existing pool.

Keys in the file change the pool.  Keys that were never in the file stay as they are in the cluster.  Keys
that were removed from the file return to their default.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import Any, TypeAlias

from ring.address import Family, Range, format_range, meeting, parse_range, union
from weaveipam.config.gateways import gateway_entries
from weaveipam.config.pool_patch import MERGED_KEYS
from weaveipam.config.pool_printer import attributes_table, pool_table
from weaveipam.config.pools import has_subnets, parse_pool
from weaveipam.config.range_drafts import cidr_length, overlapping, range_tables, written_of
from weaveipam.config.ranges import LINK_KEYS
from weaveipam.core.protocol.values import Pool, PoolRange

_Values: TypeAlias = Mapping[str, Any]
_Place: TypeAlias = tuple[Family, Range]


def merged(current: Pool, settings: _Values, formerly: Sequence[_Values]) -> Pool:
    """
    The pool after a reload of the file.

    Args:
        current: The present pool.
        settings: The pool's table in the file, for `parse_pool`.
        formerly: Earlier tables of this pool in the file. Keys that only these have are reset.

    Raises:
        ValueError: the file contradicts other settings of the pool, or as `parse_pool`.
    """
    tables = (settings, *formerly)
    wanted = {key: value for key, value in settings.items() if key != "ranges"}
    for key, value in pool_table(current).items():
        if key in MERGED_KEYS:
            gone = {name for table in formerly for name in table.get(key, {})}
            kept = {name: entry for name, entry in value.items() if name not in gone}
            wanted[key] = {**kept, **settings.get(key, {})}
        elif key not in ("ranges", *LINK_KEYS) and not any(key in table for table in tables):
            wanted[key] = value
    open_keys = [key for key in LINK_KEYS if not any(key in table for table in tables)]
    present, former = _Present(current), _Former(formerly)
    wanted["ranges"] = [
        {
            **present.entry(
                place, [key for key in open_keys if key not in entry and not former.has(key, place)]
            ),
            **entry,
        }
        for entry, place in _entries(settings)
    ]
    return parse_pool(wanted, current)


def _entries(table: _Values) -> list[tuple[dict[str, Any], _Place]]:
    """The settings of each range in a table, with its addresses."""
    return [(entry, parse_range(entry["range"])) for entry in range_tables(table["ranges"])]


class _Former:
    """The settings of single ranges in earlier tables."""

    def __init__(self, tables: Sequence[_Values]) -> None:
        found: dict[tuple[str, Family], list[Range]] = {}
        for table in tables:
            for entry, (family, addresses) in _entries(table):
                for key in entry:
                    found.setdefault((key, family), []).append(addresses)
        self._ranges_by_key = {key: union(ranges) for key, ranges in found.items()}

    def has(self, key: str, place: _Place) -> bool:
        """Whether an earlier table had this key for any of these addresses."""
        family, addresses = place
        return bool(meeting(self._ranges_by_key.get((key, family), ()), addresses))


class _Present:
    """The settings of the ranges in a present pool."""

    def __init__(self, pool: Pool) -> None:
        self._ranges = pool.ranges
        _, entries = gateway_entries(pool.ranges, subnets=has_subnets(pool))
        self._gateways = {
            (part.family, part.range): entry["gateway"]
            for part, entry in zip(pool.ranges, entries, strict=True)
            if entry.get("gateway")
        }
        """The gateways in the tables of ranges."""
        dns_of_ranges = [attributes_table(part.attributes).get("dns") for part in pool.ranges]
        self._dns = dns_of_ranges[0] if all(dns == dns_of_ranges[0] for dns in dns_of_ranges) else None
        """The DNS settings that all ranges share. New ranges get them too."""

    def entry(self, place: _Place, keys: Collection[str]) -> dict[str, Any]:
        """These settings of the present range at a place, as in a table."""
        family, wanted = place
        parts = overlapping(self._ranges, family, wanted)
        settings: dict[str, Any] = {"dns": self._dns} if self._dns else {}
        if parts:  # the first one takes precedence
            settings = {**attributes_table(parts[0].attributes), **_link_entry(parts[0], wanted)}
            if gateway := self._gateways.get((family, parts[0].range)):
                settings["gateway"] = gateway
        written = [written_of(part) for part in parts]
        excluded = (addresses for piece in written for addresses in piece.exclude)
        reserved = (addresses for piece in written for addresses in piece.reserve)
        for key, ranges in (("exclude", excluded), ("reserve", reserved)):
            if inside := [both for addresses in ranges if (both := addresses.meet(wanted))]:
                settings[key] = [format_range(family, addresses) for addresses in inside]
        return {key: value for key, value in settings.items() if key in keys}


def _link_entry(part: PoolRange, addresses: Range) -> dict[str, Any]:
    """The link settings of a present range, for a new range with some of its addresses."""
    settings: dict[str, Any] = {}
    length = cidr_length(part.family, part.range)
    usual = part.family.bits if length is None else length
    if part.range == addresses or part.prefix_length != usual:  # otherwise it follows from the new range
        settings["prefix_length"] = part.prefix_length
    edges = written_of(part).set_aside
    if edges is not None:
        settings["set_aside"] = edges
    return settings
