"""The steps that a member can initiate in a world."""

from __future__ import annotations

from dataclasses import replace

from ring.address import Range
from ring.ring import Peer
from simulations.explorer.choices import Scene, choices
from simulations.explorer.shell import Shell
from simulations.explorer.worlds import OperatorClaim, World
from weaveipam.core.rules import RULES

WORLD = World(seeds="abc", newcomers="n", owners="abc", grants_max=1)
A, B, C, N = WORLD.peers


def chosen(world: World, who: Peer, dead: str = "", there: str = "abc") -> list[str]:
    """The possible steps of a member while some are dead."""
    living = frozenset(peer for peer in world.peers if peer.name not in dead)
    known = frozenset(peer for peer in living if peer.name in there)
    scene = Scene(living, frozenset({A, B, C}), known)
    one = next(member for member in world.members() if member.me == who)
    return [words for words, _ in choices(world, Shell(RULES, frozenset()), one, scene)]


def test_a_member_may_die_and_grant() -> None:
    """A member can grant addresses to any admitted member, even a dead one, whose request may be late."""
    assert ["a crashes", "a grants 0 to a", "a grants 0 to b", "a grants 0 to c"] == chosen(WORLD, A)
    assert "a grants 0 to c" in chosen(WORLD, A, dead="c")


def test_only_so_many_die_and_only_who_may() -> None:
    """The limit on crashes counts dead members. A world can also list the members that may crash."""
    assert "a crashes" not in chosen(WORLD, A, dead="bc")
    assert "a crashes" not in chosen(replace(WORLD, crashing="b"), A)


def test_a_newcomer_asks() -> None:
    """Only a newcomer asks to be admitted."""
    assert "n asks to be admitted" in chosen(WORLD, N)
    assert "a asks to be admitted" not in chosen(WORLD, A)


def test_the_dead_are_named_in_every_combination() -> None:
    """Live members can be removed only in worlds where operators make mistakes."""
    calls = [choice for choice in chosen(WORLD, A, dead="bc") if "removal" in choice]
    assert [
        "a proposes the removal of b",
        "a proposes the removal of c",
        "a proposes the removal of b and c",
    ] == calls
    assert "a proposes the removal of b" in chosen(replace(WORLD, claim=OperatorClaim.WRONG), A)
    assert not [
        choice for choice in chosen(replace(WORLD, proposers="b"), A, dead="c") if "removal" in choice
    ]


def test_a_decision_may_remove_nobody() -> None:
    """A world sets how many decisions may change nothing."""
    assert "a proposes a decision" in chosen(replace(WORLD, idle_decisions_max=1), A)
    assert "a proposes a decision" not in chosen(WORLD, A)


def test_a_pool_may_be_changed_to_anything_but_what_it_is() -> None:
    """A world lists the pools that can be proposed, and the members that may propose them."""
    world = replace(WORLD, extents=(Range(0, 3), Range(0, 4), Range(1, 2), None), proposers="a")
    calls = ["a proposes a pool of 0-3", "a proposes a pool of 1", "a proposes no pool"]

    assert calls == [choice for choice in chosen(world, A) if "proposes" in choice]
    assert [] == [choice for choice in chosen(world, B) if "proposes" in choice]


def test_clients_come_and_go() -> None:
    """Only some members of a world have clients, and only members that may leave transfer their addresses."""
    world = replace(WORLD, users="a", leavers="a")
    assert "a allocates 0" in chosen(world, A)
    assert "b allocates 1" not in chosen(world, B)
    assert "a transfers 0 to c with its client" in chosen(world, A)
    assert not [choice for choice in chosen(world, A) if "releases" in choice]
