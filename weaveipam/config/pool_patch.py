"""Changes single settings of a pool."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from weaveipam.config.pool_printer import pool_table
from weaveipam.config.pools import WHOLE_KINDS, parse_pool
from weaveipam.config.range_drafts import range_tables
from weaveipam.config.ranges import LINK_KEYS
from weaveipam.core.protocol.values import Pool

MERGED_KEYS = ("labels", "preallocate")
"""Tables that are merged with the present one, not replaced."""


def replaced(current: Pool, settings: Mapping[str, Any]) -> Pool:
    """
    The pool of a table that replaces an existing pool.

    Unless the table sets them, its network, its kind and whether it is disabled stay. It only gets a new
    gateway if the table names one.

    Raises:
        ValueError: as `parse_pool`.
    """
    kept = {"network": current.network, "disabled": current.disabled, "kind": current.kind}
    return parse_pool({**kept, **without_unset(settings), "name": current.name}, current)


def patched(current: Pool, settings: Mapping[str, Any]) -> Pool:
    """
    The pool with some settings changed.

    A setting of the pool replaces those of its ranges.

    Args:
        current: The present pool.
        settings: Settings for `parse_pool`. None removes one.

    Raises:
        ValueError: as `parse_pool`, or the table has new ranges, but lacks settings that the old ones had.
    """
    # `services` changes the defaults. The table must then name what the old defaults gave.
    subnets = current.kind not in WHOLE_KINDS and not settings.get("services", current.services)
    table = pool_table(current, subnets=subnets)
    ranges = range_tables(table["ranges"])
    settings = {**settings, "name": current.name}
    if settings.get("ranges") is None:
        settings.pop("ranges", None)
    for key in MERGED_KEYS:
        if isinstance(settings.get(key), dict):
            settings[key] = without_unset({**table.get(key, {}), **settings[key]})
    if "ranges" in settings:
        _refuse_lost(ranges, settings)
    else:
        if isinstance(settings.get("dns"), dict):
            dns = settings.pop("dns")
            ranges = [{**entry, "dns": without_unset({**entry.get("dns", {}), **dns})} for entry in ranges]
        kept = [key for key in ("range", *LINK_KEYS) if key not in settings]
        table["ranges"] = [{key: entry[key] for key in kept if key in entry} for entry in ranges]
    return parse_pool(without_unset({**table, **settings}), current)


def _refuse_lost(ranges: Sequence[Mapping[str, Any]], settings: Mapping[str, Any]) -> None:
    """Refuses new ranges if neither they nor the pool have a setting that the old ranges had."""
    new = settings["ranges"] if isinstance(settings["ranges"], list) else [settings["ranges"]]
    given = {*settings, *(key for entry in new if isinstance(entry, dict) for key in entry)}
    lost = [key for key in LINK_KEYS if key not in given and any(key in entry for entry in ranges)]
    if lost:
        raise ValueError(
            f"ranges: add {', '.join(lost)} too, as the old ranges had them, or set them to null"
        )


def without_unset(settings: Mapping[str, Any]) -> dict[str, Any]:
    """The settings of a table that are not None. For `gateway`, None counts, and means no gateway."""
    return {key: value for key, value in settings.items() if value is not None or key == "gateway"}
