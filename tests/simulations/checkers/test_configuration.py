"""The checker `configuration` finds members that disagree about the result of their decisions."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

import pytest

from ring.ring import Peer
from simulations.checkers.base import Checker
from simulations.checkers.configuration import SameConfiguration
from simulations.simulator.facts import Configuration, Observed, View

Tell = Callable[[Checker, str], list[str]]
Look = Callable[..., list[str]]

FIRST = Configuration(2, tuple(Peer(name, 1) for name in ("n1", "n2", "n3")))
OTHER = FIRST._replace(networks=("red",))


@pytest.fixture
def look(view: Callable[..., View]) -> Look:
    """Shows configurations to a checker, by machine, and returns the violations."""

    def shown(checker: Checker, *, settled: bool = False, **by_machine: Configuration) -> list[str]:
        views = {name: replace(view(name), configuration=own) for name, own in by_machine.items()}
        return list(checker.on_fact(Observed(0.0, views, settled)))

    return shown


def test_one_number_has_one_content(look: Look) -> None:
    """Different configurations for one decision are a violation, even if the daemons never run together."""
    checker = SameConfiguration()

    assert look(checker, n1=FIRST) == []
    assert look(checker, n3=OTHER) == ["after decision 2, n3 has different networks than n1"]


def test_a_member_may_be_behind_until_the_end(look: Look) -> None:
    """A member may lag behind, but in a settled cluster all members know the same decisions."""
    later = OTHER._replace(decisions=3)

    assert look(SameConfiguration(), n1=FIRST, n2=later) == []
    assert look(SameConfiguration(), n1=FIRST, n2=later, settled=True) == [
        "n2 knows 3 decisions, and n1 knows 2"
    ]


@pytest.mark.parametrize(
    ("story", "count"), [("forgot n2", 1), ("forgot n2 apart", 0), ("forgot n1; forgot n2", 0)]
)
def test_a_split_that_nothing_prevents_must_end(tell: Tell, look: Look, story: str, count: int) -> None:
    """One restored elector excuses a split only if it did not wait. Nothing does in a settled cluster."""
    checker = SameConfiguration()
    look(checker, n1=FIRST, n2=FIRST)
    tell(checker, story)

    assert len(look(checker, n3=OTHER)) == count
    assert len(look(checker, n1=FIRST, n3=OTHER, settled=True)) == 1
