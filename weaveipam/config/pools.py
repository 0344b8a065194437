"""Reads pools from tables, and checks them one by one and together."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import Any

from ring.address import Range, format_address, format_range, meeting, parse_address, subtract
from weaveipam.config.blocks import read_block_size, read_per_node
from weaveipam.config.gateways import Address
from weaveipam.config.range_drafts import overlapping
from weaveipam.config.ranges import LINK_KEYS, read_ranges
from weaveipam.config.tables import Table
from weaveipam.core.decisions.pool_change import POOLS_MAX, RANGES_MAX, clashes
from weaveipam.core.protocol.fields import codec_of
from weaveipam.core.protocol.nesting import PrefixKind
from weaveipam.core.protocol.selectors import labels_problems, parse_selector
from weaveipam.core.protocol.values import (
    ANNOUNCERS_LABEL,
    DEFAULT_NETWORK,
    INTERFACES_LABEL,
    MASQUERADE_LABEL,
    NAME_CHARACTERS_MAX,
    SERVICES_LABEL,
    Order,
    Pool,
    PoolRange,
    Preallocation,
    text_labels,
)

COOLDOWN_S_MAX = 86_400 * 365
_ADDRESSES_MAX = 1 << 128
_NAME = re.compile(r"[A-Za-z0-9]([A-Za-z0-9._-]*[A-Za-z0-9])?")
_SELECTORS = ("node_selector", "namespace_selector", "pod_selector")
KEYS = (
    "name",
    "network",
    "ranges",
    *LINK_KEYS,
    "disabled",
    "labels",
    "order",
    "manual",
    *_SELECTORS,
    "cooldown",
    "limit",
    "node_limit",
    "preallocate",
    "kind",
    "per_node",
    "block_size",
    "pod_cidr",
    "services",
    "service_selector",
    "announcer_selector",
    "announcer_interfaces",
    "masquerade",
)
SERVICE_MODES = ("local", "remote", "auto")
WHOLE_KINDS = (PrefixKind.AGGREGATE, PrefixKind.POOL, PrefixKind.LOOPBACK)
"""Kinds of pools that are not subnets. By default they set no addresses aside, and have no gateway."""


def parse_pools(where: str, tables: Sequence[Mapping[str, Any]], problems: list[str]) -> tuple[Pool, ...]:
    """
    Reads tables as `parse_pool` does. Returns the valid pools, sorted by name.

    Args:
        where: The source of the tables, for messages.
        tables: Their values may be of any type that TOML has.
        problems: Gets a sentence for each problem.
    """
    too_many = _excess(tables)
    if too_many:  # checked first, because reading very many pools takes long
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


def _excess(tables: Sequence[Mapping[str, Any]]) -> str:
    """A message if these are more pools or ranges than a cluster can have, otherwise empty."""
    if len(tables) > POOLS_MAX:
        return f"there are {len(tables)} pools. A cluster has at most {POOLS_MAX}."
    lists = [ranges for table in tables if isinstance(ranges := table.get("ranges"), list)]
    count = sum(map(len, lists))
    if count > RANGES_MAX:
        return (
            f"all pools together have {count} ranges. A cluster has at most {RANGES_MAX}: "
            "write neighbouring ranges as one."
        )
    return ""


def parse_pool(values: Mapping[str, Any], current: Pool | None = None) -> Pool:
    """
    Reads the table of one pool. docs/reference/config.md describes the keys.

    Args:
        values: The table, from TOML or JSON.
        current: The present pool, if there is one. It gets no new gateway by default.

    Raises:
        ValueError: one line for each problem.
    """
    problems: list[str] = []
    table = Table(values, KEYS, problems)
    limit = table.number("limit", 1, _ADDRESSES_MAX)
    kind = _kind(table)
    named = _preallocated(table)
    labels = _labels(table)
    for_services = SERVICES_LABEL in dict(labels)
    subnets = kind not in WHOLE_KINDS and not for_services
    ranges = read_ranges(table, subnets=subnets, current=current, kept=named.keys(), limit=limit)
    pool = Pool(
        name=_name(table, "name", None),
        network=_name(table, "network", DEFAULT_NETWORK),
        ranges=ranges,
        disabled=bool(table.switch("disabled")),
        labels=labels,
        order=_order(table),
        manual=bool(table.switch("manual")) or for_services,
        cooldown_s=table.number("cooldown", 0, COOLDOWN_S_MAX),
        limit=limit,
        node_limit=table.number("node_limit", 1, _ADDRESSES_MAX),
        preallocations=_preallocations(table, named, ranges),
        kind=kind,
        per_node=read_per_node(table, ranges),
        block_size=read_block_size(table, ranges),
        pod_cidr=bool(table.switch("pod_cidr")),
        node_selector=_selector(table, "node_selector"),
        namespace_selector=_selector(table, "namespace_selector"),
        pod_selector=_user_selector(table, for_services=for_services),
    )
    if not problems and not any(subtract((part.range,), part.excluded) for part in ranges):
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
    return pool


def _name(table: Table, key: str, default: str | None) -> str:
    value = table.get(key)
    if value is None and default is not None:
        return default
    problem = name_problem(value)
    if problem:
        table.wrong(key, problem)
        return ""
    return str(value)


def name_problem(value: object, characters_max: int = NAME_CHARACTERS_MAX) -> str:
    """Why a value cannot be the name of a pool, network or daemon; empty if it can."""
    if isinstance(value, str) and len(value) <= characters_max and _NAME.fullmatch(value):
        return ""
    return f"expected a name of 1 to {characters_max} letters, digits and ._- between them, not {value!r}"


def _order(table: Table) -> Order:
    text = table.text("order", Order.SPREAD.name.lower())
    for order in Order:
        if order.name.lower() == text:
            return order
    table.wrong("order", f"expected {' or '.join(choice.name.lower() for choice in Order)}, not {text!r}")
    return Order.SPREAD


def _kind(table: Table) -> str:
    kind = table.text("kind")
    if kind and kind not in list(PrefixKind):
        table.wrong("kind", f"expected {', '.join(PrefixKind)} or nothing, not {kind!r}")
    return kind


def _labels(table: Table) -> tuple[tuple[str, str], ...]:
    labels = table.pairs("labels")
    for problem in labels_problems(labels):
        table.wrong("labels", problem)
    if mode := table.text("services") or labels.get(SERVICES_LABEL):
        labels = {**labels, SERVICES_LABEL: mode}
        if mode not in SERVICE_MODES:
            table.wrong("services", f"expected {', '.join(SERVICE_MODES)} or nothing, not {mode!r}")
        elif table.text("network", DEFAULT_NETWORK) != DEFAULT_NETWORK:
            table.wrong("services", f"only pools of the network {DEFAULT_NETWORK} can serve Services")
    if (masquerade := table.switch("masquerade")) is not None:
        labels = {**labels, MASQUERADE_LABEL: "true" if masquerade else "false"}
    if labels.get(MASQUERADE_LABEL, "true") not in {"true", "false"}:
        table.wrong("labels", f"{MASQUERADE_LABEL} is reserved. Write masquerade = true or false instead")
    return tuple(sorted(_with_announcers(table, labels).items()))


def _with_announcers(table: Table, labels: Mapping[str, str]) -> Mapping[str, str]:
    """Adds the labels that store which nodes and interfaces announce the addresses of Services."""
    patterns = table.texts("announcer_interfaces")
    for pattern in patterns:
        try:
            re.compile(pattern)
        except (re.error, OverflowError, RecursionError) as error:
            table.wrong("announcer_interfaces", f"{pattern!r} is no name or regular expression: {error}")
        if pattern.split() != [pattern]:
            table.wrong("announcer_interfaces", f"expected one name in each entry, not {pattern!r}")
    settings = {
        "announcer_selector": (ANNOUNCERS_LABEL, _selector(table, "announcer_selector")),
        "announcer_interfaces": (INTERFACES_LABEL, " ".join(patterns)),
    }
    for key, (label, text) in settings.items():
        if text and SERVICES_LABEL not in labels:
            table.wrong(key, "the pool serves no Services. Add services, for example local")
        if text:  # an earlier release shows the stored text among the labels
            kept = {name: value for name, value in labels.items() if not name.startswith(f"{label}.")}
            labels = kept | text_labels(label, text)
    return labels


def _user_selector(table: Table, *, for_services: bool) -> str:
    """The selector for Services if the pool serves them, otherwise that for pods."""
    if for_services and table.text("pod_selector"):
        table.wrong("pod_selector", "a pool for Services serves no pods. Write service_selector")
    if not for_services and table.text("service_selector"):
        table.wrong("service_selector", "the pool serves no Services. Add services, for example local")
    return _selector(table, "service_selector" if for_services else "pod_selector")


def has_subnets(pool: Pool) -> bool:
    """Whether the CIDRs of a pool have a gateway and set addresses aside by default."""
    return pool.kind not in WHOLE_KINDS and not pool.services


def _selector(table: Table, key: str) -> str:
    try:
        return str(parse_selector(table.text(key)))
    except ValueError as error:
        table.wrong(key, str(error))
        return ""


def _preallocated(table: Table) -> dict[Address, str]:
    """The addresses in `preallocate` with their names. A name has one address, or one of each family."""
    inner = table.table("preallocate", table.get("preallocate") or ())
    found: dict[Address, str] = {}
    for name in inner.values:
        given = inner.parsed(name, parse_address)
        if not name or len({family for family, _ in given}) < len(given):
            inner.wrong(name, "expected a name with at most one address of each family")
        for assigned in given:
            if assigned in found:
                inner.wrong(name, f"{format_address(*assigned)} is kept for {found[assigned]} already")
            found[assigned] = name
    return found


def _preallocations(
    table: Table, named: Mapping[Address, str], ranges: Sequence[PoolRange]
) -> tuple[Preallocation, ...]:
    """The addresses that are kept for names. Each must be in a range."""
    for (family, address), name in named.items():
        text, block = format_address(family, address), Range(address, address + 1)
        homes = [part for part in overlapping(ranges, family, block) if not meeting(part.excluded, block)]
        if not homes:
            table.wrong(f"preallocate.{name}", f"{text} is not in a range of the pool, or it is excluded")
        elif homes[0].gateway == address:
            text = f"{text} is the gateway of {format_range(family, homes[0].range)}"
            table.wrong(f"preallocate.{name}", f"{text}. Name another gateway, or write none")
    return tuple(sorted(Preallocation(name, *address) for address, name in named.items()))
