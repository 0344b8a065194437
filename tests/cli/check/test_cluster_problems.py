"""Comparing the members of a cluster."""

from __future__ import annotations

from typing import Any

import pytest

from weaveipam.cli.check.cluster_problems import (
    duplicate_ip_problem,
    find_duplicate_ips,
    member_problems,
    with_full_pools,
)


def allocation(node: str, key: str, *ranges: str, network: str = "default") -> dict[str, Any]:
    """An allocation of a node."""
    addresses = [{"range": addresses} for addresses in ranges]
    return {"node": node, "key": key, "network": network, "addresses": addresses}


def member(name: str, version: str = "1", *problems: str, **options: str) -> dict[str, Any]:
    """The report of a member."""
    found = [{"kind": "k", "detail": detail} for detail in problems]
    return {"name": name, "version": version, "keys": ["a1"], "options": options, "problems": found}


@pytest.mark.parametrize("chunk_size", [1, 2, 100])
def test_addresses_in_use_twice_are_found(chunk_size: int) -> None:
    """Duplicate IPs are found in blocks, in both families, and in lists too long to sort in memory."""
    listed = [
        allocation("a", "block", "10.0.0.16/28"),
        allocation("a", "k1", "10.0.0.1", "fd00::1"),
        allocation("b", "k2", "10.0.0.2"),
        allocation("b", "k3", "10.0.0.31"),
        allocation("b", "k4", "10.0.0.17"),
        allocation("c", "k5", "fd00::1"),
        allocation("c", "k6", "10.0.0.2", network="blue"),
    ]
    pairs = [tuple(use.key for use in pair) for pair in find_duplicate_ips(listed, chunk_size)]

    assert [("block", "k4"), ("block", "k3"), ("k1", "k5")] == pairs
    detail = duplicate_ip_problem(next(find_duplicate_ips(listed)))["detail"]
    assert detail.startswith("10.0.0.17 is in use twice: by block on a and k4 on b.")


def test_equal_problems_are_listed_once() -> None:
    """A problem that several members report is listed once, with all those members."""
    checked = {"members": [member("a", "1", "x", "y"), member("b", "1", "x")], "unanswered": []}

    assert [(["a", "b"], "x"), (["a"], "y")] == [
        (problem["nodes"], problem["detail"]) for problem in member_problems(checked)
    ]


@pytest.mark.parametrize(
    ("since_s", "expected"),
    [
        (None, "c (upgrade it)"),
        (0, "c (dead). Run weaveipam check on that node"),
        (7300, "c (dead for 2h). Run weaveipam check on that node"),
    ],
)
def test_a_silent_member_is_a_problem(since_s: float | None, expected: str) -> None:
    """An unresponsive member is reported with how long it has been so, or with its own reason."""
    silent = {"name": "c", "state": "dead", "seconds_in_state": since_s, "why": "upgrade it"}
    (problem,) = member_problems({"members": [], "unanswered": [silent]})

    assert ["c"] == problem["nodes"]
    assert problem["detail"].startswith(f"No response from {expected}")


AWAY = {"kind": "owner-away", "detail": "Start c, d again"}
DEAD = [{"name": name, "state": "dead", "seconds_in_state": 5, "advice": "start c, d again"} for name in "cd"]


@pytest.mark.parametrize("more", [{"findings": []}, {}], ids=["this release", "0.2.0"])
def test_silent_members_are_one_problem(more: dict[str, Any]) -> None:
    """Unresponsive members form one problem, with the advice printed once, however reports are worded."""
    members = [
        {**member("a"), "problems": [AWAY]},
        {**member("b"), "problems": [{**AWAY, "detail": "taint"}]},
    ]
    (problem,) = member_problems({"members": members, "unanswered": DEAD, **more}, "a")

    assert ("no-answer", ["c", "d"]) == (problem["kind"], problem["nodes"])
    assert 1 == problem["detail"].lower().count("start c, d again")


def test_a_member_that_answers_is_not_to_be_started() -> None:
    """If only one member cannot reach another, the problem is that member's network, not a stopped daemon."""
    members = [member("a"), {**member("b"), "problems": [AWAY]}, member("c"), member("d")]
    (problem,) = member_problems({"members": members, "unanswered": [], "findings": []}, "a")

    assert ("owner-away", ["b"]) == (problem["kind"], problem["nodes"])
    assert "Start" not in problem["detail"]


def test_members_that_differ_are_named() -> None:
    """If members differ, the message shows the value of each, starting with that of the majority."""
    members = [member("a", "2", preset="lan"), member("b", preset="lan"), member("c", preset="wan")]
    version, preset = member_problems({"members": members, "unanswered": []})

    assert ("different-version", ["a"]) == (version["kind"], version["nodes"])
    assert version["detail"].startswith("The members differ in version: 1 on b, c; 2 on a. Run ")
    assert ("different-preset", ["c"]) == (preset["kind"], preset["nodes"])
    assert "--preset" in preset["detail"]


@pytest.mark.parametrize(
    ("counts", "is_full"),
    [
        ({"used": 253, "set_apart": 1}, True),
        ({"used": 100, "unreachable": 153, "set_apart": 1}, True),
        ({"used": 252, "cooling": 1, "set_apart": 1}, False),
        ({"used": 53, "set_apart": 200, "reserved": 200}, True),
        ({"used": 2, "set_apart": 2**64 - 2, "reserved": 2**64}, False),
        ({}, False),
    ],
    ids=["full", "unreachable", "cooling", "reserved", "names", "nothing"],
)
def test_full_pools_are_found(counts: dict[str, int], is_full: bool) -> None:
    """Full pools are reported, except for fully reserved pools such as those for names."""
    counted = ("used", "cooling", "free", "set_apart", "unreachable")
    numbers = dict.fromkeys((*counted, "reserved"), 0) | counts
    size = sum(numbers[name] for name in counted)
    pool = {"name": "p", "family": 4, "size": size, "nodes": [], **numbers}

    assert is_full == bool(with_full_pools([], [pool]))


@pytest.mark.parametrize(
    ("size", "settings"),
    [(1, {}), (3, {"services": "local"}), (3, {"labels": {"weaveipam.io/managed-by": "services"}})],
)
def test_pools_that_may_be_full(size: int, settings: dict[str, object]) -> None:
    """A full one-address or Service pool is reported only if a Service waits or a member is unreachable."""
    zeros = dict.fromkeys(("cooling", "free", "reserved", "unreachable"), 0)
    pool = {"name": "p", "family": 4, "size": size, "used": size, "nodes": [], **zeros}
    definitions = [{"name": "p", **settings}]
    waiting = {"kind": "service-pending", "detail": "pool p has no free IPv4 address", "services": ["a/b"]}

    assert [] == with_full_pools([], [pool], definitions)
    assert ["pool-full"] == [problem["kind"] for problem in with_full_pools([waiting], [pool], definitions)]
    assert with_full_pools([], [{**pool, "used": 0, "unreachable": size}], definitions)
