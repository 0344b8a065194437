"""
The types of a pool's *definition*: its settings as `pool_table` prints them and the HTTP API returns them.

`pool_settings` describes each setting. A definition omits default values, so read optional keys with `get`.
Tables that have not been validated yet, from a file or a request, are plain mappings instead.
"""

from collections.abc import Sequence
from typing import Literal, NotRequired, TypedDict

from weaveipam.core.protocol.values import MANAGED_BY_SERVICES

ADDRESS_LISTS: tuple[Literal["exclude", "reserve"], ...] = ("exclude", "reserve")
"""The settings whose values are lists of addresses."""


class DnsDefinition(TypedDict, total=False):
    """The DNS settings of a range."""

    nameservers: list[str]
    domain: str
    search: list[str]
    options: list[str]


class RouteDefinition(TypedDict):
    """A route that is returned with each address of a range."""

    dst: str
    gw: NotRequired[str]


class AttributeOptions(TypedDict, total=False):
    """The settings that are stored in a range's `Attributes`."""

    dns: DnsDefinition
    routes: list[RouteDefinition]
    vlan: int


class RangeOptions(AttributeOptions, total=False):
    """The settings that can be set on a pool or on a single range."""

    gateway: str | list[str]
    prefix_length: int
    set_aside: bool
    exclude: list[str]
    reserve: list[str]


class RangeDefinition(RangeOptions):
    """A range with its own settings."""

    range: str


class PoolDefinition(RangeOptions, total=False):
    """The settings of a pool. It has `name` and `ranges`, unless it is empty, which stands for no pool."""

    name: str
    network: str
    ranges: list[str | RangeDefinition]
    """Read the ranges with `range_tables`, because a range without settings is only a string."""
    disabled: bool
    labels: dict[str, str]
    order: str
    restricted: bool
    manual: bool
    node_selector: str
    namespace_selector: str
    pod_selector: str
    cooldown: int
    limit: int
    node_limit: int
    preallocate: dict[str, list[str]]
    kind: str
    per_node: list[str]
    block_size: list[str]
    pod_cidr: bool
    services: str
    service_selector: str
    announcer_selector: str
    announcer_interfaces: list[str]
    preferred_announcers: str
    rebalance: bool
    fast_failover: bool
    pods: bool
    masquerade: bool


def range_tables(ranges: str | Sequence[str | RangeDefinition]) -> list[RangeDefinition]:
    """Normalizes a pool's `ranges` setting to a list of tables, expanding ranges that are plain strings."""
    entries = [ranges] if isinstance(ranges, str) else ranges
    return [{"range": entry} if isinstance(entry, str) else entry for entry in entries]


def holds_services(table: PoolDefinition) -> bool:
    """Returns whether a pool is for Services, like `Pool.holds_services`."""
    return bool(table.get("services")) or MANAGED_BY_SERVICES in table.get("labels", {}).items()
