"""Applies a partial update, or a complete replacement of the settings, to an existing pool."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from weaveipam.config.pool_additions import require_gateways, split_additions, with_additions
from weaveipam.config.pool_definition import range_tables
from weaveipam.config.pool_printer import pool_table
from weaveipam.config.pools import NON_SUBNET_KINDS, parse_pool
from weaveipam.config.ranges import RANGE_SETTING_KEYS
from weaveipam.core.protocol.values import Pool

MERGED_KEYS = ("labels", "preallocate")
"""The settings whose entries are merged with the existing entries instead of replacing them."""


def apply_replacement(current: Pool, settings: Mapping[str, Any]) -> Pool:
    """
    Returns the pool that results from replacing all settings of an existing pool.

    The pool keeps its `network`, `kind` and `disabled` unless `settings` specifies them. It gets a new
    gateway only if `settings` specifies one.

    Raises:
        ValueError: the settings are invalid.
    """
    inherited = {"network": current.network, "disabled": current.disabled, "kind": current.kind}
    return parse_pool({**inherited, **without_unset(settings), "name": current.name}, current)


def apply_patch(current: Pool, settings: Mapping[str, Any]) -> Pool:
    """
    Returns the pool with some of its settings changed.

    A pool-level setting replaces the same setting in all of the pool's ranges.

    Args:
        current: The existing pool.
        settings: The settings to change, in the form that `parse_pool` accepts. None removes a setting.
            The keys of `pool_additions` append to a list instead of replacing it.

    Raises:
        ValueError: the settings are invalid, or they replace the ranges without repeating settings that the
            old ranges had.
    """
    # The defaults of a range depend on `services`. If the patch changes that setting, convert the pool with
    # the new defaults, so that the table explicitly states every value that would otherwise change.
    subnets = current.kind not in NON_SUBNET_KINDS and not settings.get("services", current.services)
    table: dict[str, Any] = {**pool_table(current, subnets=subnets)}
    ranges: Sequence[Mapping[str, Any]] = range_tables(table["ranges"])
    settings, additions = split_additions({**settings, "name": current.name})
    if settings.get("ranges") is None:
        settings.pop("ranges", None)
    for key in MERGED_KEYS:
        if isinstance(settings.get(key), dict):
            settings[key] = without_unset({**table.get(key, {}), **settings[key]})
    if "ranges" in settings:
        _reject_lost_settings(ranges, settings)
    else:
        if isinstance(settings.get("dns"), dict):
            dns = settings.pop("dns")
            ranges = [{**entry, "dns": without_unset({**entry.get("dns", {}), **dns})} for entry in ranges]
        unchanged_keys = [key for key in ("range", *RANGE_SETTING_KEYS) if key not in settings]
        table["ranges"] = [{key: entry[key] for key in unchanged_keys if key in entry} for entry in ranges]
    table = without_unset({**table, **settings})
    if not additions:
        return parse_pool(table, current)
    extended = parse_pool(with_additions(current, table, additions), current)
    if "add_ranges" in additions:
        require_gateways(current, extended, additions)
    return extended


def _reject_lost_settings(ranges: Sequence[Mapping[str, Any]], settings: Mapping[str, Any]) -> None:
    """Raises ValueError if the old ranges had a setting that neither the new ranges nor the pool specify."""
    new_ranges = settings["ranges"] if isinstance(settings["ranges"], list) else [settings["ranges"]]
    specified_keys = {*settings, *(key for entry in new_ranges if isinstance(entry, dict) for key in entry)}
    lost = [
        key
        for key in RANGE_SETTING_KEYS
        if key not in specified_keys and any(key in entry for entry in ranges)
    ]
    if lost:
        raise ValueError(
            f"ranges: add {', '.join(lost)} too, as the old ranges had them, or set them to null. "
            "To keep the old ranges and add one, use --add-range, or add_ranges in the HTTP API"
        )


def without_unset(settings: Mapping[str, Any]) -> dict[str, Any]:
    """Returns the settings without None values, except for `gateway`, where None means no gateway."""
    return {key: value for key, value in settings.items() if value is not None or key == "gateway"}
