"""The answers of the daemon, with the fields that our processes read. `openapi.json` has all."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, TypeAlias, TypedDict

Document: TypeAlias = Mapping[str, Any]
"""A JSON object whose fields are not checked."""
MEMBERS_WAIT_S = 2.0
"""How long the daemon waits for other members to answer, if a request does not say."""
ALL_POOLS = "0"
"""The position before all changes of pools."""


class Identity(TypedDict):
    """A member of the cluster."""

    name: str
    incarnation: str


class Pool(TypedDict):
    """A pool, as one daemon sees it."""

    name: str
    network: str
    kind: str
    ranges: list[str]
    definition: dict[str, Any]
    unreachable: int


class Status(Identity):
    """The state of a daemon."""

    state: str
    ready: bool
    why_not_ready: str
    cluster_id: str
    members_alive: int
    members_total: int
    pools: list[Pool]


class PoolChanges(TypedDict):
    """The pools that have changed after a position, and the state of the daemon. Use them if it is ready."""

    state: str
    why_not_ready: str
    cluster_id: str
    members_alive: int
    members_total: int
    pools: list[Pool]
    deleted: list[str]
    complete: bool
    """Whether `pools` has all pools."""
    last: str
    """The next position. Empty: the daemon is of an earlier release, and always sends all pools."""


class Run(TypedDict):
    """A range of addresses with one owner."""

    range: str
    owner: str
    owner_incarnation: str


def is_outage(entry: Document) -> bool:
    """Whether no node announces the address of a Service, although an endpoint may be ready."""
    return entry.get("reason", "") not in ("", "NoEndpoints")  # earlier releases give no reason
