"""Hosts that are replaced all at once: the remaining members remove the others without an operator."""

from __future__ import annotations

import pytest

from support.cluster import MakeCluster, MakePool
from weaveipam.core.protocol.requests.membership import GetDecisionProgress, RemovePeers, ReplaceElectors


@pytest.mark.slow
@pytest.mark.parametrize(("old", "new", "announced"), [("abc", "def", False), ("bcde", "afgh", True)])
def test_all_electors_are_replaced(
    cluster: MakeCluster, make_pool: MakePool, old: str, new: str, announced: bool
) -> None:
    """If this is announced, members choose other electors. Otherwise only an operator can help."""
    nodes = cluster()
    nodes.form(old, make_pool("p", "10.0.0.0/24"))
    for name in new:
        nodes.add(name, join=old[0])
        nodes.run(5)
    nodes.run(20)
    if announced:
        for _ in range(20):
            nodes.answer(new[0], ReplaceElectors(tuple(old)))
            nodes.run(1)
    for name in old:
        nodes.crash(name)
    nodes.run(30)

    view = nodes.answer(new[0], RemovePeers(tuple(old)))
    nodes.run(10)
    removed = nodes.answer(new[0], GetDecisionProgress(tuple(old))).removed

    assert announced == ("--survivors" not in view.detail) == (not view.needs_survivors)
    assert (list(old) if announced else []) == [peer.name for peer in removed]


@pytest.mark.slow
def test_a_removal_chooses_electors_that_stay(cluster: MakeCluster, make_pool: MakePool) -> None:
    """If nodes are replaced quickly, a member is always missing, and only removals can change electors."""
    nodes = cluster()
    nodes.form("abcde", make_pool("p", "10.0.0.0/24"))
    for name in "fghij":
        nodes.add(name, join="b")
        nodes.run(5)
    nodes.run(20)
    nodes.crash("a")
    nodes.run(30)
    nodes.answer("f", ReplaceElectors(tuple("bcde")))
    nodes.answer("f", RemovePeers(("a",)))
    nodes.run(3)

    electors = nodes.answer("f", GetDecisionProgress()).electors

    assert [*"fghij"] == [elector.name for elector in electors if elector.name not in "bcde"]
