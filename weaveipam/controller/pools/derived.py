"""
Edits the ranges of derived pools, whose source of truth is the NetworkAttachmentDefinitions (NADs).

A Multus NAD specifies its own address ranges, so the controller in `secondary_networks` creates a *derived*
pool to match, and grows or shrinks it as the NADs change. These functions compute the pool's new ranges,
while preserving the settings that an operator has added.

A *table* is a dictionary with a pool's settings, and each *entry* in its `ranges` describes one range. *Link
settings* describe the subnet to pods: the gateway, DNS, routes and VLAN. This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Literal

from ring.address import Family, format_address, format_range, meeting, parse_range
from weaveipam.config.pool_definition import (
    ADDRESS_LISTS,
    PoolDefinition,
    RangeDefinition,
    RangeOptions,
    range_tables,
)
from weaveipam.config.pools import parse_pool
from weaveipam.config.range_drafts import link_of, written_of
from weaveipam.controller.address_set import AddressSet, address_set, texts_of, union_of
from weaveipam.core.protocol.kept_out import kept_out
from weaveipam.core.protocol.values import NAD_NAMESPACE_LABEL, Pool

KEEP_LABEL = "weaveipam.io/keep"
"""A pool label. If it is `true`, the controller never removes addresses from the derived pool."""

_UNRESTRICTIVE_SETTINGS = frozenset(
    ("name", "network", "ranges", "manual", "gateway", "labels", "cooldown", "order", "preallocate")
)
"""
Settings that do not restrict who can use a pool.

A pool with any other setting must not shrink. If a NAD needed the removed addresses again, they could end up
in a new pool that lacks the restriction.
"""
_LINK_SETTINGS: tuple[Literal["gateway", "dns", "routes", "vlan"], ...] = ("gateway", "dns", "routes", "vlan")


def is_derived(table: PoolDefinition) -> bool:
    """Returns whether a pool table describes a derived pool, like `Pool.is_derived`."""
    has_label = bool((table.get("labels") or {}).get(NAD_NAMESPACE_LABEL))
    return has_label and bool(table.get("manual")) and not table.get("services")


def may_shrink(table: PoolDefinition) -> bool:
    """
    Returns whether the controller may remove the addresses that no NAD needs from a pool.

    `table` must come from the daemon, which omits default settings. A table that was built from a WeavePool
    includes them, and they would count as restrictions.
    """
    return (
        is_derived(table)
        and table.keys() <= _UNRESTRICTIVE_SETTINGS
        and table["labels"].get(KEEP_LABEL) != "true"
    )


def withheld_addresses(pool: Pool, reservations: AddressSet) -> AddressSet:
    """
    Returns the addresses that an operator has excluded, reserved or preallocated, and the pool's gateways.

    `reservations` contains the addresses of WeaveReservations. They do not count as reserved here, because a
    WeaveReservation still applies if its addresses leave the pool and are added again.
    """
    excluded = union_of(*({part.family: written_of(part).exclude} for part in pool.ranges))
    reserved = union_of(*({part.family: written_of(part).reserve} for part in pool.ranges))
    by_family = ((family, kept_out(pool, family)) for family in Family)
    assigned = {family: (*kept.gateways, *kept.preallocated) for family, kept in by_family}
    return union_of(excluded, reserved - reservations, assigned)


def assignable_in(pool: Pool) -> AddressSet:
    """Returns the addresses of a pool that can be allocated, including the reserved ones."""
    addresses = union_of(*({part.family: [part.range]} for part in pool.ranges))
    return addresses - AddressSet({family: kept_out(pool, family).excluded for family in Family})


def has_link_settings(table: PoolDefinition) -> bool:
    """Returns whether an operator has given a pool settings that pods receive, such as a gateway."""
    return any(entry.get(key) for entry in range_tables(table["ranges"]) for key in _LINK_SETTINGS)


def extend_ranges(
    table: PoolDefinition, added: AddressSet, reservations: AddressSet
) -> list[RangeDefinition]:
    """
    Returns a pool's `ranges` extended by the addresses in `added`.

    New addresses are reserved if they are in `reservations`, the addresses of WeaveReservations. A new range
    inherits the settings of an existing range in the same subnet.
    """
    entries = [*_explicit_entries(table)] if table["ranges"] else []
    gateways = address_set(text for entry in entries if isinstance(text := entry.get("gateway"), str))
    links = [(_link_of(entry), _settings_of(entry)) for entry in entries]
    for family, ranges in added.items():
        for part in ranges:
            new = AddressSet.of(family, part)
            settings = next((link_settings for link, link_settings in links if new <= link), RangeOptions())
            lists: RangeOptions = {
                "exclude": texts_of(new & gateways),
                "reserve": texts_of(new & reservations),
            }
            # Part of a subnet can look like a CIDR, but its first and last addresses are usable. Disabling
            # `set_aside` keeps the daemons from excluding them as network and broadcast addresses.
            entries.append({**settings, "range": format_range(family, part), "set_aside": False, **lists})
    return _coalesce(entries)


def _coalesce(entries: Iterable[RangeDefinition]) -> list[RangeDefinition]:
    """Merges adjacent ranges with equal settings, so that the list does not grow with every edit of a NAD."""
    groups: dict[str, list[RangeDefinition]] = {}
    for entry in entries:
        groups.setdefault(repr((_link_of(entry), entry["set_aside"], _settings_of(entry))), []).append(entry)
    merged: list[RangeDefinition] = []
    for group in groups.values():
        lists: RangeOptions = {}
        for key in ADDRESS_LISTS:
            lists[key] = [text for entry in group for text in entry.get(key, ())]
        texts = texts_of(address_set(entry["range"] for entry in group))
        merged += (
            {**group[0], "range": text, **_restrict_address_lists(lists, address_set([text]))}
            for text in texts
        )
    return merged


def _settings_of(entry: RangeDefinition) -> RangeOptions:
    settings: RangeOptions = {"prefix_length": entry["prefix_length"]} if entry.get("prefix_length") else {}
    for key in _LINK_SETTINGS:
        if entry.get(key):
            settings[key] = entry[key]
    return settings


def _link_of(entry: RangeDefinition) -> AddressSet:
    """Returns the subnet of a range, or its whole address family if the range has no prefix length."""
    family, addresses = parse_range(entry["range"])
    return AddressSet.of(family, link_of(family, addresses.start, entry.get("prefix_length", 0)))


def restrict_ranges(table: PoolDefinition, addresses: AddressSet) -> list[RangeDefinition]:
    """Returns a pool's `ranges` restricted to the given addresses, with their settings unchanged."""
    return [
        {
            **entry,
            "range": format_range(family, part),
            **_restrict_address_lists(entry, AddressSet.of(family, part)),
        }
        for entry in _explicit_entries(table)
        for family, (whole,) in address_set([entry["range"]]).items()
        for part in meeting(addresses.get(family, ()), whole)
    ]


def _explicit_entries(table: PoolDefinition) -> Iterator[RangeDefinition]:
    """Yields a table's `ranges`, spelling out the defaults that depend on how a range is written."""
    for entry, part in zip(range_tables(table["ranges"]), parse_pool(table).ranges, strict=True):
        explicit: RangeDefinition = {**entry, "set_aside": bool(written_of(part).set_aside)}
        if explicit["set_aside"]:
            explicit["prefix_length"] = part.prefix_length
        if part.gateway is not None:
            explicit["gateway"] = format_address(part.family, part.gateway)
        yield explicit


def _restrict_address_lists(entry: RangeOptions, addresses: AddressSet) -> RangeOptions:
    """Returns the `exclude` and `reserve` lists of a range entry, restricted to the given addresses."""
    lists: RangeOptions = {}
    for key in ADDRESS_LISTS:
        if key in entry:
            lists[key] = texts_of(address_set(entry[key]) & addresses)
    return lists
