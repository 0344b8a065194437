"""Comparing the members of a cluster."""

from __future__ import annotations

from typing import Any

import pytest

from weaveipam.client.cluster_problems import ClusterProblem, combine, problem_document
from weaveipam.core.protocol.findings import Problem, Reference


def member(name: str, version: str = "1", *problems: str, **options: str) -> Any:
    """The report of a member."""
    found = [problem_document(Problem("k", summary)) for summary in problems]
    return {"name": name, "version": version, "keys": ["a1"], "options": options, "problems": found}


def checked(*reports: list[Problem]) -> Any:
    """The reports of the members a, b and so on."""
    members: Any = [
        {**member(name), "problems": [*map(problem_document, problems)]}
        for name, problems in zip("abc", reports, strict=False)
    ]
    return {"members": members, "unanswered": []}


def full_pool(size: int) -> Any:
    """The usage of the pool p."""
    zeros = dict.fromkeys(("cooling", "free", "reserved", "unreachable"), 0)
    return {"name": "p", "family": 4, "size": size, "used": size, "nodes": [], **zeros}


def test_equal_problems_are_listed_once() -> None:
    """A problem that several members report is listed once, with all those members."""
    check: Any = {"members": [member("a", "1", "x", "y"), member("b", "1", "x")], "unanswered": []}

    assert [(["a", "b"], "x"), (["a"], "y")] == [
        ([*problem.nodes], problem.detail) for problem in combine(check, "a")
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
    silent: Any = {"name": "c", "state": "dead", "seconds_in_state": since_s, "why": "upgrade it"}
    (problem,) = combine({"members": [], "unanswered": [silent]}, "a")

    assert ["c"] == [*problem.nodes]
    assert problem.detail.startswith(f"No response from {expected}")


AWAY = problem_document(Problem("owner-away", "Start c, d again"))
DEAD: Any = [
    {"name": name, "state": "dead", "seconds_in_state": 5, "advice": "start c, d again"} for name in "cd"
]


def test_silent_members_are_one_problem() -> None:
    """Unresponsive members form one problem, with the advice printed once, however reports are worded."""
    members: Any = [
        {**member("a"), "problems": [AWAY]},
        {**member("b"), "problems": [problem_document(Problem("owner-away", "taint"))]},
    ]
    (problem,) = combine({"members": members, "unanswered": DEAD, "findings": []}, "a")

    assert ("no-answer", ["c", "d"]) == (problem.kind, [*problem.nodes])
    assert 1 == problem.detail.lower().count("start c, d again")


def test_a_member_that_answers_is_not_to_be_started() -> None:
    """If only one member cannot reach another, the problem is that member's network, not a stopped daemon."""
    members: Any = [member("a"), {**member("b"), "problems": [AWAY]}, member("c"), member("d")]
    (problem,) = combine({"members": members, "unanswered": [], "findings": []}, "a")

    assert ("owner-away", ["b"]) == (problem.kind, [*problem.nodes])
    assert "Start" not in problem.detail


def test_members_that_differ_are_named() -> None:
    """If members differ, the message shows the value of each, starting with that of the majority."""
    members = [member("a", "2", preset="lan"), member("b", preset="lan"), member("c", preset="wan")]
    version, preset = combine({"members": members, "unanswered": []}, "a")

    assert ("different-version", ["a"]) == (version.kind, [*version.nodes])
    assert version.detail.startswith("The members differ in version: 1 on b, c; 2 on a. Run ")
    assert ("different-preset", ["c"]) == (preset.kind, [*preset.nodes])
    assert "--preset" in preset.detail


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
    pool: Any = {"name": "p", "family": 4, "size": size, "nodes": [], **numbers}

    assert is_full == bool(combine(checked(), "a", [pool]))


@pytest.mark.parametrize(("size", "managed"), [(1, []), (3, ["p"])])
def test_pools_that_may_be_full(size: int, managed: list[str]) -> None:
    """A full one-address or Service pool is reported only if a Service waits or a member is unreachable."""
    pool = full_pool(size)
    waiting = ClusterProblem("service-pending", "x", causes=(Reference("pool-full", "p"),), services=("a/b",))

    assert [] == combine(checked(), "a", [pool], managed)
    (problem,) = combine(checked() | {"findings": [waiting.document()]}, "a", [pool], managed)
    assert ("pool-full", "p", ("a/b",)) == (problem.kind, problem.subject, problem.services)
    assert problem.document()["pools"] == ["p"]
    away: Any = [{**pool, "used": 0, "unreachable": size}]
    assert "bring them back" in combine(checked(), "a", away, managed)[0].detail
    (problem,) = combine(checked() | {"findings": [waiting.document()]}, "a", away, managed)
    assert "bring them back" not in problem.detail


@pytest.mark.parametrize(
    ("used", "usage"),
    [
        (8, "8 in use"),
        (3, "at least 3 in use, and 5 belong to unreachable members"),
        (0, "8 belong to unreachable members"),
    ],
)
def test_a_full_pool_does_not_look_unused_once_its_owner_is_down(used: int, usage: str) -> None:
    """The addresses of an unreachable member may all be in use."""
    (problem,) = combine(checked(), "a", [full_pool(8) | {"used": used, "unreachable": 8 - used}])

    assert problem.summary == f"Pool p has no free IPv4 address: {usage}."


def refused(count: int, *causes: Reference) -> Problem:
    """The finding of one node that rejects requests."""
    return Problem("requests-refused", f"{count} so far.", "pool p (exhausted)", causes)


@pytest.mark.parametrize(
    ("cause", "is_explained"),
    [
        (Reference("pool-full", "p"), True),
        (Reference("pool-full", "p2"), False),
        (Reference("object-unserved", "NetworkAttachmentDefinition n/a"), True),
        (Reference("object-unserved", "NetworkAttachmentDefinition n/ab"), False),
        (Reference("routes-stopped"), True),
        (Reference("not-ready"), False),
    ],
)
def test_a_symptom_is_omitted_beside_its_cause(cause: Reference, *, is_explained: bool) -> None:
    """The cause must have the same subject, and another node that is not ready explains nothing."""
    unserved = Problem("object-unserved", "x", "NetworkAttachmentDefinition n/a")
    others = [unserved, Problem("routes-stopped", "y"), Problem("not-ready", "z")]

    problems = combine(checked([refused(2, cause)], others), "a", [full_pool(3)])

    assert is_explained == all(problem.kind != "requests-refused" for problem in problems)


def test_nodes_with_the_same_refusals_are_one_problem() -> None:
    """Nodes with the same rejections form one problem, with the count and example of the first node."""
    (problem,) = combine(checked([refused(2)], [refused(3)], [refused(4)]), "a")

    assert (("a", "b", "c"), "2 so far. The count is that of a.") == (problem.nodes, problem.summary)


def test_a_document_has_all_fields_of_its_problem() -> None:
    """A client shows exactly the summary and the steps that the daemon has determined."""
    problem = ClusterProblem("store-damaged", "It broke", "db", steps=("Run `a. b`", "Then c"), nodes=("a",))

    document = problem.document()

    assert ("critical", "It broke.", ["Run `a. b`.", "Then c"]) == (
        document["severity"],
        document["summary"],
        document["steps"],
    )
    assert document == ClusterProblem.of(document).document()


@pytest.mark.parametrize(
    ("restarting", "silent", "kinds"),
    [
        ("", "c", {"no-answer", "no-quorum", "not-ready", "pool-full"}),
        ("bc", "c", set()),
        ("c", "c", {"not-ready"}),
        ("bc", "cd", {"no-answer", "no-quorum", "pool-full"}),
    ],
)
def test_a_restart_hides_only_what_it_explains(restarting: str, silent: str, kinds: set[str]) -> None:
    """Members whose pod is being replaced cause no problem, but all other members still do."""
    check = checked(
        [Problem("owner-away", "Delete c"), Problem("no-quorum", "x")], [Problem("not-ready", "y")]
    )
    unanswered = [member for member in DEAD if member["name"] in set(silent)]
    check |= {"findings": [], "unanswered": unanswered, "restarting": [*restarting]}

    problems = combine(check, "a", [full_pool(8) | {"unreachable": 4}])

    assert {problem.kind for problem in problems} == kinds
