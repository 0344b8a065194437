"""Compares the configuration of a running daemon with a new one."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, NamedTuple

from weaveipam.config.config import HOST_LABEL, OPTIONS, Config
from weaveipam.config.gateways import for_people
from weaveipam.config.pool_change_order import PoolStep, in_order
from weaveipam.config.pool_holds import why_hold_is_lost
from weaveipam.config.pool_merge import merged
from weaveipam.config.pool_printer import pool_table
from weaveipam.core.protocol.requests import Reason
from weaveipam.core.protocol.values import Endpoint, Pool, is_identical

AT_RUN_TIME = ("join", "http_public", "log_level")
"""Options that can change while the daemon runs, besides its pools and the keys in the file of `keyring`."""
UNTIL_FORMED = ("init",)
"""Options that can change until the daemon belongs to a cluster, and have no effect afterwards."""


@dataclass(frozen=True, slots=True)
class PoolOutcome:
    """The result of a reload for one pool."""

    name: str
    outcome: str
    """
    `created`, `changed`, `unchanged`, `refused`, `unlisted` or `ignored`.

    The cluster has an unlisted pool, but the configuration does not. An ignored pool is only in the
    configuration: it comes from a flag or variable, or from a file whose pools a flag or variable overrides.
    """
    detail: str = ""
    """Why the pool was refused or ignored."""
    differences: tuple[Difference, ...] = field(default=(), compare=False)
    """The settings that change. Only a preview has them."""


@dataclass(frozen=True, slots=True)
class ReloadPlan:
    """The changes from the present configuration to a new one."""

    applied: tuple[str, ...]
    """Options that change at once."""
    restart: tuple[str, ...]
    """Options that only change after a restart."""
    steps: tuple[PoolStep, ...] = ()
    """Pools to create and change, in a possible order if there is one."""
    others: tuple[PoolOutcome, ...] = ()
    """All other pools, with outcomes that do not depend on the members."""


def option_values(config: Config) -> dict[str, Any]:
    """The value of each option, as in a file and in the order of the reference; None for an unset one."""
    written = {
        "init": str(config.init),
        "label": [
            f"{key}={value}" for key, value in config.labels if (key, value) != (HOST_LABEL, config.name)
        ],
        "pool": [pool_table(pool) for pool in config.pools],
    }
    return {
        key: written[key] if key in written else _plain(getattr(config, option.field))
        for key, option in OPTIONS.items()
    }


def plan(running: Config, read: Config, cluster_pools: Sequence[Pool] | None) -> ReloadPlan:
    """
    The changes from one configuration to another.

    If there is a cluster, only pools in a file count: flags and variables only say which pools a cluster
    begins with.

    Args:
        running: The present configuration of the daemon.
        read: The new one.
        cluster_pools: The cluster's pools; None: there is no cluster yet.
    """
    before, after = option_values(running), option_values(read)
    differ = [key for key in before if before[key] != after[key]]
    silent = () if cluster_pools is None else (*UNTIL_FORMED, "pool")
    at_once = AT_RUN_TIME if cluster_pools is not None else (*AT_RUN_TIME, *UNTIL_FORMED)
    applied = tuple(key for key in differ if key in at_once)
    restart = tuple(key for key in differ if key not in (*at_once, *silent))
    if cluster_pools is None:
        return ReloadPlan(applied, restart)
    current = {pool.name: pool for pool in cluster_pools}
    listed = {pool.name: pool for pool in read.pools}
    if read.options["pool"].source in {"flag", "environment"}:
        ignored = _ignored(read, listed.keys() - current.keys())
        left = sorted(current.keys() - {pool.name for pool in ignored})
        kept = [PoolOutcome(name, "unchanged" if name in listed else "unlisted") for name in left]
        return ReloadPlan(applied, restart, others=(*kept, *ignored))
    wanted, impossible = _wanted(listed, current, _tables(read), _tables(running))
    changed = {target.name for target in wanted if not is_identical([current.get(target.name)], [target])}
    same = [PoolOutcome(target.name, "unchanged") for target in wanted if target.name not in changed]
    unlisted = [PoolOutcome(name, "unlisted") for name in sorted(current.keys() - listed.keys())]
    return ReloadPlan(
        applied,
        restart,
        in_order(current, [target for target in wanted if target.name in changed]),
        (*same, *unlisted, *impossible),
    )


def _ignored(read: Config, late: Collection[str]) -> list[PoolOutcome]:
    """Pools in flags or variables that have no effect any more, and pools in the file that these override."""
    where, in_file = read.options["pool"].where, read.options["pool"].overridden
    tables = in_file if isinstance(in_file, list) else []
    names = [table.get("name") for table in tables if isinstance(table, dict)]
    overridden = f"{where} overrides the pools in the file. Start the daemon without it to use them."
    too_late = f"{where} only says which pools a cluster begins with. Use weaveipam pool create, or the file."
    ignored = dict.fromkeys(late, too_late)
    ignored |= {name: overridden for name in names if isinstance(name, str)}
    return [PoolOutcome(name, "ignored", why) for name, why in sorted(ignored.items())]


def _wanted(
    listed: Mapping[str, Pool],
    current: Mapping[str, Pool],
    tables: Mapping[str, Sequence[Mapping[str, Any]]],
    formerly: Mapping[str, Sequence[Mapping[str, Any]]],
) -> tuple[list[Pool], list[PoolOutcome]]:
    """The pools as the file describes them, and the outcomes of those that contradict the present ones."""
    wanted: list[Pool] = []
    impossible: list[PoolOutcome] = []
    for name, pool in listed.items():
        try:
            target = (
                merged(current[name], tables[name][0], formerly.get(name, ())) if name in current else pool
            )
        except ValueError as error:
            detail = f"{Reason.INVALID.value}: {'; '.join(str(error).splitlines())}"
            impossible.append(PoolOutcome(name, "refused", detail))
            continue
        if name in current and (why := why_hold_is_lost(current[name], target)):
            impossible.append(PoolOutcome(name, "refused", f"{Reason.IN_USE.value}: {why}"))
        else:
            wanted.append(target)
    return wanted, impossible


def applied_to(running: Config, read: Config, keys: Sequence[str]) -> Config:
    """The present configuration with these options changed."""
    options = {key: (read if key in keys else running).options[key] for key in running.options}
    fields = [OPTIONS[key].field for key in keys]
    return replace(running, options=options, **{name: getattr(read, name) for name in fields})


def edited_pools(running: Config, read: Config) -> set[str]:
    """The pools whose table in the file is new or has changed, even if only by a key with its default."""
    before = _tables(running)
    return {name for name, tables in _tables(read).items() if tables[:1] != before.get(name, [])[:1]}


def with_former(config: Config, before: Config, names: Collection[str]) -> Config:
    """The configuration, with the earlier tables of pools that are not changed yet."""
    tables, former = _tables(config), _tables(before)
    if not tables or not any(name in former for name in names):
        return config
    earlier = [table for name in names for table in former.get(name, ()) if table not in tables.get(name, ())]
    pools = config.options["pool"]
    return replace(config, options={**config.options, "pool": pools._replace(value=[*pools.value, *earlier])})


def _tables(config: Config) -> dict[str, list[Mapping[str, Any]]]:
    """The tables of each pool in the file, the present one first. Empty if the pools are not from a file."""
    option = config.options["pool"]
    tables: dict[str, list[Mapping[str, Any]]] = {}
    if option.source == "file":
        for item in option.value:
            tables.setdefault(item["name"], []).append(item)
    return tables


def _plain(value: Any) -> Any:
    """Converts a value to a type of TOML."""
    match value:
        case None | bool() | int() | float() | str():
            return value
        case tuple() if not isinstance(value, Endpoint):
            return [_plain(item) for item in value]
        case _:
            return str(value)


class Difference(NamedTuple):
    """A setting whose value changes."""

    key: str
    before: Any
    """The value as in a file; None if it is not set."""
    after: Any


def option_differences(running: Config, read: Config, keys: Iterable[str]) -> tuple[Difference, ...]:
    """The present and new values of some options."""
    before, after = option_values(running), option_values(read)
    return tuple(Difference(key, before[key], after[key]) for key in keys)


def pool_differences(before: Pool | None, after: Pool) -> tuple[Difference, ...]:
    """
    The settings of a pool that change. For a new pool, all its settings.

    Of the ranges, only those that differ are listed.
    """
    old, new = ({} if before is None else _settings(before)), _settings(after)
    old_ranges, new_ranges = old.pop("ranges", []), new.pop("ranges", [])
    found = [
        Difference(key, old.get(key), new.get(key))
        for key in sorted({*old, *new})
        if old.get(key) != new.get(key)
    ]
    if old_ranges != new_ranges:
        kept = {repr(entry) for entry in old_ranges} & {repr(entry) for entry in new_ranges}
        lists = [[part for part in ranges if repr(part) not in kept] for ranges in (old_ranges, new_ranges)]
        found.insert(0, Difference("ranges", *lists))
    return tuple(found)


def _settings(pool: Pool) -> dict[str, Any]:
    table = for_people(pool_table(pool))
    del table["name"]
    ranges = [part if isinstance(part, str) else for_people(part) for part in table["ranges"]]
    return {**table, "ranges": ranges}
