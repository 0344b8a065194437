"""
Determines the gateway of each range in a pool, and converts the gateways back to settings.

A *link* is the subnet that a range lies in, and several ranges can share one. There are two kinds of gateway:

- An *explicit* gateway is specified in the configuration, and is never allocated.
- The *default* gateway is the first usable address of a link, such as 10.0.0.1 for 10.0.0.0/24. The address
  is only reserved, so that the router can still claim it. A link gets a default gateway if any of its ranges
  is a CIDR whose network and broadcast addresses are excluded (the `set_aside` setting).

Changing an existing pool needs extra care, because its workloads already use or lack a gateway. A change that
does not mention the gateway must therefore neither add one nor silently drop one. `_ExistingGateways`
implements these rules.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from typing import Any, TypeAlias

from ring.address import Family, Range, format_address, parse_address
from weaveipam.config.pool_definition import RangeOptions
from weaveipam.config.range_drafts import Draft, cidr_length, has_edges, link_of, overlapping, written_of
from weaveipam.config.tables import Table
from weaveipam.core.protocol.values import NAMES, Pool, PoolRange, is_default

NO_GATEWAY = "none"
"""The value of the `gateway` setting that disables the gateway. In JSON, null has the same meaning."""

Address: TypeAlias = tuple[Family, int]
_Link: TypeAlias = tuple[Family, int, int]
"""Identifies a link by its address family, prefix length and first address."""


def gateways_in(table: Table) -> tuple[Address, ...] | None:
    """Returns the gateways that a table specifies: empty for no gateway, or None if the key is absent."""
    if "gateway" not in table:
        return None
    if table.get("gateway") in (None, NO_GATEWAY, [NO_GATEWAY], []):
        return ()
    return tuple(table.parsed("gateway", parse_address))


def set_gateways(
    table: Table,
    drafts: Sequence[Draft],
    *,
    subnets: bool,
    current: Pool | None,
    preallocated: Collection[Address],
) -> None:
    """
    Assigns the pool's explicit gateway, or else the default gateway, to each range without its own.

    Args:
        table: The pool's table, which also collects any problems.
        drafts: All ranges of the pool, sorted. They are modified in place.
        subnets: Whether the pool's CIDRs are subnets, which have a gateway by default.
        current: The existing pool, or None if the pool is new.
        preallocated: The addresses in `preallocate`, which cannot become the default gateway of a new pool.
    """
    explicit = gateways_in(table)
    if explicit is not None:
        _assign_explicit(table, explicit, [draft for draft in drafts if draft.omits_gateway])
    # `_ExistingGateways` keeps a change from adding, dropping or converting a gateway as a side effect.
    existing = _ExistingGateways(current, subnets=subnets)
    for link, link_ranges in _group_by_link(drafts).items():
        gateway, is_explicit = _gateway_of(link, link_ranges, subnets=subnets)
        family, _, link_start = link
        first = link_start + 1  # the link's first usable address
        if gateway is None and existing.keeps_default(link_ranges, first):
            gateway = first
        if gateway is None:
            continue
        if is_explicit and gateway == first and existing.stays_default(link_ranges, gateway):
            is_explicit = False
            for part in link_ranges:
                part.has_default_gateway = part.gateway == gateway
        for part in link_ranges:
            already_has = existing.has_gateway(part, gateway)
            is_free = (family, gateway) not in preallocated or already_has
            if (
                part.omits_gateway
                and is_free
                and (already_has or existing.may_gain_gateway(part, is_explicit=is_explicit))
            ):
                part.gateway, part.has_default_gateway = gateway, not is_explicit
    for lost, draft_range in existing.dropped_gateways(drafts):
        table.reject(
            "gateway",
            f"{lost} is the gateway of this pool. Specify the gateway of {draft_range}, or write none",
        )


def _assign_explicit(table: Table, gateways: Sequence[Address], drafts: Sequence[Draft]) -> None:
    """
    Assigns the gateways of the pool-level `gateway` setting to the ranges.

    A range gets the gateway that lies in its link. A range with no configured link accepts any gateway of its
    IP family.
    """
    ordered, used = sorted(gateways), set[Address]()
    for draft in drafts:
        link = Range(0, draft.family.size) if _has_no_link(draft) else draft.link
        first = bisect_left(ordered, (draft.family, link.start))
        on_link = [
            candidate
            for candidate in ordered[first : first + 2]
            if candidate[0] is draft.family and candidate[1] in link
        ]
        used.update(on_link)
        if on_link[1:]:
            table.reject("gateway", f"{format_address(*on_link[1])} is a second gateway for {draft}")
        if on_link or not gateways:
            draft.gateway = on_link[0][1] if on_link else None
            draft.omits_gateway = False
    for gateway in gateways:
        if gateway not in used:
            table.reject("gateway", f"{format_address(*gateway)} is not on the link of any range of the pool")


def _gateway_of(link: _Link, link_ranges: Sequence[Draft], *, subnets: bool) -> tuple[int | None, bool]:
    """Returns the gateway for a link's ranges that lack their own, and whether it is explicit."""
    for part in link_ranges:
        if part.gateway is not None:
            return part.gateway, True
    if _has_default(link_ranges, subnets=subnets):
        # The default gateway is the address after the link's first address.
        _, _, link_start = link
        return link_start + 1, False
    return None, False


def _has_default(link_ranges: Iterable[Draft], *, subnets: bool) -> bool:
    """Returns whether a link with these ranges would get a default gateway in a new pool."""
    return subnets and any(
        part.is_cidr and part.set_aside and _is_subnet(part.family, part.range, part.length)
        for part in link_ranges
    )


def _is_subnet(family: Family, cidr: Range, length: int) -> bool:
    """
    Returns whether a CIDR is a subnet that can have a gateway.

    It must be large enough, and must not be one of the internal ranges that represent sticky names.
    """
    return cidr.size > 1 and has_edges(family, length) and not (family is Family.V6 and NAMES.covers(cidr))


def _has_no_link(draft: Draft) -> bool:
    """Returns whether a range has no configured link, so that its gateway can be any address."""
    return draft.length == draft.family.bits


def _group_by_link(drafts: Iterable[Draft]) -> dict[_Link, list[Draft]]:
    """Groups the ranges by link, omitting those that have no configured link."""
    links: dict[_Link, list[Draft]] = {}
    for draft in drafts:
        if not _has_no_link(draft):
            links.setdefault((draft.family, draft.length, draft.link.start), []).append(draft)
    return links


class _ExistingGateways:
    """The gateways that a pool had before the change. There are none if the pool is new."""

    def __init__(self, pool: Pool | None, *, subnets: bool) -> None:
        self._subnets = subnets
        self._is_new = pool is None
        self._ranges = () if pool is None else pool.ranges
        self._defaults = [part for part in self._ranges if is_default(part)]
        self._default_gateways = {(part.family, part.gateway) for part in self._defaults}

    def is_default(self, family: Family, gateway: int | None) -> bool:
        """Returns whether the address is a default gateway of the existing pool."""
        return (family, gateway) in self._default_gateways

    def stays_default(self, link_ranges: Sequence[Draft], gateway: int) -> bool:
        """
        Returns whether a gateway that the new settings specify should nevertheless remain a default gateway.

        A pool can have a default gateway that its ranges do not imply, before or after the change. Its
        exported settings then have to state that gateway. Applying those settings again must not convert it
        to an explicit gateway, because the address would change from reserved to excluded.
        """
        if not self.is_default(link_ranges[0].family, gateway):
            return False
        parts = overlapping(self._ranges, link_ranges[0].family, link_ranges[0].link)
        _, was_implicit = _can_omit_gateway(parts, subnets=self._subnets)
        return not (was_implicit and _has_default(link_ranges, subnets=self._subnets))

    def keeps_default(self, link_ranges: Sequence[Draft], first: int) -> bool:
        """
        Returns whether a link already has `first`, its first usable address, as its default gateway.

        The link then keeps that gateway, even if a new pool with the same ranges would get none.
        """
        return self.is_default(link_ranges[0].family, first) and any(
            part.is_cidr and self.has_gateway(part, first) for part in link_ranges
        )

    def has_gateway(self, draft: Draft, gateway: int) -> bool:
        """Returns whether an existing range that overlaps `draft` already has this gateway."""
        return any(part.gateway == gateway for part in overlapping(self._ranges, draft.family, draft.range))

    def may_gain_gateway(self, draft: Draft, *, is_explicit: bool) -> bool:
        """
        Returns whether a range with no gateway setting may get a gateway that it did not have before.

        This is always allowed in a new pool. In an existing pool, the range must be completely new, and
        either the gateway must be explicit or the pool must already have a default gateway.
        """
        if self._is_new:
            return True
        is_new_range = not overlapping(self._ranges, draft.family, draft.range)
        return is_new_range and (is_explicit or bool(self._defaults))

    def dropped_gateways(self, drafts: Sequence[Draft]) -> Iterator[tuple[str, Draft]]:
        """
        Yields each default gateway that the change would implicitly drop, with the affected range.

        A gateway is dropped if it becomes an ordinary address of a range, or if its range stays in the pool
        but no longer has a gateway.
        """
        for part in self._ranges:
            if part.gateway is None or not self.is_default(part.family, part.gateway):
                continue
            unchanged = [
                draft for draft in overlapping(drafts, part.family, part.range) if draft.range == part.range
            ]
            gateway = Range(part.gateway, part.gateway + 1)
            containing = overlapping(drafts, part.family, gateway) if is_default(part) else ()
            for draft in dict.fromkeys(
                (*containing, *(draft for draft in unchanged if draft.gateway is None))
            ):
                if draft.omits_gateway and draft.gateway != part.gateway:
                    yield format_address(part.family, part.gateway), draft


def gateway_entries(ranges: Sequence[PoolRange], *, subnets: bool) -> tuple[RangeOptions, list[RangeOptions]]:
    """
    Returns the `gateway` settings that reproduce these ranges: one table for the pool, and one per range.

    A table is empty if no setting is needed. "No gateway" is written as an empty list rather than as null or
    `none`, because every file format and every release supports that, and programs may expect a list.
    """
    links: dict[_Link, list[PoolRange]] = {}
    for part in ranges:
        links.setdefault(_link_key(part), []).append(part)
    omittable = {link: _can_omit_gateway(link_ranges, subnets=subnets) for link, link_ranges in links.items()}
    entries: list[RangeOptions] = []
    for part in ranges:
        omit_none, omit_default = omittable[_link_key(part)]
        if part.gateway is None:
            can_omit = omit_none
        else:
            # Only the default gateway, which follows the link's first address, can be omitted.
            can_omit = omit_default and part.gateway == _link_key(part)[2] + 1
        if can_omit:
            entries.append({})
        else:
            entries.append(
                {"gateway": [] if part.gateway is None else format_address(part.family, part.gateway)}
            )
    # If no range relies on the default gateway, disable it once for the pool instead of for each range.
    if {"gateway": []} in entries and not any(
        part.gateway is not None and not entry for part, entry in zip(ranges, entries, strict=True)
    ):
        return {"gateway": []}, [entry if entry.get("gateway") else {} for entry in entries]
    return {}, entries


def for_display(table: Mapping[str, Any]) -> dict[str, Any]:
    """Returns a pool's or range's table for display, with `none` instead of an empty gateway list."""
    return {key: NO_GATEWAY if key == "gateway" and not value else value for key, value in table.items()}


def _link_key(part: PoolRange) -> _Link:
    return part.family, part.prefix_length, link_of(part.family, part.range.start, part.prefix_length).start


def _can_omit_gateway(link_ranges: Sequence[PoolRange], *, subnets: bool) -> tuple[bool, bool]:
    """
    Returns whether a link's table can omit `gateway`, as two flags.

    The first flag is for the ranges that have no gateway, and the second for those with the default gateway.
    """
    gateways = {part.gateway for part in link_ranges} - {None}
    defaults = len(gateways) == 1 and any(is_default(part) for part in link_ranges)
    cidrs = [
        part
        for part in (link_ranges if subnets else ())
        if cidr_length(part.family, part.range) is not None
        and _is_subnet(part.family, part.range, part.prefix_length)
    ]
    omit_none = not (gateways or cidrs)
    omit_default = defaults and any(written_of(cidr).set_aside is not False for cidr in cidrs)
    return omit_none, omit_default
