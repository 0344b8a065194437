"""
Merges a pool's table in the configuration file into the existing pool, during a reload.

This is a three-way merge, like `kubectl apply`. Settings in the file are applied, settings that were never in
the file keep their values in the cluster, and settings that were removed from the file are reset to their
defaults.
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
from weaveipam.config.ranges import RANGE_SETTING_KEYS
from weaveipam.core.protocol.values import Pool, PoolRange

_Values: TypeAlias = Mapping[str, Any]
_FamilyRange: TypeAlias = tuple[Family, Range]


def merge_pool(current: Pool, settings: _Values, former_tables: Sequence[_Values]) -> Pool:
    """
    Returns the pool that results from reloading its table.

    Args:
        current: The existing pool.
        settings: The pool's table in the file, in the form that `parse_pool` accepts.
        former_tables: The pool's tables in earlier versions of the file. Settings that appear only in these
            tables are reset.

    Raises:
        ValueError: the table is invalid, or conflicts with the pool's other settings.
    """
    tables = (settings, *former_tables)
    # Pool-level settings: start from the file, and keep the existing values that no version of it has set.
    merged = {key: value for key, value in settings.items() if key != "ranges"}
    for key, value in pool_table(current).items():
        if key in MERGED_KEYS:
            removed = {name for table in former_tables for name in table.get(key, {})}
            remaining = {name: entry for name, entry in value.items() if name not in removed}
            merged[key] = {**remaining, **settings.get(key, {})}
        elif key not in ("ranges", *RANGE_SETTING_KEYS) and not any(key in table for table in tables):
            merged[key] = value
    # Per-range settings: likewise, but separately for each range.
    unspecified_keys = [key for key in RANGE_SETTING_KEYS if not any(key in table for table in tables)]
    existing, former = _ExistingSettings(current), _FormerSettings(former_tables)
    merged["ranges"] = [
        {
            **existing.entry(
                family_range,
                [key for key in unspecified_keys if key not in entry and not former.has(key, family_range)],
            ),
            **entry,
        }
        for entry, family_range in _range_entries(settings)
    ]
    return parse_pool(merged, current)


def _range_entries(table: _Values) -> list[tuple[dict[str, Any], _FamilyRange]]:
    """Returns the settings and the addresses of each range in a pool's table."""
    return [(entry, parse_range(entry["range"])) for entry in range_tables(table["ranges"])]


class _FormerSettings:
    """The per-range settings that appeared in earlier versions of the file."""

    def __init__(self, tables: Sequence[_Values]) -> None:
        ranges_by_key: dict[tuple[str, Family], list[Range]] = {}
        for table in tables:
            for entry, (family, addresses) in _range_entries(table):
                for key in entry:
                    ranges_by_key.setdefault((key, family), []).append(addresses)
        self._ranges_by_key = {key: union(ranges) for key, ranges in ranges_by_key.items()}

    def has(self, key: str, family_range: _FamilyRange) -> bool:
        """Returns whether an earlier version of the file set `key` for any of these addresses."""
        family, addresses = family_range
        return bool(meeting(self._ranges_by_key.get((key, family), ()), addresses))


class _ExistingSettings:
    """The per-range settings of the existing pool."""

    def __init__(self, pool: Pool) -> None:
        self._ranges = pool.ranges
        _, entries = gateway_entries(pool.ranges, subnets=has_subnets(pool))
        self._gateways = {
            (part.family, part.range): entry["gateway"]
            for part, entry in zip(pool.ranges, entries, strict=True)
            if entry.get("gateway")
        }
        """The gateway of each range whose table has to specify it, by family and range."""
        dns_of_ranges = [attributes_table(part.attributes).get("dns") for part in pool.ranges]
        self._dns = dns_of_ranges[0] if all(dns == dns_of_ranges[0] for dns in dns_of_ranges) else None
        """The DNS settings that all ranges share, which new ranges inherit. None if the ranges differ."""

    def entry(self, family_range: _FamilyRange, keys: Collection[str]) -> dict[str, Any]:
        """Returns the existing values of the settings `keys` for the range `family_range`, as a table."""
        family, new_range = family_range
        parts = overlapping(self._ranges, family, new_range)
        settings: dict[str, Any] = {"dns": self._dns} if self._dns else {}
        if parts:  # if several existing ranges overlap it, the first takes precedence
            settings = {**attributes_table(parts[0].attributes), **_link_entry(parts[0], new_range)}
            if gateway := self._gateways.get((family, parts[0].range)):
                settings["gateway"] = gateway
        written = [written_of(part) for part in parts]
        excluded = (addresses for piece in written for addresses in piece.exclude)
        reserved = (addresses for piece in written for addresses in piece.reserve)
        for key, ranges in (("exclude", excluded), ("reserve", reserved)):
            if inside := [overlap for addresses in ranges if (overlap := addresses.meet(new_range))]:
                settings[key] = [format_range(family, addresses) for addresses in inside]
        return {key: value for key, value in settings.items() if key in keys}


def _link_entry(part: PoolRange, addresses: Range) -> dict[str, Any]:
    """Returns the subnet settings that a new range inherits from an existing range that it overlaps."""
    settings: dict[str, Any] = {}
    length = cidr_length(part.family, part.range)
    implied_length = part.family.bits if length is None else length
    if part.range == addresses or part.prefix_length != implied_length:  # otherwise the new range implies it
        settings["prefix_length"] = part.prefix_length
    set_aside = written_of(part).set_aside
    if set_aside is not None:
        settings["set_aside"] = set_aside
    return settings
