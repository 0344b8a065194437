"""
Parses pool tables into `Pool` objects, and validates the pools individually and against each other.

A *table* is a mapping of settings, as in a `[[pool]]` section of the configuration file or in an API request.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import Any

from ring.address import Range, format_address, format_range, meeting, parse_address, subtract
from weaveipam.config.blocks import read_block_size, read_per_node
from weaveipam.config.gateways import Address
from weaveipam.config.pool_holds import hold_of, with_held_blocks, with_hold
from weaveipam.config.pool_settings import SETTINGS
from weaveipam.config.range_drafts import overlapping
from weaveipam.config.ranges import read_ranges
from weaveipam.config.tables import Table
from weaveipam.core.decisions.pool_change import POOLS_MAX, RANGES_MAX, clashes
from weaveipam.core.protocol.fields import codec_of
from weaveipam.core.protocol.nesting import PrefixKind
from weaveipam.core.protocol.pool_labels import (
    BGP_LABEL,
    LAYER2_LABEL,
    MASQUERADE_LABEL,
    SERVICES_LABEL,
    pack,
    split_labels,
    unpack,
)
from weaveipam.core.protocol.selectors import labels_problems
from weaveipam.core.protocol.values import DEFAULT_NETWORK, Order, Pool, PoolRange, Preallocation

KEYS = tuple(SETTINGS)
NON_SUBNET_KINDS = (PrefixKind.AGGREGATE, PrefixKind.POOL, PrefixKind.LOOPBACK)
"""The pool kinds that are not subnets. By default, they have no gateway and `set_aside` is off."""
_SIMPLE_SETTINGS = tuple(
    setting
    for setting in SETTINGS.values()
    if setting.is_simple and setting.attribute in Pool.__dataclass_fields__
)
_SERVICE_SETTINGS = (
    "service_selector",
    "announcer_selector",
    "announcer_interfaces",
    "preferred_announcers",
    "rebalance",
    "fast_failover",
)
"""The settings that only a Service pool can have."""


def parse_pools(where: str, tables: Sequence[Mapping[str, Any]], problems: list[str]) -> tuple[Pool, ...]:
    """
    Parses several pool tables, and returns the valid pools sorted by name.

    Args:
        where: The source of the tables, for error messages.
        tables: The pool tables, whose values may have any TOML type.
        problems: Receives a message for each problem, including conflicts between pools.
    """
    too_many = _limit_problem(tables)
    if too_many:  # checked first, because parsing a very large number of pools is slow
        problems.append(f"{where}: {too_many}")
        return ()
    pools: dict[str, Pool] = {}
    for table in tables:
        name = table.get("name")
        place = f"{where} {name}" if isinstance(name, str) and name else where
        try:
            pool = parse_pool(table)
        except ValueError as error:
            problems += [f"{place}: {line}" for line in str(error).splitlines()]
            continue
        if pool.name in pools:
            problems.append(f"{place}: two pools have this name")
        pools[pool.name] = pool
    problems += [f"{where}: {sentence}" for sentence in clashes(tuple(pools.values()))]
    return tuple(pools[name] for name in sorted(pools))


def _limit_problem(tables: Sequence[Mapping[str, Any]]) -> str:
    """Returns a message if the tables exceed the limit on pools or ranges, and otherwise an empty string."""
    if len(tables) > POOLS_MAX:
        return f"there are {len(tables)} pools. A cluster has at most {POOLS_MAX}."
    lists = [ranges for table in tables if isinstance(ranges := table.get("ranges"), list)]
    count = sum(map(len, lists))
    if count > RANGES_MAX:
        return (
            f"all pools together have {count} ranges. A cluster has at most {RANGES_MAX}: combine adjacent "
            "ranges."
        )
    return ""


def parse_pool(values: Mapping[str, Any], current: Pool | None = None) -> Pool:
    """
    Parses the table of one pool. docs/reference/config.md describes the settings.

    Args:
        values: The table, decoded from TOML or JSON.
        current: The existing pool, if this is a change. The result keeps the existing pool's hold, and does
            not gain a default gateway.

    Raises:
        ValueError: the table is invalid. The message has one line for each problem.
    """
    problems: list[str] = []
    table = Table(values, KEYS, problems)
    pool = Pool(**_fields(table, current))
    if not problems and not any(subtract((part.range,), part.excluded) for part in pool.ranges):
        problems.append(
            "no address can be allocated: each is a network, broadcast, gateway or excluded address"
        )
    if not problems:
        try:
            codec_of(Pool).encode(pool)  # otherwise the daemon would fail when it writes the pool to disk
        except ValueError as error:
            problems.append(str(error))
    if problems:
        raise ValueError("\n".join(problems))
    pool = unpack(pack(pool))  # as the members will read it, if a label collides with a setting
    if current is not None and (hold := hold_of(current)):
        return with_held_blocks(with_hold(pool, hold), current.held_blocks)
    return pool


def _fields(table: Table, current: Pool | None) -> dict[str, Any]:
    """Returns the arguments for `Pool`. Fields that need no special handling are read from their setting."""
    exported, labels = _read_labels(table)
    fields = {setting.attribute: setting.read(table) for setting in _SIMPLE_SETTINGS}
    # Earlier releases export the settings that they do not know as the labels that store them.
    fields |= {name: value for name, value in exported.items() if table.get(name) in (None, "", [])}
    if exported.get("services") == "bgp":  # COMPAT(0.10.0, stored): exported as `none` with `BGP_LABEL`
        fields["services"] = "bgp"
    _check_services(table, fields)
    _check_interfaces(table, fields["announcer_interfaces"])
    preallocated = _preallocated(table)
    subnets = fields["kind"] not in NON_SUBNET_KINDS and not fields["services"]
    ranges = read_ranges(
        table, subnets=subnets, current=current, preallocated=preallocated.keys(), limit=fields["limit"]
    )
    return fields | {
        "labels": tuple(sorted(labels.items())),
        "ranges": ranges,
        "order": Order.__members__.get(fields["order"].upper()),
        "preallocations": _checked_preallocations(table, preallocated, ranges),
        "per_node": read_per_node(table, ranges),
        "block_size": read_block_size(table, ranges),
    }


def _read_labels(table: Table) -> tuple[dict[str, Any], dict[str, str]]:
    """Returns the settings that a table has in the form of labels, and its other labels."""
    labels = dict(table.pairs("labels"))
    for problem in labels_problems(labels):
        table.reject("labels", problem)
    # COMPAT(0.6.0, stored): that release exports the label like a user's, but only `services` sets the mode.
    labels.pop(LAYER2_LABEL, None)
    if table.get("masquerade") is None and labels.get(MASQUERADE_LABEL, "true") not in {"true", "false"}:
        table.reject("labels", f"{MASQUERADE_LABEL} is reserved. Write masquerade = true or false instead")
    if isinstance(mode := table.get("services"), str) and mode:
        labels[SERVICES_LABEL] = mode  # it determines which other labels are settings
    settings, others = split_labels(labels)
    others.pop(BGP_LABEL, None)  # left over if the mode was edited after the export
    return settings, others


def _check_services(table: Table, fields: Mapping[str, Any]) -> None:
    """Rejects the settings that a pool cannot have, because it serves Services, or because it does not."""
    mode = fields["services"]
    if not mode:
        for key in _SERVICE_SETTINGS:
            if key in table and fields[key] != Pool.__dataclass_fields__[key].default:
                table.reject(key, "the pool serves no Services. Add services, for example layer2")
        return
    if not table.get("services"):
        SETTINGS["services"].check_choice(table, mode)
    if mode in SETTINGS["services"].choices and table.text("network", DEFAULT_NETWORK) != DEFAULT_NETWORK:
        table.reject("services", f"only pools of the network {DEFAULT_NETWORK} can serve Services")
    if table.get("pod_selector"):
        table.reject("pod_selector", "a pool for Services serves no pods. Write service_selector")


def _check_interfaces(table: Table, patterns: Sequence[str]) -> None:
    """Rejects each entry of `announcer_interfaces` that is not one regular expression."""
    for pattern in patterns:
        try:
            re.compile(pattern)
        except (re.error, OverflowError, RecursionError) as error:
            table.reject(
                "announcer_interfaces", f"{pattern!r} is not a name or a regular expression: {error}"
            )
        if pattern.split() != [pattern]:
            table.reject("announcer_interfaces", f"expected one name in each entry, not {pattern!r}")


def has_subnets(pool: Pool) -> bool:
    """Returns whether a pool's CIDRs are subnets, which by default have a gateway and `set_aside` on."""
    return pool.kind not in NON_SUBNET_KINDS and not pool.services


def _preallocated(table: Table) -> dict[Address, str]:
    """Parses `preallocate`, and maps each address to its name. A name can have one address per family."""
    inner = table.table("preallocate", table.get("preallocate") or ())
    names_by_address: dict[Address, str] = {}
    for name in inner.values:
        addresses = inner.parsed(name, parse_address)
        if not name or len({family for family, _ in addresses}) < len(addresses):
            inner.reject(name, "expected a name with at most one address of each family")
        for address in addresses:
            if address in names_by_address:
                inner.reject(
                    name, f"{format_address(*address)} is already preallocated to {names_by_address[address]}"
                )
            names_by_address[address] = name
    return names_by_address


def _checked_preallocations(
    table: Table, preallocated: Mapping[Address, str], ranges: Sequence[PoolRange]
) -> tuple[Preallocation, ...]:
    """Checks that each preallocated address is allocatable in the pool, and returns them sorted."""
    for (family, address), name in preallocated.items():
        text, block = format_address(family, address), Range(address, address + 1)
        containing = [
            part for part in overlapping(ranges, family, block) if not meeting(part.excluded, block)
        ]
        if not containing:
            table.reject(f"preallocate.{name}", f"{text} is not in a range of the pool, or it is excluded")
        elif containing[0].gateway == address:
            text = f"{text} is the gateway of {format_range(family, containing[0].range)}"
            table.reject(f"preallocate.{name}", f"{text}. Specify another gateway, or write none")
    return tuple(sorted(Preallocation(name, *address) for address, name in preallocated.items()))
