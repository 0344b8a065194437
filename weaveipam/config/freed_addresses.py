"""Reports the addresses that an operator had kept out of use, and that an edit of their pool frees."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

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
    freed: dict[str, list[str]] = {"--add-exclude": [], "--add-reserve": []}
    for family in Family:
        dynamic = subtract(_dynamic(after, family), _of_family(map(parse_range, draining), family))
        old = [part for part in before.ranges if part.family is family]
        excluded = union(addresses for part in old for addresses in _excluded(part))
        reserved = subtract((addresses for part in old for addresses in written_of(part).reserve), excluded)
        for option, kept in zip(freed, (excluded, reserved), strict=True):
            freed[option] += format_ranges(family, [it for each in kept for it in meeting(dynamic, each)])
    texts = [text for each in freed.values() for text in each]
    if not texts:
        return ""
    options = " ".join(f"{option} {text}" for option, each in freed.items() for text in each)
    remedy = f"run: weaveipam pool change {after.name} {options}"
    return (
        f"pool {after.name} no longer excludes or reserves {listed(texts)}, so any client can get these "
        f"addresses. If they are still in use, {remedy if len(texts) <= OPTIONS_MAX else 'undo the change'}"
    )


def _excluded(part: PoolRange) -> Iterator[Range]:
    """Yields a range's gateway, and the addresses that the operator has excluded."""
    yield from written_of(part).exclude
    if part.gateway is not None:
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
