"""
Merges a pool's table in the configuration file into the existing pool, during a reload.

This is a three-way merge, like `kubectl apply`. Settings in the file are applied, settings that were never in
the file keep their values in the cluster, and settings that were removed from the file are reset to their
defaults. `exclude` and `reserve` are merged address by address, so a reload frees only the addresses that
were removed from the file.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from itertools import chain
from typing import Any, TypeAlias

from ring.address import Family, Range, format_ranges, meeting, parse_range, subtract, union
from weaveipam.config.gateways import gateway_entries
from weaveipam.config.pool_definition import ADDRESS_LISTS, RangeDefinition, RangeOptions, range_tables
from weaveipam.config.pool_patch import MERGED_KEYS
from weaveipam.config.pool_printer import attributes_table, pool_table
from weaveipam.config.pools import has_subnets, parse_pool
from weaveipam.config.range_drafts import cidr_length, overlapping, written_of
from weaveipam.config.ranges import RANGE_SETTING_KEYS
from weaveipam.core.protocol.values import Pool, PoolRange
from weaveipam.core.protocol.wording import listed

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
    current_table: _Values = pool_table(current)
    for key, value in current_table.items():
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
    for key in ADDRESS_LISTS:
        if kept := _kept_addresses(current, key, tables):
            merged[key] = [*_texts(settings.get(key)), *kept]
    return parse_pool(merged, current)


def describe_kept(merged: Pool, settings: _Values) -> str:
    """Returns a note if a pool's table lists exclusions or reservations, but not all that the pool keeps."""
    entries = (settings, *range_tables(settings["ranges"]))
    return "; ".join(
        f"{key} also keeps {listed(kept)}, which the file lacks. To free that, use pool change --{key} with "
        "--free-addresses"
        for key in ADDRESS_LISTS
        if any(key in entry for entry in entries) and (kept := _kept_addresses(merged, key, [settings]))
    )


def _kept_addresses(current: Pool, key: str, tables: Sequence[_Values]) -> list[str]:
    """
    Returns the addresses in a pool's `exclude` or `reserve` that no version of the file has listed there.

    `tables` are the pool's table in the file, and then its former tables. Addresses outside the ranges of the
    first table are omitted.
    """
    entries: Iterable[_Values] = (
        entry for table in tables for entry in (table, *range_tables(table["ranges"]))
    )
    in_file = [parse_range(text) for entry in entries for text in _texts(entry.get(key))]
    ranges = [family_range for _, family_range in _range_entries(tables[0])]
    kept: list[str] = []
    for family in Family:
        written = (getattr(written_of(part), key) for part in current.ranges if part.family is family)
        others = subtract(chain.from_iterable(written), (each for of, each in in_file if of is family))
        inside = (meeting(others, addresses) for of, addresses in ranges if of is family)
        kept += format_ranges(family, chain.from_iterable(inside))
    return kept


def _texts(value: str | Sequence[str] | None) -> Sequence[str]:
    """Returns the entries of a setting that accepts one string or a list."""
    return [value] if isinstance(value, str) else value or ()


def _range_entries(table: _Values) -> list[tuple[RangeDefinition, _FamilyRange]]:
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
        settings: RangeOptions = {"dns": self._dns} if self._dns else {}
        if parts:  # if several existing ranges overlap it, the first takes precedence
            settings = {**attributes_table(parts[0].attributes), **_link_entry(parts[0], new_range)}
            if gateway := self._gateways.get((family, parts[0].range)):
                settings["gateway"] = gateway
        return {key: value for key, value in settings.items() if key in keys}


def _link_entry(part: PoolRange, addresses: Range) -> RangeOptions:
    """Returns the subnet settings that a new range inherits from an existing range that it overlaps."""
    settings: RangeOptions = {}
    length = cidr_length(part.family, part.range)
    implied_length = part.family.bits if length is None else length
    if part.range == addresses or part.prefix_length != implied_length:  # otherwise the new range implies it
        settings["prefix_length"] = part.prefix_length
    set_aside = written_of(part).set_aside
    if set_aside is not None:
        settings["set_aside"] = set_aside
    return settings
