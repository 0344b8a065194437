"""
Builds the tables of pool usage for `status`, `pools` and `pool show`.

The tables have one row for each pool and IP family. Adding up both families would be misleading, because the
huge IPv6 range of a dual-stack pool would hide that its IPv4 range is full.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING

from weaveipam.cli.cluster_requests import ask_cluster
from weaveipam.cli.common import Failure, Unreachable, note, output_format
from weaveipam.cli.output import Row, Table
from weaveipam.client import api
from weaveipam.core.protocol.name_pools import are_name_addresses

if TYPE_CHECKING:
    from weaveipam.client import responses

    class CountedPool(responses.Pool):
        """A pool, and its cluster-wide counts by family. They are empty if they are unavailable."""

        cluster: list[responses.ClusterPool]


POOL_COLUMNS = (
    "name ranges size owned used cooling free unreachable network+ withheld+ kind+ parent+ gateways+ "
    "excluded+ blocks+ disabled? family"
)
"""The columns of `status` and `pool show`."""
NODE_COLUMNS = "node pool family owned used free refill_below cooling incarnation"
"""The columns for each node's share of a pool."""
_NODE_COUNTS = ("owned", "used", "cooling", "free")
_UNCOUNTED = dict.fromkeys((*_NODE_COUNTS, "set_apart", "family"))
"""The empty counts that are shown for a pool while the daemon cannot query the other members."""


def without_name_pools(pools: Iterable[CountedPool]) -> list[CountedPool]:
    """Drops the hidden pools in which the daemons store sticky names and cluster-wide keys."""
    return [pool for pool in pools if not are_name_addresses(pool["ranges"])]


def read_cluster_counts(name: str | None = None) -> list[responses.ClusterPool]:
    """
    Returns the cluster-wide counts of all pools, or at least those of the pool `name`.

    If they are unavailable, prints why and returns `[]`.
    """
    try:
        return ask_cluster(api.usage().filtering(name=name))["pools"]
    except Unreachable:
        raise
    except Failure as failure:
        note(f"cannot count the whole cluster: {failure.message}")
        return []


def with_counts(
    pools: Iterable[responses.Pool], counts: Iterable[responses.ClusterPool]
) -> list[CountedPool]:
    """Returns the pools with the field `cluster`, which lists their cluster-wide counts by family."""
    by_name: dict[str, list[responses.ClusterPool]] = {}
    for entry in counts:
        by_name.setdefault(entry["name"], []).append(entry)
    return [{**pool, "cluster": by_name.get(pool["name"], [])} for pool in pools]


def cluster_rows(pools: Iterable[CountedPool]) -> list[Row]:
    """Returns the table rows with the cluster-wide usage of `pools`."""
    rows: list[Row] = []
    for pool in pools:
        for counts in pool["cluster"]:
            owned = sum(node["owned"] for node in counts["nodes"])
            rows.append({**_family_row(pool, counts), "owned": owned})
        if not pool["cluster"]:
            rows.append({**pool, **_UNCOUNTED})
    return rows


def node_tables(pools: Iterable[CountedPool]) -> list[Table]:
    """Returns the table that breaks down `cluster_rows` by node, if the output format is `wide`."""
    if output_format() != "wide":
        return []
    shares = [
        {**node, "node": node["name"], "pool": pool["name"], "family": counts["family"]}
        for pool in pools
        for counts in pool["cluster"]
        for node in counts["nodes"]
    ]
    return [Table(NODE_COLUMNS, shares)]


def local_table(pools: Iterable[CountedPool], node: str) -> Table:
    """Returns the table of one node's usage of `pools`."""
    rows: list[Row] = []
    for pool in pools:
        for counts in pool["cluster"]:
            own: Row = next((share for share in counts["nodes"] if share["name"] == node), {})
            rows.append({**_family_row(pool, counts), **{count: own.get(count, 0) for count in _NODE_COUNTS}})
        if not pool["cluster"]:
            rows.append(_row_without_counts(pool))
    caption = "Pool usage on this node (only SIZE and UNREACHABLE are cluster-wide):"
    return Table(POOL_COLUMNS, rows, caption)


def _row_without_counts(pool: responses.Pool) -> Row:
    """
    Returns the row for a pool whose cluster-wide counts are unavailable.

    The daemon's own counts add up both IP families, so they are shown only for a single-stack pool.
    """
    for family in (4, 6):
        if _of_family(pool["ranges"], family) == pool["ranges"]:
            return {**pool, "family": family}
    return {**pool, **_UNCOUNTED, "size": None, "unreachable": None}


def _family_row(pool: responses.Pool, counts: responses.ClusterPool) -> Row:
    """Returns the row for one IP family of a pool, with that family's counts and ranges."""
    fields = {"ranges": pool["ranges"], "gateways": pool["gateways"], "excluded": pool["excluded"]}
    return {**pool, **counts, **{key: _of_family(texts, counts["family"]) for key, texts in fields.items()}}


def _of_family(ranges: Sequence[str], family: int) -> list[str]:
    return [text for text in ranges if (6 if ":" in text else 4) == family]
