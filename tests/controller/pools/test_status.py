"""Counts in the status of a WeavePool."""

from __future__ import annotations

from typing import Any

from weaveipam.controller.pools.status import counts_of, describe_usage, short_ranges


def row(family: int, size: int, **used: int) -> Any:
    """A pool in one family, as the HTTP API counts it."""
    nodes = [{"name": name, "used": count} for name, count in used.items()]
    total = sum(used.values())
    counts = {"size": size, "used": total, "free": size - total, "cooling": 0, "unreachable": 0}
    return {"family": family, "nodes": nodes, **counts}


def test_counts_are_exact_and_short() -> None:
    """The status has exact counts for programs (strings for IPv6), and one short column for both families."""
    status = counts_of([row(6, 2**64, n1=1), row(4, 254, n1=2)])

    assert ("254,1.8e19", "2,1") == (status["size"], status["used"])
    assert (252, str(2**64 - 1)) == (status["ipv4"]["free"], status["ipv6"]["free"])
    assert {} == counts_of([])


def test_a_partial_count_is_marked() -> None:
    """A partial count is marked, so a pool whose daemons do not respond never looks unused."""
    rows = [row(4, 254, n1=0), row(6, 254, n1=2)]

    assert "?,2+" == counts_of([counts | {"is_partial": True} for counts in rows])["used"]


def test_addresses_in_use_are_counted_by_node() -> None:
    """The message says how many addresses of both families are in use, and where."""
    assert "5 addresses are in use on n1 (3), n2 (2)" == describe_usage(
        [row(4, 9, n2=2, n1=1), row(6, 9, n1=2, n3=0)]
    )
    assert "1 address is in use on n1 (1)" == describe_usage([row(4, 9, n1=1)])
    assert "" == describe_usage([row(4, 9, n1=0)])


def test_many_ranges_are_short() -> None:
    """The column of ranges stays readable."""
    assert "a,b" == short_ranges(["a", "b"])
    assert "a,b,+2" == short_ranges(["a", "b", "c", "d"])
