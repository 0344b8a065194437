"""
Plans a reload, by comparing a running daemon's configuration with a newly loaded one.

The plan lists the options that take effect immediately, the options that need a restart, and the changes to
the cluster's pools. A pool's *table* is its `[[pool]]` section in the configuration file. Its *former tables*
are those from earlier versions of the file, which show which settings the operator has since removed.

This module performs no I/O. `weaveipam.daemon.reload` executes the plan.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, NamedTuple

from weaveipam.config.config import HOST_LABEL, OPTIONS, Config
from weaveipam.config.gateways import for_display
from weaveipam.config.pool_change_order import PoolStep, order_changes
from weaveipam.config.pool_holds import why_hold_is_lost
from weaveipam.config.pool_merge import describe_kept, merge_pool
from weaveipam.config.pool_printer import pool_table
from weaveipam.core.protocol.requests import Reason
from weaveipam.core.protocol.values import Endpoint, Pool, is_identical

RELOADABLE = ("join", "http_public", "log_level", "acknowledged_findings")
"""The options that can change without a restart. Pools and the contents of the key file can change too."""
UNTIL_FORMED = ("init",)
"""The options that can change until the daemon belongs to a cluster, and that have no effect afterwards."""


@dataclass(frozen=True, slots=True)
class PoolOutcome:
    """The result of a reload for one pool."""

    name: str
    outcome: str
    """
    `created`, `changed`, `unchanged`, `refused`, `unlisted` or `ignored`.

    An *unlisted* pool exists in the cluster, but not in the configuration. An *ignored* pool is configured
    but not applied, because it comes from a flag or an environment variable, or from a file whose pools are
    overridden by one.
    """
    detail: str = ""
    """Why the pool was rejected or ignored, or a warning about excluded or reserved addresses."""
    differences: tuple[Difference, ...] = field(default=(), compare=False)
    """The settings that would change. They are filled in only for a dry run."""


@dataclass(frozen=True, slots=True)
class ReloadPlan:
    """The changes that lead from the running configuration to a new one."""

    applied: tuple[str, ...]
    """The options that change immediately."""
    restart: tuple[str, ...]
    """The options that change only after a restart."""
    steps: tuple[PoolStep, ...] = ()
    """The pools to create or change, in an order that avoids overlaps if there is such an order."""
    others: tuple[PoolOutcome, ...] = ()
    """The outcomes for all other pools, which are known without consulting other members."""
    notes: Mapping[str, str] = field(default_factory=dict)
    """By pool name, the exclusions and reservations that stay although the file lacks them."""


def option_values(config: Config) -> dict[str, Any]:
    """
    Returns each option's value by key, as it would be written in a file, or None if it is unset.

    The options are in the same order as in the reference manual.
    """
    written = {
        "init": str(config.init),
        "label": [
            f"{key}={value}" for key, value in config.labels if (key, value) != (HOST_LABEL, config.name)
        ],
        "pool": [pool_table(pool) for pool in config.pools],
    }
    return {
        key: written[key] if key in written else _toml_value(getattr(config, option.field))
        for key, option in OPTIONS.items()
    }


def plan(running: Config, new: Config, cluster_pools: Sequence[Pool] | None) -> ReloadPlan:
    """
    Returns the changes that lead from the running configuration to a new one.

    Once a cluster exists, only pools from a file are applied, because flags and environment variables specify
    only a cluster's initial pools.

    Args:
        running: The daemon's current configuration.
        new: The newly loaded configuration.
        cluster_pools: The cluster's pools, or None if there is no cluster yet.
    """
    before, after = option_values(running), option_values(new)
    changed_keys = [key for key in before if before[key] != after[key]]
    not_reported = () if cluster_pools is None else (*UNTIL_FORMED, "pool")
    immediate = RELOADABLE if cluster_pools is not None else (*RELOADABLE, *UNTIL_FORMED)
    applied = tuple(key for key in changed_keys if key in immediate)
    restart = tuple(key for key in changed_keys if key not in (*immediate, *not_reported))
    if cluster_pools is None:
        return ReloadPlan(applied, restart)
    current = {pool.name: pool for pool in cluster_pools}
    configured = {pool.name: pool for pool in new.pools}
    if new.options["pool"].source in {"flag", "environment"}:
        ignored = _ignored_outcomes(new, configured.keys() - current.keys())
        remaining = sorted(current.keys() - {pool.name for pool in ignored})
        untouched = [
            PoolOutcome(name, "unchanged" if name in configured else "unlisted") for name in remaining
        ]
        return ReloadPlan(applied, restart, others=(*untouched, *ignored))
    tables = _pool_tables(new)
    targets, rejected = _merge_pools(configured, current, tables, _pool_tables(running))
    changed = {target.name for target in targets if not is_identical([current.get(target.name)], [target])}
    unchanged = [PoolOutcome(target.name, "unchanged") for target in targets if target.name not in changed]
    unlisted = [PoolOutcome(name, "unlisted") for name in sorted(current.keys() - configured.keys())]
    return ReloadPlan(
        applied,
        restart,
        order_changes(current, [target for target in targets if target.name in changed]),
        (*unchanged, *unlisted, *rejected),
        {pool.name: note for pool in targets if (note := describe_kept(pool, tables[pool.name][0]))},
    )


def _ignored_outcomes(new: Config, missing: Collection[str]) -> list[PoolOutcome]:
    """
    Returns `ignored` outcomes for the pools in `missing`, and for overridden pools in the file.

    `missing` names the pools in a flag or an environment variable that the cluster does not have.
    """
    where, in_file = new.options["pool"].where, new.options["pool"].overridden
    tables = in_file if isinstance(in_file, list) else []
    names = [table.get("name") for table in tables if isinstance(table, dict)]
    overridden = f"{where} overrides the pools in the file. Start the daemon without it to use them."
    too_late = (
        f"{where} only sets the initial pools of a new cluster. Use weaveipam pool create, or the file."
    )
    ignored = dict.fromkeys(missing, too_late)
    ignored |= {name: overridden for name in names if isinstance(name, str)}
    return [PoolOutcome(name, "ignored", why) for name, why in sorted(ignored.items())]


def _merge_pools(
    configured: Mapping[str, Pool],
    current: Mapping[str, Pool],
    tables: Mapping[str, Sequence[Mapping[str, Any]]],
    former_tables: Mapping[str, Sequence[Mapping[str, Any]]],
) -> tuple[list[Pool], list[PoolOutcome]]:
    """Merges the file's pools into the existing ones. Returns the results, and the rejected pools."""
    targets: list[Pool] = []
    rejected: list[PoolOutcome] = []
    for name, pool in configured.items():
        try:
            target = (
                merge_pool(current[name], tables[name][0], former_tables.get(name, ()))
                if name in current
                else pool
            )
        except ValueError as error:
            detail = f"{Reason.INVALID.value}: {'; '.join(str(error).splitlines())}"
            rejected.append(PoolOutcome(name, "refused", detail))
            continue
        if name in current and (why := why_hold_is_lost(current[name], target)):
            rejected.append(PoolOutcome(name, "refused", f"{Reason.IN_USE.value}: {why}"))
        else:
            targets.append(target)
    return targets, rejected


def applied_to(running: Config, new: Config, keys: Sequence[str]) -> Config:
    """Returns the running configuration with the options `keys` taken from the new one."""
    options = {key: (new if key in keys else running).options[key] for key in running.options}
    fields = [OPTIONS[key].field for key in keys]
    return replace(running, options=options, **{name: getattr(new, name) for name in fields})


def edited_pools(running: Config, new: Config) -> set[str]:
    """
    Returns the names of the pools whose table in the file is new or edited.

    An edit counts even if it has no effect, such as adding a setting with its default value.
    """
    before = _pool_tables(running)
    return {name for name, tables in _pool_tables(new).items() if tables[:1] != before.get(name, [])[:1]}


def with_former_tables(config: Config, before: Config, names: Collection[str]) -> Config:
    """
    Returns `config` extended with the tables that the pools `names` had in the configuration `before`.

    Use this for pools whose change has not been applied yet. The next reload needs their former tables to
    detect which settings were removed from the file.
    """
    tables, former = _pool_tables(config), _pool_tables(before)
    if not tables or not any(name in former for name in names):
        return config
    earlier = [table for name in names for table in former.get(name, ()) if table not in tables.get(name, ())]
    pools = config.options["pool"]
    return replace(config, options={**config.options, "pool": pools._replace(value=[*pools.value, *earlier])})


def _pool_tables(config: Config) -> dict[str, list[Mapping[str, Any]]]:
    """Returns each pool's tables by name, the current one first. Empty if the pools are not from a file."""
    option = config.options["pool"]
    tables: dict[str, list[Mapping[str, Any]]] = {}
    if option.source == "file":
        for item in option.value:
            tables.setdefault(item["name"], []).append(item)
    return tables


def _toml_value(value: object) -> object:
    """Converts a value to a type that TOML can represent."""
    match value:
        case None | bool() | int() | float() | str():
            return value
        case tuple() if not isinstance(value, Endpoint):
            return [_toml_value(item) for item in value]
        case _:
            return str(value)


class Difference(NamedTuple):
    """A setting whose value changes."""

    key: str
    before: Any
    """The old value as it would be written in a file, or None if the setting was not set."""
    after: Any


def option_differences(running: Config, new: Config, keys: Iterable[str]) -> tuple[Difference, ...]:
    """Returns the current and the new value of each option in `keys`."""
    before, after = option_values(running), option_values(new)
    return tuple(Difference(key, before[key], after[key]) for key in keys)


def pool_differences(before: Pool | None, after: Pool) -> tuple[Difference, ...]:
    """
    Returns the settings of a pool that change, or all of its settings if the pool is new.

    The entry for `ranges` lists only the ranges that differ.
    """
    old, new = ({} if before is None else _display_settings(before)), _display_settings(after)
    old_ranges, new_ranges = old.pop("ranges", []), new.pop("ranges", [])
    differences = [
        Difference(key, old.get(key), new.get(key))
        for key in sorted({*old, *new})
        if old.get(key) != new.get(key)
    ]
    if old_ranges != new_ranges:
        unchanged = {repr(entry) for entry in old_ranges} & {repr(entry) for entry in new_ranges}
        lists = [
            [part for part in ranges if repr(part) not in unchanged] for ranges in (old_ranges, new_ranges)
        ]
        differences.insert(0, Difference("ranges", *lists))
    return tuple(differences)


def _display_settings(pool: Pool) -> dict[str, Any]:
    table = for_display(pool_table(pool))
    del table["name"]
    ranges = [part if isinstance(part, str) else for_display(part) for part in table["ranges"]]
    return {**table, "ranges": ranges}
