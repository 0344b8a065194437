"""The checker `names` finds sticky names that get other addresses than before."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from ring.address import Family, Range
from ring.ring import Peer
from simulations.checkers.names import Names
from simulations.simulator.facts import Asked, Changing, Condemned, Connected, Fact, Forgot, Given, NameLost
from weaveipam.core.protocol.requests.allocation import Allocate
from weaveipam.core.protocol.values import RingId

RING = RingId("default", Family.V4)
LIFE = Peer("n1", 1)


def given(number: int, name: str, address: int, *, sticky: bool = True) -> Iterator[Fact]:
    """A request for a name, and its answer."""
    wish = Allocate(f"k{number}", name=name, sticky=sticky)
    yield Asked(number, number, "n1", LIFE, wish.key, True, wish=wish)
    yield Given(number, number, ((RING, Range(address, address + 1)),))


def found(*facts: Fact) -> list[str]:
    """The violations that the checker finds."""
    checker = Names()
    return [text for fact in facts for text in checker.hear(fact)]


def test_another_address_is_found() -> None:
    """A second request for a name must get the first address."""
    (text,) = found(*given(1, "a", 7), *given(2, "a", 8))

    assert "in the name a, which had" in text


@pytest.mark.parametrize(("free", "count"), [(50, 1), (2, 0)])
def test_an_address_that_is_given_away_is_found(free: int, count: int) -> None:
    """A daemon that was asked for a name gives its address to another key only if it has few others."""
    asked = Asked(2, 2, "n1", LIFE, "other", True, wish=Allocate("other"))

    assert count == len(
        found(*given(1, "a", 7), asked, Given(2, 2, ((RING, Range(7, 8)),), free_before=free))
    )


def test_the_same_again_is_fine() -> None:
    """Different names, and requests that are not sticky, do not affect each other."""
    assert [] == found(
        *given(1, "a", 7), *given(2, "b", 8), *given(3, "a", 7), *given(4, "a", 9, sticky=False)
    )


@pytest.mark.parametrize(
    "between",
    [Condemned(2, (LIFE,)), Forgot(2, "n1"), Changing(2, 9, "blue", None), NameLost(2, "n1", "a")],
    ids=lambda fact: type(fact).__name__,
)
def test_what_may_be_lost_is_fine(between: Fact) -> None:
    """After a loss or a change of pools, a name may get another address."""
    assert [] == found(*given(1, "a", 7), between, *given(3, "a", 8))


@pytest.mark.parametrize(("apart_at", "removed_at", "count"), [(2.5, 2.6, 1), (1.5, 2.6, 0), (2.5, 1.5, 0)])
def test_a_stored_name_outlasts_its_daemon(apart_at: float, removed_at: float, count: int) -> None:
    """A name keeps its address after a removal, if the electors had the time to store it."""
    ends: list[Fact] = [Connected(apart_at, holds=False), Condemned(removed_at, (LIFE,))]
    ends.sort(key=lambda fact: fact.when)

    assert count == len(found(Connected(0), *given(1, "a", 7), *ends, *given(3, "a", 8)))


@pytest.mark.parametrize("sticky", [False, True])
def test_what_somebody_else_was_given_is_lost(*, sticky: bool) -> None:
    """A daemon may allocate a name's address if it learns of its ownership before it learns of the name."""
    assert [] == found(*given(1, "a", 7), *given(2, "b", 7, sticky=sticky), *given(3, "a", 8))
