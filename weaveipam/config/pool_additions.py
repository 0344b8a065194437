"""
Adds ranges, exclusions and reservations to a pool, and keeps all that it has.

The settings `ranges`, `exclude` and `reserve` replace a whole list. A patch therefore also accepts the keys
in `ADDITIONS`, which append to these lists.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, TypeAlias

from ring.address import Family, Range, format_address, format_range, format_ranges, parse_range, subtract
from weaveipam.config.pool_definition import RangeOptions, range_tables
from weaveipam.config.pool_printer import attributes_table
from weaveipam.config.range_drafts import cidr_length, link_of, overlapping
from weaveipam.config.ranges import RANGE_SETTING_KEYS
from weaveipam.config.tables import Table
from weaveipam.core.protocol.values import Pool, PoolRange
from weaveipam.core.protocol.wording import listed

ADDITIONS = {"add_ranges": "ranges", "add_exclude": "exclude", "add_reserve": "reserve"}
"""The keys that append to a list, each with the setting that contains the list."""

_Values: TypeAlias = Mapping[str, Any]


def split_additions(settings: _Values) -> tuple[dict[str, Any], dict[str, Any]]:
    """
    Splits a patch into the settings that replace values, and those for `with_additions`.

    If the patch adds ranges, its range settings, such as `gateway`, describe only the new ranges.

    Raises:
        ValueError: the patch both replaces a list and appends to it.
    """
    additions = {key: settings[key] for key in ADDITIONS if settings.get(key) is not None}
    for key in additions:
        if ADDITIONS[key] in settings:
            raise ValueError(f"{key}: do not combine it with {ADDITIONS[key]}, which replaces the whole list")
    if "add_ranges" in additions:
        additions |= {key: settings[key] for key in RANGE_SETTING_KEYS if key in settings}
    others = {key: value for key, value in settings.items() if key not in {*ADDITIONS, *additions}}
    return others, additions


def with_additions(pool: Pool, table: _Values, additions: _Values) -> dict[str, Any]:
    """
    Returns a pool's table with the additions. A range that the pool already has gets the patch's options.

    Raises:
        ValueError: a value is not a range, or a new range overlaps another range of the pool.
    """
    problems: list[str] = []
    reader = Table({key: additions[key] for key in ADDITIONS if key in additions}, ADDITIONS, problems)
    added = {key: reader.parsed(key, lambda text: (text, *parse_range(text))) for key in ADDITIONS}
    if problems:
        raise ValueError("\n".join(problems))
    own = {key: additions[key] for key in RANGE_SETTING_KEYS if key in additions}
    # `parse_pool` appends these pool-level lists to those of the ranges that contain the addresses.
    lists = {key: value for key in ("exclude", "reserve") if (value := own.pop(key, None))}
    lists |= {ADDITIONS[key]: [text for text, _, _ in added[key]] for key in ADDITIONS if added[key]}
    entries: dict[tuple[Family, Range], _Values] = {
        parse_range(entry["range"]): entry for entry in range_tables(table["ranges"])
    }
    for text, family, addresses in added["add_ranges"]:
        if (family, addresses) in entries:
            entries[family, addresses] = _without_reset({**entries[family, addresses], **own})
        elif _is_new(pool, family, addresses):
            inherited = _inherited(pool, family, addresses)
            entries[family, addresses] = _without_reset({**inherited, **own, "range": text})
        elif own:
            raise ValueError(
                f"add_ranges: {text} is part of a larger range, so it cannot have its own settings"
            )
    return {**table, **lists, "ranges": [*entries.values()]}


def require_gateways(before: Pool, after: Pool, additions: _Values) -> None:
    """Raises ValueError if a new range has no gateway by omission, although the others of its family do."""
    if "gateway" in additions:
        return
    with_gateways = {part.family for part in before.ranges}
    with_gateways -= {part.family for part in before.ranges if part.gateway is None}
    for part in after.ranges:
        if part.gateway is None and part.family in with_gateways:
            raise ValueError(
                f"gateway: the other ranges of pool {before.name} have one. Specify that of "
                f"{format_range(part.family, part.range)} with --gateway ADDRESS, or use --gateway none"
            )


def _without_reset(entry: _Values) -> dict[str, Any]:
    """Drops the settings that the patch sets to null, so that a new range does not inherit them."""
    return {key: value for key, value in entry.items() if value is not None or key == "gateway"}


def _is_new(pool: Pool, family: Family, addresses: Range) -> bool:
    """Returns whether a pool has none of a range's addresses. Raises ValueError if it has only some."""
    existing = [part.range for part in overlapping(pool.ranges, family, addresses)]
    missing = subtract([addresses], existing)
    if existing and missing:
        options = " ".join(f"--add-range {text}" for text in format_ranges(family, missing))
        raise ValueError(
            f"add_ranges: {format_range(family, addresses)} overlaps "
            f"{listed(format_ranges(family, existing))}, which the pool already has. To add the other "
            f"addresses: weaveipam pool change {pool.name} {options}"
        )
    return not existing


def _inherited(pool: Pool, family: Family, addresses: Range) -> dict[str, Any]:
    """
    Returns the settings that a new range gets from the pool's other ranges.

    A range in the subnet of another one gets all its settings. Any other range gets the DNS settings, the
    VLAN and the routes without a gateway that the pool's ranges have in common.
    """
    same_family = [part for part in pool.ranges if part.family is family]
    for part in same_family:
        if _shares_link(part, addresses):
            return {**attributes_table(part.attributes), **_link_settings(part)}
    routes = _common(same_family).get("routes", ())
    common = {key: value for key, value in _common(pool.ranges).items() if key != "routes"}
    return common | {"routes": [route for route in routes if "gw" not in route] or None}


def _shares_link(part: PoolRange, addresses: Range) -> bool:
    """Returns whether addresses are in a range's subnet, or neither of the two has a subnet."""
    if part.prefix_length == part.family.bits:
        return cidr_length(part.family, addresses) is None
    return link_of(part.family, part.range.start, part.prefix_length).covers(addresses)


def _link_settings(part: PoolRange) -> RangeOptions:
    """Returns the settings that put a new range on an existing range's link, whose gateway it then gets."""
    if part.prefix_length < part.family.bits:
        return {"prefix_length": part.prefix_length}
    return {} if part.gateway is None else {"gateway": format_address(part.family, part.gateway)}


def _common(ranges: Sequence[PoolRange]) -> dict[str, Any]:
    """Returns the DNS, route and VLAN settings in which all the ranges agree."""
    first, *others = [attributes_table(part.attributes) for part in ranges] or [{}]
    return {key: value for key, value in first.items() if all(other.get(key) == value for other in others)}
