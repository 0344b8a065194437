"""General findings do not repeat specific ones."""

from __future__ import annotations

from typing import Any

import pytest

from weaveipam.cli.check.symptoms import drop_redundant


def refused(message: str, node: str = "a") -> dict[str, Any]:
    """The finding of one node."""
    detail = (
        f"Requests for x are being refused (exhausted): 2 so far, most recently for key {node}: {message}"
    )
    return {"kind": "requests-refused", "nodes": [node], "detail": detail}


@pytest.mark.parametrize(
    ("kind", "cause", "message", "is_repeat"),
    [
        ("pool-full", "Pool p has no free IPv4 address", "pool p is full", True),
        ("pool-full", "Pool p has no free IPv4 address", "pools o, p are full", True),
        ("pool-full", "Pool p has no free IPv4 address", "pool p2 is full", False),
        (
            "object-unserved",
            "NetworkAttachmentDefinition n/a is not",
            "NetworkAttachmentDefinition n/a: x",
            True,
        ),
        (
            "object-unserved",
            "NetworkAttachmentDefinition n/ab is no",
            "NetworkAttachmentDefinition n/a: x",
            False,
        ),
    ],
)
def test_explained_refusals_are_dropped(kind: str, cause: str, message: str, is_repeat: bool) -> None:
    """Rejections that another finding explains are dropped, unless it is about another pool or object."""
    problems = [{"kind": kind, "nodes": [], "detail": cause}, refused(message)]

    assert drop_redundant(problems) == (problems[:1] if is_repeat else problems)


def test_nodes_with_the_same_refusals_are_one_problem() -> None:
    """Nodes with the same rejections form one problem, with the count and example of the first node."""
    (problem,) = drop_redundant([refused("range r is full", node) for node in "abc"])

    assert problem["nodes"] == ["a", "b", "c"]
    assert "2 so far on a, most recently for key a" in problem["detail"]


@pytest.mark.parametrize(
    ("why", "is_repeat"), [("its nodes are down: a", True), ("the kernel refuses", False)]
)
def test_an_outage_that_the_routes_process_reports_is_dropped(why: str, is_repeat: bool) -> None:
    """`service-unannounced` remains for the outages that no such process reports."""
    detail = "No node announces Service a/b: its nodes are down: a. Run `weaveipam announcements`."
    problems = [
        {"kind": "address-not-announced", "nodes": ["b"], "detail": f"address fd00::1: {why}"},
        {"kind": "service-unannounced", "nodes": [], "detail": detail},
    ]

    assert drop_redundant(problems) == (problems[:1] if is_repeat else problems)
