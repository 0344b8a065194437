"""The counts in the `status` of a WeavePool: exact ones for programs, and short ones for `kubectl get`."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from weaveipam.core.protocol.wording import listed, short_count

COUNTS = ("size", "used", "free", "cooling", "unreachable")
SHOWN = ("size", "free")
RANGES_SHOWN = 2


def counts_of(rows: Sequence[Mapping[str, Any]]) -> dict[str, Any]:
    """
    The counts of a pool.

    Args:
        rows: Its *cluster pools* of the HTTP API, one for each family. Without any, the result is empty.
    """
    rows = sorted(rows, key=lambda row: int(row["family"]))
    status: dict[str, Any] = {
        name: ",".join(short_count(row[name]) for row in rows) for name in SHOWN if rows
    }
    if rows:
        status["used"] = ",".join(map(_used, rows))
    for row in rows:
        # IPv6 counts can be too large for the numbers of the Kubernetes API.
        write = str if row["family"] == 6 else int  # noqa: PLR2004 - the family
        status[f"ipv{row['family']}"] = {name: write(row[name]) for name in COUNTS}
    return status


def _used(row: Mapping[str, Any]) -> str:
    """The count for people. With `is_partial`, daemons that do not answer may use more addresses."""
    if not row.get("is_partial"):
        return short_count(row["used"])
    return f"{short_count(row['used'])}+" if row["used"] else "?"


def short_ranges(ranges: Sequence[str]) -> str:
    """The first ranges, and how many others there are."""
    more = len(ranges) - RANGES_SHOWN
    return ",".join(ranges[:RANGES_SHOWN]) + (f",+{more}" if more > 0 else "")


def in_use(rows: Sequence[Mapping[str, Any]]) -> str:
    """How many addresses of a pool are in use, and on which nodes; empty if none are."""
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
