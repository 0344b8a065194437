"""The output of `weaveipam check --network`."""

from __future__ import annotations

from typing import Any

from weaveipam.cli.check.network_probes import network_document, probe_problems, probe_tables


def probe(to: str, small_ms: float | None, full_ms: float | None, skipped: str = "") -> dict[str, Any]:
    """A probe in the daemon's response."""
    return {"to": to, "family": 4, "size": 1450, "small_ms": small_ms, "full_ms": full_ms, "skipped": skipped}


def member(name: str, *probes: dict[str, Any], probing: str = "done") -> Any:
    """A member in the daemon's response."""
    return {"name": name, "probing": probing, "probes": probes}


def test_a_small_cluster_has_a_matrix() -> None:
    """
    A small cluster is shown as a matrix.

    Nodes that are down or lack routes are listed, but not as problems.
    """
    members = [
        member("a", probe("b", 0.1, 0.2), probe("old", None, None, "weaveipam routes does not run on old")),
        member("b", probe("a", 0.1, None)),
        member("old", probing="no-routes"),
    ]
    answer: Any = {
        "members": members,
        "unanswered": [{"name": "off", "state": "dead", "seconds_in_state": 9}],
    }

    matrix, untested = probe_tables(network_document(answer))

    assert matrix.columns == "ipv4_from to_a to_b to_off to_old"
    assert matrix.rows == [
        {"ipv4_from": "a", "to_b": "0.10 / 0.20 ms", "to_old": "untested"},
        {"ipv4_from": "b", "to_a": "0.10 ms / LOST"},
    ]
    assert ["no response (dead for 9s)", "weaveipam routes is not running"] == [
        row["why"] for row in untested.rows
    ]
    assert [] == list(probe_problems(answer))


def test_a_large_cluster_has_a_row_for_each_node() -> None:
    """A large cluster is shown with one row per node, which lists the nodes that it could not reach."""
    probes = probe("n1", 1, 2), probe("n2", 1, 3), probe("n3", None, None), probe("n4", 1, None)
    answer: Any = {"members": [member(f"m{number}", *probes) for number in range(8)], "unanswered": []}

    (table,) = probe_tables(network_document(answer))

    assert len(table.rows) == 8
    assert ["m0", "2 of 4", "1.00 / 3.00 ms", "n3", "n4"] == list(table.rows[0].values())


def test_a_node_that_could_not_send_is_a_problem() -> None:
    """A node that could not send probes is a problem, or an untested network would be called healthy."""
    members = [
        member("a", probe("b", None, None, "no NET_RAW")),
        member("b"),
        member("c", probing="unfinished"),
    ]

    problems = list(probe_problems({"members": members, "unanswered": []}))

    assert [("not-probed", ["a"]), ("not-probed", ["c"])] == [(p.kind, [*p.nodes]) for p in problems]
