"""The checker `cooldown` finds addresses that are allocated again too early without need."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

import pytest

from simulations.checkers.base import Checker
from simulations.checkers.cooldown import FREE_THRESHOLD, Cooldown
from simulations.simulator.facts import RunStarted
from weaveipam.config.pools import parse_pool

Tell = Callable[[Checker, str], list[str]]

RESTS = "at 8; back 1 n1 a; at 10; taken 1 10.0.0.1; "
"""The address was released between 8 and 10 s. The cooldown is 5 s."""
SOON = "at 12; ask 9 n1 b; at 12.5; given 9 10.0.0.1 free=9; "

EARLY = {
    "at the same daemon": RESTS + SOON,
    "to the same key": RESTS + "at 12; ask 9 n1 a; at 12.5; given 9 10.0.0.1 free=9",
    "just before": RESTS + "at 12; ask 9 n1 b; at 12.999; given 9 10.0.0.1 free=9",
    "in a block": RESTS + "at 12; ask 9 n1 b; at 12.5; given 9 10.0.0.0/29 free=9",
    "one of two": RESTS + "at 12; ask 9 n1 b; at 12.5; given 9 10.0.0.9 10.0.0.1 free=9",
    "a part of a block": (
        "at 8; back 1 n1 a; at 10; taken 1 10.0.0.0/29; at 11; ask 9 n1 b; given 9 10.0.0.7 free=9"
    ),
    "another lost its power": RESTS + "emptied n2; " + SOON,
    "another lost its disk": RESTS + "forgot n2; " + SOON,
    "after the daemon died": RESTS + "down n1; " + SOON,
    "a change was refused": "began p 10.0.0.0/24; " + RESTS + "change 3 p; refused 3 in-use; " + SOON,
    "its pool kept it": (
        "began p 10.0.0.0/24; " + RESTS + "change 3 p 10.0.0.0/25; changed 3 p 10.0.0.0/25; " + SOON
    ),
    "after something else had rested": "at 0; back 2 n1 c; at 1; taken 2 10.0.0.1; " + RESTS + SOON,
}
FINE = {
    "after the cooldown": RESTS + "at 12; ask 9 n1 b; at 13; given 9 10.0.0.1 free=9",
    "at another daemon": RESTS + "at 11; ask 9 n2 b; given 9 10.0.0.1 free=9",
    "it was at another daemon meanwhile": (
        RESTS + "at 11; ask 7 n2 c; given 7 10.0.0.1 free=9; back 8 n2 c; taken 8 10.0.0.1; " + SOON
    ),
    "another address": RESTS + "at 11; ask 9 n1 b; given 9 10.0.0.2 free=9",
    "in another network": RESTS + "at 11; ask 9 n1 b; given 9 blue:10.0.0.1 free=9",
    "hardly any others were free": RESTS + f"at 11; ask 9 n1 b; given 9 10.0.0.1 free={FREE_THRESHOLD}",
    "nobody knows what was free": RESTS + "at 11; ask 9 n1 b; given 9 10.0.0.1",
    "after the power was lost": RESTS + "emptied n1; " + SOON,
    "after the disk was lost": RESTS + "forgot n1; " + SOON,
    "asked before it was released": (
        "at 7; ask 9 n1 b; " + RESTS + "at 11; given 9 10.0.0.1 free=9"  # it may have been allocated long ago
    ),
    "the key had it already": (
        RESTS
        + "at 11; ask 8 n1 b; given 8 10.0.0.1 free=0; at 12; ask 9 n1 b; at 12.5; given 9 10.0.0.1 free=9"
    ),
    "given long ago, which nobody heard of": (
        "at 7; ask 2 n1 b; vanished 2; " + RESTS + "at 12; ask 9 n1 b; at 12.5; given 9 10.0.0.1 free=9"
    ),
    "it belonged to no pool meanwhile": (
        "began p 10.0.0.0/24; "
        + RESTS
        + "at 11; change 3 p 10.0.0.128/25; changed 3 p 10.0.0.128/25; "
        + SOON
    ),
    "nobody knows whether it did": "began p 10.0.0.0/24; " + RESTS + "change 3 p; vanished 3; " + SOON,
    "nothing was found to be released": "at 8; back 1 n1 a; at 10; taken 1; " + SOON,
    "the release was refused": "at 8; back 1 n1 a; at 10; refused 1 not-ready; " + SOON,
}


@pytest.mark.parametrize("story", EARLY.values(), ids=EARLY)
def test_what_was_given_early_is_found(tell: Tell, story: str) -> None:
    """Allocating an address that is certainly still cooling causes one violation."""
    (text,) = tell(Cooldown(5.0), story)

    assert "after its release" in text


@pytest.mark.parametrize("story", FINE.values(), ids=FINE)
def test_what_may_have_rested_is_fine(tell: Tell, story: str) -> None:
    """Reuse is allowed if the cooldown may be over, no other address was free, or the record was lost."""
    assert tell(Cooldown(5.0), story) == []


def test_without_a_cooldown_nothing_is_early(tell: Tell) -> None:
    """A cooldown of zero turns the checker off, for runs whose clocks are wrong."""
    assert tell(Cooldown(0.0), RESTS + SOON) == []


@pytest.mark.parametrize(("pool_s", "early"), [(None, True), (4, True), (3, False), (0, False)])
def test_a_pools_own_cooldown_counts(tell: Tell, pool_s: int | None, *, early: bool) -> None:
    """
    A pool's own cooldown replaces the default.

    Up to 3.5 s pass here, and the daemon's clock may be fast.
    """
    pool = parse_pool({"name": "p", "ranges": ["10.0.0.0/24"]})
    checker = Cooldown(5.0)
    assert not list(checker.on_fact(RunStarted(0.0, (replace(pool, cooldown_s=pool_s),))))

    story = "at 9; back 1 n1 a; at 10; taken 1 10.0.0.1; " + SOON
    assert bool(tell(checker, story)) is early


def test_a_loss_forgets_only_what_was_released_there(tell: Tell) -> None:
    """If a machine loses power, only the releases at that machine are forgotten."""
    both = RESTS + "at 8; back 2 n2 c; at 10; taken 2 10.0.0.2; emptied n1; "

    early = "at 12; ask 9 n2 b; at 12.5; given 9 10.0.0.0/30 free=9; "
    found = tell(Cooldown(5.0), both + early + "at 40; ask 10 n2 d; given 10 10.0.0.0/30 free=9")

    assert len(found) == 1
