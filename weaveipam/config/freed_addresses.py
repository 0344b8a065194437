"""Finds the addresses that an operator had kept out of use, and that an edit of their pool frees."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from itertools import chain
from typing import Any

from ring.address import Family, Range, format_ranges, meeting, parse_range, subtract, union
from weaveipam.config.range_drafts import written_of
from weaveipam.core.protocol.kept_out import kept_out
from weaveipam.core.protocol.values import Pool, PoolRange
from weaveipam.core.protocol.wording import listed

OPTIONS_MAX = 16
"""The most ranges for which the warning prints a command, so that it fits into a Kubernetes event."""


def freed_addresses(before: Pool, after: Pool, draining: Iterable[str] = ()) -> str:
    """
    Returns a warning if any client can now get an address that was excluded, reserved or a gateway, or "".

    Args:
        before: The pool before the edit.
        after: The pool after the edit.
        draining: The ranges that were reserved only in order to remove them.
    """
    freed = _find_freed(before, after, draining=[*draining])
    texts = [*chain(*freed.values())]
    if not texts:
        return ""
    options = " ".join(f"{option} {text}" for option, each in freed.items() for text in each)
    remedy = f"run: weaveipam pool change {after.name} {options}"
    return (
        f"pool {after.name} no longer excludes or reserves {listed(texts)}, so any client can get these "
        f"addresses. If they are still in use, {remedy if len(texts) <= OPTIONS_MAX else 'undo the change'}"
    )


def freed_as_side_effect(before: Pool, after: Pool, patch: Mapping[str, Any]) -> list[str]:
    """
    Returns the ranges that an edit frees without having been asked to.

    Args:
        before: The pool before the edit.
        after: The pool after the edit.
        patch: The changed settings, or nothing if the edit replaces the whole pool. Resetting `exclude`,
            `reserve` or `gateway` asks for the addresses of that setting to be freed.
    """
    cleared = {key for key, value in patch.items() if value is None}
    if patch.get("gateway") in ("none", ["none"], []):
        cleared.add("gateway")
    return [*chain(*_find_freed(before, after, cleared=cleared).values())]


def _find_freed(
    before: Pool, after: Pool, *, draining: Collection[str] = (), cleared: Collection[str] = ()
) -> dict[str, list[str]]:
    """Returns the freed ranges by the option that keeps them out, ignoring the settings in `cleared`."""
    freed: dict[str, list[str]] = {"--add-exclude": [], "--add-reserve": []}
    for family in Family:
        dynamic = subtract(_dynamic(after, family), _of_family(map(parse_range, draining), family))
        old = [part for part in before.ranges if part.family is family]
        excluded = union(addresses for part in old for addresses in _excluded(part, cleared))
        reserved = subtract((addresses for part in old for addresses in written_of(part).reserve), excluded)
        for option, kept in zip(freed, (excluded, () if "reserve" in cleared else reserved), strict=True):
            freed[option] += format_ranges(family, [it for each in kept for it in meeting(dynamic, each)])
    return freed


def _excluded(part: PoolRange, cleared: Collection[str]) -> Iterator[Range]:
    """Yields a range's gateway and the operator's exclusions, unless their setting is in `cleared`."""
    if "exclude" not in cleared:
        yield from written_of(part).exclude
    if part.gateway is not None and "gateway" not in cleared:
        yield Range(part.gateway, part.gateway + 1)


def _dynamic(pool: Pool, family: Family) -> tuple[Range, ...]:
    """Returns the addresses that any client can get, now or after the pool's `limit` was raised."""
    parts = [part for part in pool.ranges if part.family is family]
    kept = kept_out(pool, family)
    excluded = subtract(kept.excluded, (addresses for part in parts for addresses in part.beyond_limit))
    written = (addresses for part in parts for addresses in written_of(part).reserve)
    return subtract((part.range for part in parts), (*excluded, *kept.on_request, *written))


def _of_family(ranges: Iterable[tuple[Family, Range]], family: Family) -> list[Range]:
    return [addresses for of_family, addresses in ranges if of_family is family]
