"""The checker `ownership` finds two daemons that both claim to own an address."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

import pytest

from ring.address import Family, Range
from ring.ring import Peer, Run, Token
from simulations.checkers.base import Checker
from simulations.checkers.ownership import Ownership
from simulations.simulator.facts import Observed, View
from weaveipam.core.protocol.values import RingId

Tell = Callable[[Checker, str], list[str]]

SHRUNK = "began amber 10.0.0.0/28; change 1 amber 10.0.0.0/29; "
OVERRULES = "owns n2 10.0.0.8 knows=2 by=2"

FOUND = {
    "what stays in its pool": SHRUNK + "owns n1 10.0.0.7; owns n2 10.0.0.7",
    "what has left its pool, if both know that": SHRUNK + "owns n1 10.0.0.8 knows=2; " + OVERRULES,
    "what a refused change was to take": SHRUNK + "refused 1 in-use; owns n1 10.0.0.8; " + OVERRULES,
    "what no decision has taken": SHRUNK + "owns n1 10.0.0.8; owns n2 10.0.0.8 knows=2",
    "what a decision must not take": SHRUNK + "owns n1 10.0.0.7; owns n2 10.0.0.7 knows=2 by=2",
    "the same": "owns n1 10.0.0.0/25; owns n2 10.0.0.0/25",
    "a part": "owns n1 10.0.0.0/25; owns n2 10.0.0.127",
    "around": "owns n2 10.0.0.7; owns n1 10.0.0.0/25",
    "the last of several": "owns n1 10.0.0.0/26 10.0.0.128/26; owns n2 10.0.0.64/26 10.0.0.190",
    "what grew": "owns n1 10.0.0.0/26; owns n2 10.0.0.64/26; owns n1 10.0.0.0/25",
    "one that is paused": "owns n1 10.0.0.0/25; owns n3 10.0.1.0/25; owns n2 10.0.0.0/26",
    "when another is to be removed": "owns n1 10.0.0.0/25; condemned n3; owns n2 10.0.0.0/25",
    "what came back": "owns n1 10.0.0.0/25; down n1; owns n2 10.0.0.0/25; owns n1 10.0.0.0/25",
}
FINE = {
    "one that a decision has overruled": SHRUNK + "owns n1 10.0.0.8 knows=1; " + OVERRULES,
    "neighbours": "owns n1 10.0.0.0/25; owns n2 10.0.0.128/25",
    "interleaved": "owns n1 10.0.0.0/26 10.0.0.128/26; owns n2 10.0.0.64/26 10.0.0.192/26",
    "the same in another network": "owns n1 10.0.0.0/25; owns n2 blue:10.0.0.0/25",
    "given away before": "owns n1 10.0.0.0/24; owns n1 10.0.0.0/25; owns n2 10.0.0.128/25",
    "one that is down": "owns n1 10.0.0.0/25; down n1; owns n2 10.0.0.0/25",
    "the same again": "owns n1 10.0.0.0/25; owns n1 10.0.0.0/25",
    "nothing": "owns n1; owns n2",
    "one that is to be removed": "owns n1 10.0.0.0; condemned n1 n3; owns n2 10.0.0.0; owns n1 10.0.0.0",
}


@pytest.mark.parametrize("story", FOUND.values(), ids=FOUND)
def test_two_owners_are_found(tell: Tell, story: str) -> None:
    """If the latest views of two running daemons overlap, one violation names both."""
    (text,) = tell(Ownership(), story)

    assert "n1" in text
    assert "n2" in text


@pytest.mark.parametrize("story", FINE.values(), ids=FINE)
def test_one_owner_is_fine(tell: Tell, story: str) -> None:
    """Addresses that were transferred, or belong to a daemon that is down, cause no violation."""
    assert tell(Ownership(), story) == []


RING = RingId("default", Family.V4)


def run(owner: Peer, start: int, stop: int) -> Run:
    """A run of the ring with arbitrary addresses."""
    return Run(start, stop, Token(0, 1), owner, owner)


@pytest.mark.parametrize(
    ("what", "serving", "text"),
    [
        (Range(5, 15), True, ["both n1 and n2 report that they own 0.0.0.5-0.0.0.9 of default"]),
        (Range(10, 15), True, []),
        (Range(5, 15), False, []),
    ],
)
def test_observations_are_judged_too(
    view: Callable[..., View], what: Range, text: list[str], *, serving: bool
) -> None:
    """Only the daemons' claims about themselves count, not what they know about others."""
    one, two = view("n1"), view("n2")
    others = run(one.identity, 10, 15)  # as n1 sees it, which is out of date
    ones = replace(one, rings={RING: (run(one.identity, 0, 10), run(two.identity, 10, 15))})
    twos = replace(two, rings={RING: (run(two.identity, what.start, what.stop), others)}, serving=serving)

    assert list(Ownership().on_fact(Observed(0.0, {"n1": ones, "n2": twos}))) == text


def test_three_owners_are_two_violations(view: Callable[..., View]) -> None:
    """Each pair of daemons that overlap is reported."""
    views = {name: view(name) for name in ("n1", "n2", "n3")}
    spans = {"n1": (0, 20), "n2": (5, 8), "n3": (12, 30)}
    shown = {
        name: replace(view, rings={RING: (run(view.identity, *spans[name]),)}) for name, view in views.items()
    }

    found = list(Ownership().on_fact(Observed(0.0, shown)))

    assert [text.split()[1:4] for text in found] == [["n1", "and", "n2"], ["n1", "and", "n3"]]
