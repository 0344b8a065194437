"""
The gateways of a pool's addresses.

A gateway that the configuration names is excluded from allocation.  The default is the first usable address
of a link, if one of the link's ranges is a CIDR that sets addresses aside.  This address is reserved, so that
the gateway can claim it.
An existing pool gets no gateway from a table without gateways.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from typing import Any, TypeAlias

from ring.address import Family, Range, format_address, parse_address
from weaveipam.config.range_drafts import Draft, cidr_length, has_edges, link_of, overlapping, written_of
from weaveipam.config.tables import Table
from weaveipam.core.protocol.values import NAMES, Pool, PoolRange, is_default

NO_GATEWAY = "none"
"""Value of a table for no gateway. JSON may also use null."""

Address: TypeAlias = tuple[Family, int]
_Link: TypeAlias = tuple[Family, int, int]
"""Family, prefix length and first address of a link."""


def gateways_in(table: Table) -> tuple[Address, ...] | None:
    """The gateways in a table: empty for no gateway, None if the table does not mention any."""
    if "gateway" not in table:
        return None
    if table.get("gateway") in (None, NO_GATEWAY, [NO_GATEWAY], []):
        return ()
    return tuple(table.parsed("gateway", parse_address))


def set_gateways(
    table: Table, drafts: Sequence[Draft], *, subnets: bool, current: Pool | None, kept: Collection[Address]
) -> None:
    """
    Sets the gateway of each range that has none of its own: that of the pool's table, or the default.

    Args:
        table: The pool's table, which also collects the problems.
        drafts: All ranges of the pool, sorted.
        subnets: Whether the pool's CIDRs are subnets, which have a gateway by default.
        current: The present pool; None for a new one.
        kept: Addresses that the pool keeps for names, which cannot be the default gateway of a new pool.
    """
    named = gateways_in(table)
    if named is not None:
        _name(table, named, [draft for draft in drafts if draft.silent])
    existing = _Existing(current, subnets=subnets)
    for link, members in _by_link(drafts).items():
        gateway, is_named = _gateway_of(link, members, subnets=subnets)
        first = link[2] + 1
        if gateway is None and existing.keeps(members, first):
            gateway = first
        if gateway is None:
            continue
        if is_named and gateway == first and existing.stays_default(members, gateway):
            is_named = False
            for member in members:
                member.by_default = member.gateway == gateway
        for member in members:
            has_it = existing.has(member, gateway)
            free = (link[0], gateway) not in kept or has_it
            if member.silent and free and (has_it or existing.may_get(member, is_named=is_named)):
                member.gateway, member.by_default = gateway, not is_named
    for lost, now in existing.lost(drafts):
        table.wrong(
            "gateway", f"{lost} is the gateway of this pool. Name the gateway of {now}, or write none"
        )


def _name(table: Table, gateways: Sequence[Address], drafts: Sequence[Draft]) -> None:
    """Assigns the pool's gateways to ranges on their links, and to those without a configured link."""
    named, used = sorted(gateways), set[Address]()
    for draft in drafts:
        link = Range(0, draft.family.size) if _is_open(draft) else draft.link
        first = bisect_left(named, (draft.family, link.start))
        near = [place for place in named[first : first + 2] if place[0] is draft.family and place[1] in link]
        used.update(near)
        if near[1:]:
            table.wrong("gateway", f"{format_address(*near[1])} is a second gateway for {draft}")
        if near or not gateways:
            draft.gateway, draft.silent = near[0][1] if near else None, False
    for gateway in gateways:
        if gateway not in used:
            table.wrong("gateway", f"{format_address(*gateway)} is not on the link of any range of the pool")


def _gateway_of(link: _Link, members: Sequence[Draft], *, subnets: bool) -> tuple[int | None, bool]:
    """The gateway of a link's ranges without their own, and whether the configuration names it."""
    for member in members:
        if member.gateway is not None:
            return member.gateway, True
    return link[2] + 1 if _has_default(members, subnets=subnets) else None, False


def _has_default(members: Iterable[Draft], *, subnets: bool) -> bool:
    """Whether the ranges of a link get a gateway in a new pool if their tables name none."""
    return subnets and any(
        member.is_cidr and member.aside and _is_subnet(member.family, member.range, member.length)
        for member in members
    )


def _is_subnet(family: Family, cidr: Range, length: int) -> bool:
    """Whether a CIDR is on a link with room for a gateway. A CIDR with addresses for names is not."""
    return cidr.size > 1 and has_edges(family, length) and not (family is Family.V6 and NAMES.covers(cidr))


def _is_open(draft: Draft) -> bool:
    """Whether the link of a range is not configured."""
    return draft.length == draft.family.bits


def _by_link(drafts: Iterable[Draft]) -> dict[_Link, list[Draft]]:
    """The ranges of each link. Ranges without a configured link are left out."""
    links: dict[_Link, list[Draft]] = {}
    for draft in drafts:
        if not _is_open(draft):
            links.setdefault((draft.family, draft.length, draft.link.start), []).append(draft)
    return links


class _Existing:
    """The gateways of the present pool, if there is one."""

    def __init__(self, pool: Pool | None, *, subnets: bool) -> None:
        self._subnets = subnets
        self._is_new = pool is None
        self._ranges = () if pool is None else pool.ranges
        self._defaults = [part for part in self._ranges if is_default(part)]
        self._default_gateways = {(part.family, part.gateway) for part in self._defaults}

    def is_default(self, family: Family, gateway: int | None) -> bool:
        """Whether an address is a default gateway."""
        return (family, gateway) in self._default_gateways

    def stays_default(self, members: Sequence[Draft], gateway: int) -> bool:
        """
        Whether a named gateway of a link stays the default one.

        If a new pool would not get it, before or after the change, a table must name it to describe the pool.
        """
        if not self.is_default(members[0].family, gateway):
            return False
        parts = overlapping(self._ranges, members[0].family, members[0].link)
        _, was_silent = _is_silent(parts, subnets=self._subnets)
        return not (was_silent and _has_default(members, subnets=self._subnets))

    def keeps(self, members: Sequence[Draft], first: int) -> bool:
        """Whether the first address of a link stays its default gateway, though a new pool gets none."""
        return self.is_default(members[0].family, first) and any(
            member.is_cidr and self.has(member, first) for member in members
        )

    def has(self, draft: Draft, gateway: int) -> bool:
        """Whether this is the gateway of a range."""
        return any(part.gateway == gateway for part in overlapping(self._ranges, draft.family, draft.range))

    def may_get(self, draft: Draft, *, is_named: bool) -> bool:
        """Whether a range without a configured gateway may get one that its addresses did not have."""
        if self._is_new:
            return True
        is_fresh = not overlapping(self._ranges, draft.family, draft.range)
        return is_fresh and (is_named or bool(self._defaults))

    def lost(self, drafts: Sequence[Draft]) -> Iterator[tuple[str, Draft]]:
        """
        Default gateways that would be lost, each with the range that loses it.

        Either the gateway becomes an ordinary address of this range, or the range stays and has none.
        """
        for part in self._ranges:
            if part.gateway is None or not self.is_default(part.family, part.gateway):
                continue
            same = [now for now in overlapping(drafts, part.family, part.range) if now.range == part.range]
            place = Range(part.gateway, part.gateway + 1)
            around = overlapping(drafts, part.family, place) if is_default(part) else ()
            for now in dict.fromkeys((*around, *(now for now in same if now.gateway is None))):
                if now.silent and now.gateway != part.gateway:
                    yield format_address(part.family, part.gateway), now


def gateway_entries(
    ranges: Sequence[PoolRange], *, subnets: bool
) -> tuple[dict[str, Any], list[dict[str, Any]]]:
    """
    The `gateway` entries for the table of a pool and for those of its ranges, which describe the same pool.

    An empty list stands for no gateway.  Programs may expect a list there, and every format and every release
    can express it, unlike null and `none`.
    """
    links: dict[_Link, list[PoolRange]] = {}
    for part in ranges:
        links.setdefault(_link(part), []).append(part)
    silent = {link: _is_silent(members, subnets=subnets) for link, members in links.items()}
    entries: list[dict[str, Any]] = []
    for part in ranges:
        without, by_default = silent[_link(part)]
        if without if part.gateway is None else by_default and part.gateway == _link(part)[2] + 1:
            entries.append({})
        else:
            entries.append(
                {"gateway": [] if part.gateway is None else format_address(part.family, part.gateway)}
            )
    if {"gateway": []} in entries and not any(
        part.gateway is not None and not entry for part, entry in zip(ranges, entries, strict=True)
    ):
        return {"gateway": []}, [entry if entry.get("gateway") else {} for entry in entries]
    return {}, entries


def for_people(table: Mapping[str, Any]) -> dict[str, Any]:
    """A table of a pool or range for people: `none` replaces an empty list of gateways."""
    return {key: NO_GATEWAY if key == "gateway" and not value else value for key, value in table.items()}


def _link(part: PoolRange) -> _Link:
    return part.family, part.prefix_length, link_of(part.family, part.range.start, part.prefix_length).start


def _is_silent(members: Sequence[PoolRange], *, subnets: bool) -> tuple[bool, bool]:
    """Whether a link's tables can omit `gateway`: for ranges without a gateway, and for those with one."""
    gateways = {member.gateway for member in members} - {None}
    defaults = len(gateways) == 1 and any(is_default(member) for member in members)
    cidrs = [
        member
        for member in (members if subnets else ())
        if cidr_length(member.family, member.range) is not None
        and _is_subnet(member.family, member.range, member.prefix_length)
    ]
    return not (gateways or cidrs), defaults and any(
        written_of(cidr).set_aside is not False for cidr in cidrs
    )
