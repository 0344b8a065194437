"""Each invariant can be violated, and violations are reported."""

from __future__ import annotations

from dataclasses import replace

import pytest

from ring.address import Range
from ring.ring import Peer
from simulations.explorer import weakened_rules
from simulations.explorer.cases import CASES
from simulations.explorer.catalog import WORLDS
from simulations.explorer.graph import Graph
from simulations.explorer.invariants import Checker, Invariant
from simulations.explorer.old_release import before_switch
from simulations.explorer.search import breadth_first
from simulations.explorer.worlds import OperatorClaim, World, pool
from weaveipam.core.rules import RULES, Rules

BROKEN = (
    (
        Invariant.ONE_OWNER,
        before_switch(CASES["R7"].world),
        weakened_rules.RemovesRunningMembers(),
        "1 has two owners: a and x",
    ),
    (
        Invariant.NOTHING_LOST,
        CASES["R4-alone"].world,
        weakened_rules.RemovesOnOneResponse(),
        "is lost: its owner a was removed",
    ),
    (
        Invariant.INSIDE_POOL,
        CASES["uses"].world,
        weakened_rules.VacatesUsedAddresses(),
        "0 is in use at b, and in no pool",
    ),
    (
        Invariant.ONE_TOKEN,
        WORLDS["two-ask"],
        weakened_rules.AppliesBeforeDecided(),
        "know one token of 1 with two owners",
    ),
    (
        Invariant.AGREEMENT,
        before_switch(CASES["R7"].world),
        weakened_rules.RemovesRunningMembers(),
        "disagree about what was decided",
    ),
    (
        Invariant.STOPS_ONLY_IF_REMOVED,
        before_switch(WORLDS["four"]),
        weakened_rules.RemovesOnOneResponse(),
        "has stopped, and no member removes it",
    ),
)


@pytest.mark.parametrize(
    ("invariant", "world", "rules", "message"), BROKEN, ids=[case[0].name for case in BROKEN]
)
def test_it_can_be_broken(invariant: Invariant, world: World, rules: Rules, message: str) -> None:
    """If a rule is left out, the report names the member and the violation."""
    graph = Graph(world, rules)
    found = breadth_first(graph, Checker(graph, [invariant]), 30, 50_000).counterexample

    assert found is not None
    assert message in found.violation


def test_who_is_removed_though_it_lives_owns_until_it_hears_of_that() -> None:
    """After a forced removal, two owners are a violation only when the removed member has been notified."""
    graph = Graph(
        World(seeds="ax", owners="ax", claim=OperatorClaim.FORCED, crashes_max=0),
        weakened_rules.IgnoresOwnRemoval(),
    )
    checker = Checker(graph)
    state = graph.after_step(graph.initial, "a proposes the removal of x")
    a, x = graph.members_in(state)

    assert [0, 1] == [*a.owned()]
    assert [1] == [*x.owned()]
    assert not checker.violation(state)
    state = graph.after_step(state, "x hears from a: decision 1 is made")
    state = graph.after_step(state, "a hears from x: decision 0 is made")
    state = graph.after_step(state, "x hears from a: removed are x")
    assert "1 has two owners: a and x" == checker.violation(state)


def test_what_is_asserted_in_vain_is_wrong() -> None:
    """A failed assertion is a violation, whichever invariants are checked."""
    graph = Graph(World(seeds="a", owners="a"), RULES)

    def breaks() -> None:
        assert Peer("a", 1) == Peer("b", 1), "they differ"

    turn = graph._run_step(graph.initial[0][0], "a breaks", breaks)
    assert "a fails an assertion: they differ" in Checker(graph, []).violation(((turn.after,), 0))


@pytest.mark.parametrize(
    ("extent", "invariant", "violation"),
    [
        (Range(0, 2), Invariant.NOTHING_LOST, "1 is lost: it has no owner"),
        (Range(1, 2), Invariant.INSIDE_POOL, "a knows an owner of 0, which is in no pool"),
    ],
)
def test_rings_are_of_the_pool_and_of_all_of_it(extent: Range, invariant: Invariant, violation: str) -> None:
    """Each address of the pool has an owner, and no other address has one."""
    graph = Graph(World(seeds="a", owners="a"), RULES)
    (one,) = graph.members_in(graph.initial)
    config = replace(one.acceptor.config, pools=(pool(extent),))
    number = graph._member_number(replace(one, acceptor=replace(one.acceptor, config=config)))

    assert violation == Checker(graph, [invariant]).violation(((number,), 0))
    assert "" == Checker(graph, [invariant]).violation(graph.initial)
