"""
Plans how to apply a configuration change to one pool, using a three-way merge like `kubectl apply`.

The merge compares the last applied configuration (`old`) with the new one (`new`), and applies only the
differences to the pool in the cluster (`live`). A setting that is equal in both configurations keeps the
value that it has in the cluster. The ranges, `exclude` and `reserve` are merged as sets. Each version of the
pool is a *table*, a dictionary with the keys of a `[[pool]]` table in the configuration file.

A range cannot be removed while pods use its addresses. It therefore *drains* first: it stays in the pool, but
is added to `reserve` so that no new pod gets an address from it. A range drains even if a user has resized
it, just as kubectl removes an entry that a user has edited. This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, NamedTuple, TypeAlias, cast

from weaveipam.config.pool_definition import ADDRESS_LISTS, PoolDefinition, RangeOptions, range_tables
from weaveipam.config.pool_patch import MERGED_KEYS
from weaveipam.controller.address_set import AddressSet, address_set, texts_of
from weaveipam.core.protocol.values import DEFAULT_NETWORK

_Settings: TypeAlias = dict[str, Any]
"""Some settings of a pool or a range, which are merged key by key, whatever their types."""

_INHERITED = ("gateway", "dns", "routes", "vlan")
"""The settings that a range keeps when it is resized."""
_CANNOT_DRAIN = ("per_node", "limit", "kind")
"""
Settings with which a pool cannot drain, because clients would not move on from a reserved range.

Ranges are removed from such a pool in one step.
"""


class Drain(NamedTuple):
    """The state of an unfinished drain, which is carried from one plan to the next."""

    ranges: Sequence[str] = ()
    """The pool's ranges that will be removed, unless the configuration contains them."""
    reserved: Sequence[str] = ()
    """The addresses that are reserved only because they are draining."""
    former: Sequence[PoolDefinition] = ()
    """
    Earlier configurations that contained the draining ranges, oldest first.

    They are the merge base if a user adds such a range back.
    """

    def plus(self, other: Drain) -> Drain:
        """Returns a drain with the ranges and reserved addresses of both, and with this drain's `former`."""
        ranges, reserved = sorted({*self.ranges, *other.ranges}), sorted({*self.reserved, *other.reserved})
        return Drain(ranges, reserved, self.former)


class Plan(NamedTuple):
    """
    A pool change in two steps: one to apply immediately, and one to apply after the drain.

    The tables have not been validated. An empty table means that the pool does not exist.
    """

    now: PoolDefinition
    """The pool during the drain. It equals `final` if nothing has to drain."""
    final: PoolDefinition
    """The pool once none of the addresses in `leaving` are in use."""
    leaving: AddressSet
    """The addresses that have to drain."""
    drain: Drain
    """The state to pass to the next plan, once `now` has been applied."""
    added: Sequence[str] = ()
    """The ranges that `now` adds to the pool."""


class _PoolParts(NamedTuple):
    """A pool table, split into the parts that are merged separately."""

    settings: _Settings
    """The settings of the pool as a whole."""
    ranges: dict[str, _Settings]
    """The settings of each range, by the range's text."""
    sets: dict[str, AddressSet]
    """The addresses in `exclude` and in `reserve`, across all ranges."""


def plan(current: PoolDefinition, applied: PoolDefinition, wanted: PoolDefinition, drain: Drain) -> Plan:
    """
    Plans the change of one pool. Each table has the format of `pool_table`, or is empty for no pool.

    Args:
        current: The pool in the cluster.
        applied: The pool in the last applied configuration.
        wanted: The pool in the new configuration.
        drain: The drain state from the previous plan.
    """
    live, old, new = map(_split_table, (current, applied, wanted))
    if not current:
        # A pool that a user has deleted is only recreated if its configuration has changed.
        created: PoolDefinition = {} if wanted == applied else _build_table(new)
        return Plan(created, created, AddressSet(), Drain(), [*new.ranges] if created else [])
    # Find the ranges to remove. Their addresses must drain, unless a remaining or new range covers them.
    dropped = address_set(old.ranges) - address_set(new.ranges)
    resized = [text for text in live.ranges if _overlaps(text, dropped)]
    for former in map(_split_table, reversed(drain.former)):
        old = _with_former(old, former, drain.ranges)
    removed = ({*old.ranges, *resized, *drain.ranges} - new.ranges.keys()) & live.ranges.keys()
    ranges = _final_ranges(live, old, new, removed)
    leaving = address_set(removed) - address_set(ranges)
    # The previous plan's reservations are not the user's, so leave them out of the merge.
    live.sets["reserve"] -= address_set(drain.reserved)
    sets: dict[str, AddressSet] = {
        key: _merge_address_set(live.sets[key], old.sets[key], new.sets[key], leaving)
        for key in ADDRESS_LISTS
    }
    settings = _merge_settings(live.settings, old.settings, new.settings) if wanted else live.settings
    if "block_size" in settings:  # a family that is draining still needs its block size
        settings["block_size"] = live.settings.get("block_size", {}) | settings["block_size"]
    final = _build_table(_PoolParts(settings, ranges, sets))
    if not leaving or (final and any(key in settings for key in _CANNOT_DRAIN)):
        return Plan(final, final, AddressSet(), Drain(), sorted(ranges.keys() - live.ranges.keys()))
    # Until the drain ends, the pool keeps the removed ranges and reserves the addresses that are leaving.
    draining = {text: live.ranges[text] for text in sorted(removed) if _overlaps(text, leaving)}
    interim_ranges = _ranges_during_drain(draining, ranges)
    reserved = leaving - sets["reserve"]
    now = _build_table(_PoolParts(settings, interim_ranges, {**sets, "reserve": sets["reserve"] | leaving}))
    tables = [
        table
        for table in (*drain.former, applied)
        if any(_overlaps(text, leaving) for text in _split_table(table).ranges)
    ]
    next_drain = Drain(sorted(interim_ranges.keys() - ranges.keys()), texts_of(reserved), tables)
    return Plan(now, final, leaving, next_drain, sorted(interim_ranges.keys() - live.ranges.keys()))


def _with_former(old: _PoolParts, former: _PoolParts, draining: Sequence[str]) -> _PoolParts:
    """Returns the last applied configuration, plus an earlier one's settings for the draining ranges."""
    ranges = {text: entry for text, entry in former.ranges.items() if text in draining}
    others = address_set(former.ranges) - (address_set(draining) - address_set(old.ranges))
    sets: dict[str, AddressSet] = {key: old.sets[key] | (former.sets[key] - others) for key in ADDRESS_LISTS}
    return _PoolParts(old.settings or former.settings, ranges | old.ranges, sets)


def _final_ranges(
    live: _PoolParts, old: _PoolParts, new: _PoolParts, removed: set[str]
) -> dict[str, _Settings]:
    """Returns the ranges that remain or are added, with their settings."""
    staying = {
        text: _merge_settings(entry, old.ranges.get(text, {}), new.ranges.get(text, {}))
        for text, entry in live.ranges.items()
        if text not in removed
    }
    staying_addresses, replaced = address_set(staying), address_set(removed)
    added = {
        text: _inherited_settings(text, live, old) | entry
        for text, entry in new.ranges.items()
        if text not in staying
        and (text not in old.ranges or _overlaps(text, replaced))
        and address_set([text]) - staying_addresses
    }
    covered = address_set(added)
    return {text: entry for text, entry in staying.items() if address_set([text]) - covered} | added


def _inherited_settings(text: str, live: _PoolParts, old: _PoolParts) -> _Settings:
    """Returns the settings that a new range inherits: those that users gave to the range it replaces."""
    addresses = address_set([text])
    former = next((other for other in live.ranges if _overlaps(other, addresses)), "")
    entry, configured = live.ranges.get(former, {}), old.ranges.get(former, {})
    return {key: entry[key] for key in _INHERITED if key in entry and entry[key] != configured.get(key)}


def _ranges_during_drain(
    draining: Mapping[str, _Settings], ranges: Mapping[str, _Settings]
) -> dict[str, _Settings]:
    """Returns the draining ranges, plus the parts of the final ranges that do not overlap them."""
    draining_addresses, entries = address_set(draining), dict(draining)
    for text, entry in ranges.items():
        for piece in texts_of(address_set([text]) - draining_addresses):
            entries[piece] = entry
    return entries


def _merge_settings(live: _Settings, old: _Settings, new: _Settings) -> _Settings:
    """Returns the `live` settings with the differences between `old` and `new` applied."""
    merged = dict(live)
    for key in {**old, **new}:
        if old.get(key) == new.get(key):
            continue
        if key in (*MERGED_KEYS, "dns") and isinstance(live.get(key), dict):
            merged[key] = _merge_settings(live[key], old.get(key, {}), new.get(key, {}))
        elif key in new:
            merged[key] = new[key]
        else:
            merged.pop(key, None)
    return merged


def _merge_address_set(live: AddressSet, old: AddressSet, new: AddressSet, leaving: AddressSet) -> AddressSet:
    """Applies the differences between two address sets, but removes no address that is still draining."""
    removed, added = old - new - leaving, new - old
    return (live - removed) | added


def _split_table(table: PoolDefinition) -> _PoolParts:
    entries = range_tables(table.get("ranges", ()))
    shared = {"gateway": table["gateway"]} if "gateway" in table else {}
    settings = _without_keys(table, ("ranges", "gateway"))
    if "block_size" in table:
        families = sorted(address_set(entry["range"] for entry in entries))
        settings["block_size"] = dict(zip(families, table["block_size"], strict=False))
    return _PoolParts(
        settings,
        {entry["range"]: shared | _without_keys(entry, ("range", *ADDRESS_LISTS)) for entry in entries},
        {key: address_set(text for entry in entries for text in entry.get(key, ())) for key in ADDRESS_LISTS},
    )


def _build_table(parts: _PoolParts) -> PoolDefinition:
    """Converts parts back to a table. The table is complete, so that writing it replaces every setting."""
    if not parts.ranges:
        return {}
    pool_addresses = address_set(parts.ranges)
    list_settings = {key: texts_of(addresses & pool_addresses) for key, addresses in parts.sets.items()}
    if sizes := parts.settings.get("block_size"):
        list_settings["block_size"] = [
            sizes.get(family, f"/{family.bits}") for family in sorted(pool_addresses)
        ]
    ranges = [{"range": text, **entry} for text, entry in parts.ranges.items()]
    defaults = {"network": DEFAULT_NETWORK, "kind": "", "disabled": False}
    return cast("PoolDefinition", {**defaults, **parts.settings, **list_settings, "ranges": ranges})


def _without_keys(table: RangeOptions, keys: Iterable[str]) -> _Settings:
    return {key: value for key, value in table.items() if key not in keys}


def _overlaps(text: str, others: AddressSet) -> bool:
    return bool(address_set([text]) & others)
