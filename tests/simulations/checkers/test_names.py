"""The checker `names` finds sticky names that lose their addresses, or come back after their release."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

import pytest

from simulations.checkers.base import Checker
from simulations.checkers.names import Names
from simulations.simulator.facts import Observed, View

Tell = Callable[[Checker, str], list[str]]

ELECTED = "".join(f"elected n{number} 1 n1 n2 n3; " for number in range(1, 6))
TOLD = ELECTED + "ask 1 n1 k name=a; given 1 10.0.0.7; "
OTHER = "ask 9 n5 m name=a; given 9 10.0.0.8"
RELEASED = TOLD + "back 2 n1 name/a; taken 2 10.0.0.7; "
AGAIN = "back 9 n5 name/a; taken 9 10.0.0.7"

FOUND = {
    "another address": TOLD + OTHER,
    "its address for another key": TOLD + "ask 2 n2 m; given 2 10.0.0.7",
    "its address for another name": TOLD + "ask 2 n2 m name=b; given 2 10.0.0.7",
    "its node is lost at once": TOLD + "emptied n1 for-good; condemned n1; " + OTHER,
    "its node loses its disk": TOLD + "forgot n1; " + OTHER,
    "its donor is lost": TOLD + "ask 2 n4 l name=a; condemned n1; " + OTHER,
    "most electors are lost, but not its node": TOLD + "condemned n2 n3; " + OTHER,
    "electors are replaced between their losses": (
        TOLD + "condemned n2; elected n3 2 n1 n3 n4; condemned n1; " + OTHER
    ),
    "a pool is changed": TOLD + "change 2 p; " + OTHER,
    "a released name is back": RELEASED + "condemned n1; " + AGAIN,
}
FINE = {
    "the same again": TOLD + "ask 2 n2 m name=a; given 2 10.0.0.7",
    "another name": TOLD + "ask 2 n2 m name=b; given 2 10.0.0.8",
    "after its release": RELEASED + OTHER,
    "after a release without an answer": TOLD + "back 2 n1 name/a; vanished 2; " + OTHER,
    "an answer that a release may have overtaken": (
        ELECTED + "ask 1 n1 k name=a; back 2 n1 name/a; taken 2 10.0.0.7; given 1 10.0.0.7; " + OTHER
    ),
    "most electors are lost with its node": TOLD + "forgot n1; emptied n2 for-good; " + OTHER,
    "most electors are lost with its receiver": TOLD + "ask 2 n4 l name=a; condemned n2 n3 n4; " + OTHER,
    "a restored daemon has not waited": TOLD + "forgot n2 apart; " + OTHER,
    "released twice": RELEASED + "back 9 n1 name/a; taken 9",
    "used anew": RELEASED + "ask 3 n5 m name=a; given 3 10.0.0.7; " + AGAIN,
    "most electors are lost with its release": RELEASED + "condemned n1 n2; " + AGAIN,
}


@pytest.mark.parametrize("story", FOUND.values(), ids=FOUND)
def test_a_broken_promise_is_found(tell: Tell, story: str) -> None:
    """A sticky name that loses its addresses or returns after its release is named in one violation."""
    (text,) = tell(Names(), story)

    assert "the name a" in text


@pytest.mark.parametrize("story", FINE.values(), ids=FINE)
def test_what_cannot_be_promised_is_fine(tell: Tell, story: str) -> None:
    """A name may change after its release, or when all its copies may be lost."""
    assert tell(Names(), story) == []


def test_a_released_name_that_a_daemon_shows_is_found(tell: Tell, view: Callable[..., View]) -> None:
    """A daemon that still has a released name causes a violation once the cluster has settled."""
    checker = Names()
    tell(checker, RELEASED)
    views = {"n2": replace(view("n2"), names=frozenset(("default", name) for name in "ab"))}

    assert list(checker.on_fact(Observed(20.0, views))) == []
    assert list(checker.on_fact(Observed(21.0, views, settled=True))) == [
        "the name a was released, but n2 has it again"
    ]
