"""Formats the figures in a WeavePool's `status`: exact for programs, abbreviated for `kubectl get`."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Literal, NotRequired, TypedDict

from weaveipam.client.responses import ClusterPool
from weaveipam.config.pool_definition import PoolDefinition
from weaveipam.core.protocol.values import MANAGED_BY_LABEL
from weaveipam.core.protocol.wording import listed, short_count
from weaveipam.kube.client import Object

COUNTS: tuple[Literal["size", "used", "free", "cooling", "unreachable"], ...] = (
    "size",
    "used",
    "free",
    "cooling",
    "unreachable",
)
"""The counts that the status reports exactly, for each IP family."""
ABBREVIATED_COUNTS: tuple[Literal["size", "free"], ...] = ("size", "free")
"""The counts that the status also reports in abbreviated form, in addition to `used`."""
RANGES_SHOWN = 2
"""The number of ranges that `short_ranges` lists."""


class UsageRow(ClusterPool):
    """A pool's cluster-wide usage in one address family."""

    is_partial: NotRequired[bool]
    """Whether unreachable daemons may be using more addresses."""


class SyncStatus(TypedDict, total=False):
    """The fields of a WeavePool's `status` that the controller reads back. `sync` describes them."""

    observedGeneration: int
    cluster: str
    reserved: list[str]
    draining: list[str]


def status_of(item: Object) -> SyncStatus:
    """Returns the `status` of a WeavePool, which is empty until the controller has written it."""
    status: SyncStatus = item.get("status") or {}
    return status


def counts_of(rows: Sequence[UsageRow]) -> dict[str, Any]:
    """
    Returns the status fields with a pool's usage counts.

    Args:
        rows: The pool's cluster-wide usage from the HTTP API, with one row for each address family. If there
            are no rows, the result is empty.
    """
    rows = sorted(rows, key=lambda row: row["family"])
    status: dict[str, Any] = {
        name: ",".join(short_count(row[name]) for row in rows) for name in ABBREVIATED_COUNTS if rows
    }
    if rows:
        status["used"] = ",".join(map(_format_used, rows))
    for row in rows:
        # IPv6 counts can exceed the integers of the Kubernetes API, so they are written as strings.
        convert = str if row["family"] == 6 else int  # noqa: PLR2004 - the IP version
        status[f"ipv{row['family']}"] = {name: convert(row[name]) for name in COUNTS}
    return status


def _format_used(row: UsageRow) -> str:
    """Formats the number of used addresses, and marks it if unreachable daemons may be using more."""
    if not row.get("is_partial"):
        return short_count(row["used"])
    return f"{short_count(row['used'])}+" if row["used"] else "?"


def short_ranges(ranges: Sequence[str]) -> str:
    """Formats the first few ranges, followed by the number of ranges that are omitted."""
    more = len(ranges) - RANGES_SHOWN
    return ",".join(ranges[:RANGES_SHOWN]) + (f",+{more}" if more > 0 else "")


def describe_clients(table: PoolDefinition) -> str:
    """Returns what a pool serves, without spaces. The ranges of ServiceGroups have no common mode."""
    if mode := table.get("services"):
        return f"Services/{mode}"
    manager = table.get("labels", {}).get(MANAGED_BY_LABEL, "")
    return {"services": "Services", "claims": "Machines"}.get(
        manager, "Pods" if table.get("pods", True) else "Other"
    )


def describe_usage(rows: Sequence[ClusterPool]) -> str:
    """Describes how many addresses of a pool are in use on which nodes. Returns "" if none are in use."""
    used: dict[str, int] = {}
    for row in rows:
        for node in row["nodes"]:
            if node["used"]:
                used[node["name"]] = used.get(node["name"], 0) + node["used"]
    if not used:
        return ""
    count = sum(used.values())
    nodes = listed([f"{name} ({number})" for name, number in sorted(used.items())])
    return f"{count} address{'es are' if count > 1 else ' is'} in use on {nodes}"
