"""
Converts between the `spec` of a WeavePool and a pool table, and reads the addresses of a table.

A spec has the same keys as a table, but in camelCase instead of snake_case. The exception is ranges with
their own settings: a spec lists them under `subnets`, because a list in the Kubernetes API cannot mix strings
and objects.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, TypeAlias, cast

from weaveipam.config.gateways import NO_GATEWAY
from weaveipam.config.pool_definition import ADDRESS_LISTS, PoolDefinition, RangeDefinition, range_tables
from weaveipam.config.pool_patch import apply_replacement
from weaveipam.config.pools import parse_pool
from weaveipam.config.ranges import RANGE_SETTING_KEYS
from weaveipam.controller.address_set import AddressSet, address_set, texts_of
from weaveipam.core.protocol.values import DEFAULT_NETWORK, Pool, is_identical

_Spec: TypeAlias = dict[str, Any]
"""The `spec` of a WeavePool."""

INTEGER_MAX = 2**63 - 1
"""The largest integer in the Kubernetes API. Larger values are written as strings."""
_COUNTS = ("limit", "node_limit")
"""The keys whose values can exceed INTEGER_MAX."""
_ABBREVIATIONS = {"cidr": "CIDR"}
_NAME = re.compile(r"[a-z0-9]([a-z0-9-]*[a-z0-9])?(\.[a-z0-9]([a-z0-9-]*[a-z0-9])?)*")
"""The pattern for valid names of cluster-scoped objects."""


def camel(key: str) -> str:
    """Converts a pool setting's key to camelCase: `node_selector` becomes `nodeSelector`."""
    first, *others = key.split("_")
    return first + "".join(_ABBREVIATIONS.get(part, part.capitalize()) for part in others)


def snake(key: str) -> str:
    """Converts a spec's key to snake_case: `nodeSelector` becomes `node_selector`."""
    return re.sub(r"(?<=[a-z0-9])([A-Z]+)", r"_\1", key).lower()


def object_name(pool: str, *, is_taken: bool = False) -> str:
    """
    Returns the name for a pool's WeavePool: the pool's own name, or a similar one if that cannot be used.

    Args:
        pool: The name of the pool.
        is_taken: Whether a WeavePool with the pool's name already exists, and describes a different pool.
    """
    if _NAME.fullmatch(pool) and not is_taken:
        return pool
    similar = re.sub(r"[^a-z0-9]+", "-", pool.lower()).strip("-")
    return f"{similar}-{hashlib.sha256(pool.encode()).hexdigest()[:6]}"


def pool_name(item: Mapping[str, Any]) -> str:
    """Returns the name of the pool that a WeavePool describes."""
    name: str = (item.get("spec") or {}).get("name") or item["metadata"]["name"]
    return name


def table_of(item: Mapping[str, Any], reserved: Iterable[str] = ()) -> PoolDefinition:
    """
    Converts a WeavePool to a pool table. The table is complete, so that writing it replaces every setting.

    Args:
        item: The WeavePool.
        reserved: Additional ranges for `reserve`.
    """
    spec = dict(item.get("spec") or {})
    subnets = [{snake(key): value for key, value in entry.items()} for entry in spec.pop("subnets", ())]
    ranges = [*spec.pop("ranges", ()), *subnets]
    table = {snake(key): value for key, value in spec.items()}
    for entry in (table, *subnets):
        if isinstance(entry.get("gateway"), str):
            entry["gateway"] = _parse_gateways(entry["gateway"])
    for key in _COUNTS:
        if isinstance(table.get(key), str) and table[key].isdecimal():
            table[key] = int(table[key])
    if reserve := [*table.get("reserve", ()), *reserved]:
        table["reserve"] = reserve
    defaults = {"network": DEFAULT_NETWORK, "kind": "", "disabled": False}
    # The API server has checked the types against the CRD, which is generated from the same settings.
    return cast("PoolDefinition", {**defaults, **table, "ranges": ranges, "name": pool_name(item)})


def _parse_gateways(text: str) -> str | list[str]:
    names = [name.strip() for name in text.split(",")]
    return NO_GATEWAY if names == [NO_GATEWAY] else names


def is_same(table: PoolDefinition, current: Pool, *, exactly: bool = False) -> bool:
    """
    Returns whether a pool already has the settings in a table. An invalid table counts as different.

    Settings that have no effect, such as an exclusion of the gateway, are only compared if `exactly` is true.
    COMPAT(0.1.0, stored): early pools of that release lack such settings.
    """
    try:
        wanted = apply_replacement(current, table)
    except ValueError:
        return False
    return is_identical([wanted], [current]) if exactly else wanted == current


def spec_of(definition: PoolDefinition, shared: AddressSet | None = None) -> _Spec:
    """
    Returns the shortest `spec` that describes a pool.

    Args:
        definition: The pool's table, as returned by the HTTP API.
        shared: Addresses that are reserved by WeaveReservations and not by the pool itself. They are omitted.
    """
    ranges = [entry.copy() for entry in range_tables(definition["ranges"])]
    table = {key: value for key, value in definition.items() if key not in {"ranges", "name"}}
    for key in ADDRESS_LISTS:  # these mean the same on the pool as on a range
        texts = [text for entry in ranges for text in entry.pop(key, ())]
        if key == "reserve" and shared:
            texts = texts_of(address_set(texts) - shared)
        if texts:
            table[key] = texts
    spec = _build_spec(table, ranges)
    for keys in (RANGE_SETTING_KEYS, [key for key in RANGE_SETTING_KEYS if key != "gateway"]):
        short = _build_spec(*_hoist_shared_settings(table, ranges, keys))
        if "subnets" in short and "gateway" in keys:
            continue  # gateways are easier to read next to the other settings of their subnets
        if _pool_of(short) == _pool_of(spec):
            return short
    return spec


def _pool_of(spec: _Spec) -> Pool | None:
    """Parses a spec, and returns None if it is invalid."""
    try:
        return parse_pool(table_of({"metadata": {"name": "pool"}, "spec": spec}))
    except ValueError:
        return None


def _hoist_shared_settings(
    table: Mapping[str, Any], ranges: Sequence[RangeDefinition], keys: Sequence[str]
) -> tuple[dict[str, Any], list[dict[str, Any]]]:
    """Moves the settings that all ranges share up to the pool. For some pools, this changes the meaning."""
    shared: dict[str, Any] = {}
    for key in keys:
        values = [entry.get(key) for entry in ranges]
        if key == "gateway" and any(values):
            shared[key] = list(dict.fromkeys(value for value in values if value))
        elif values[0] is not None and all(value == values[0] for value in values):
            shared[key] = values[0]
    stripped_ranges = [{key: value for key, value in entry.items() if key not in shared} for entry in ranges]
    return {**shared, **table}, stripped_ranges


def _build_spec(table: Mapping[str, Any], ranges: Sequence[Mapping[str, Any]]) -> _Spec:
    plain = [entry["range"] for entry in ranges if len(entry) == 1]
    subnets = [
        {camel(key): _spec_value(key, value) for key, value in entry.items()}
        for entry in ranges
        if len(entry) > 1
    ]
    spec = {camel(key): _spec_value(key, value) for key, value in table.items()}
    return {**({"ranges": plain} if plain else {}), **({"subnets": subnets} if subnets else {}), **spec}


def _spec_value(key: str, value: Any) -> Any:
    if key == "gateway":
        return value if isinstance(value, str) else ",".join(value) or NO_GATEWAY
    return str(value) if key in _COUNTS and value > INTEGER_MAX else value


def network_of_pool(table: PoolDefinition) -> str:
    """Returns the name of the network that a pool definition belongs to."""
    return table.get("network", DEFAULT_NETWORK)


def ranges_of(table: PoolDefinition) -> list[str]:
    """Returns the ranges of a pool as strings, without their settings."""
    return [entry["range"] for entry in range_tables(table["ranges"])]


def reserved_in(definition: PoolDefinition) -> AddressSet:
    """Returns a pool's reserved addresses. `definition` is from the HTTP API, which lists them per range."""
    ranges = range_tables(definition["ranges"])
    return address_set(text for entry in ranges for text in entry.get("reserve", ()))


def usable_in(table: PoolDefinition) -> AddressSet:
    """Returns the addresses of a pool, minus those that it excludes."""
    ranges = range_tables(table["ranges"])
    excluded = [text for entry in (table, *ranges) for text in entry.get("exclude", ())]
    return address_set(entry["range"] for entry in ranges) - address_set(excluded)


def addresses_in(tables: Iterable[PoolDefinition]) -> AddressSet:
    """Returns all addresses of the given pools, including excluded addresses."""
    return address_set(text for table in tables for text in ranges_of(table))
