"""The addresses that a key is known to hold, according to the responses so far."""

from __future__ import annotations

import pytest

from ring.address import Family, Range
from ring.ring import Peer
from simulations.checkers.acknowledged import Acknowledged
from simulations.simulator.facts import (
    Abandoned,
    Fact,
    KeyAllocated,
    KeyReleased,
    KeyRequested,
    PowerLost,
    RecordsLost,
    Refused,
)
from weaveipam.core.protocol.values import RingId

HOLDER = ("n1", "a")
LIFE = Peer("n1", 1)
GIVEN = ((RingId("default", Family.V4), Range(1, 2)),)


def ask(request: int, *, is_allocation: bool = True, key: str = "a") -> KeyRequested:
    """A request of a key at n1."""
    return KeyRequested(float(request), request, "n1", LIFE, key, is_allocation)


def told(*facts: Fact) -> Acknowledged:
    """The `Acknowledged` state after these facts."""
    known = Acknowledged()
    for fact in facts:
        known.on_fact(fact)
    return known


def test_a_key_holds_what_it_was_given() -> None:
    """A key holds its addresses from the response onwards. Other keys are not affected."""
    known = told(ask(1), ask(2, key="b"))

    assert known.addresses(HOLDER) == ()
    known.on_fact(KeyAllocated(3.0, 1, GIVEN))
    assert known.addresses(HOLDER) == GIVEN
    assert known.addresses(("n1", "b")) == ()
    assert list(known.holders("n1")) == [HOLDER]
    assert list(known.holders("n2")) == []


def test_it_holds_it_until_it_is_to_be_taken() -> None:
    """After a release request, a key's addresses are uncertain until that request is rejected."""
    known = told(ask(1), KeyAllocated(2.0, 1, GIVEN), ask(3, is_allocation=False))

    assert known.addresses(HOLDER) == ()
    known.on_fact(Refused(4.0, 3, "not-ready", ""))
    assert known.addresses(HOLDER) == GIVEN


@pytest.mark.parametrize("end", [KeyReleased(9.0, 3, GIVEN), Abandoned(9.0, 3)])
def test_it_is_gone_when_it_was_taken(end: Fact) -> None:
    """After a release, even one without a response, the key is not known to hold anything."""
    assert told(ask(1), KeyAllocated(2.0, 1, GIVEN), ask(3, is_allocation=False), end).addresses(HOLDER) == ()


def test_what_was_given_for_a_time_is_certain_for_that_long() -> None:
    """An allocation's TTL counts from the latest request, and the first fact after it reports the expiry."""
    known = told(
        ask(1),
        KeyAllocated(3.0, 1, GIVEN, guaranteed_s=5.0),
        ask(4),
        KeyAllocated(6.0, 4, GIVEN, guaranteed_s=5.0),
    )
    known.on_fact(Abandoned(8.9, 7))
    assert (known.addresses(HOLDER), known.ended) == (GIVEN, [])
    known.on_fact(Abandoned(9.0, 7))
    assert (known.addresses(HOLDER), known.ended) == ((), [HOLDER])
    known.on_fact(Abandoned(9.1, 7))
    assert known.ended == []


def test_the_question_is_told_with_what_was_held() -> None:
    """A response is returned with its request, and with the addresses that the key held before."""
    known = told(ask(1), KeyAllocated(2.0, 1, GIVEN), ask(3), ask(4, is_allocation=False))

    answered = known.on_fact(KeyReleased(5.0, 4, GIVEN))

    assert answered is not None
    assert (answered.request, answered.holder, answered.may_be_outdated) == (
        ask(4, is_allocation=False),
        HOLDER,
        False,
    )
    assert answered.guarantee is not None
    assert (answered.guarantee.addresses, answered.guarantee.since) == (GIVEN, 2.0)


def test_an_answer_counts_once() -> None:
    """A second response, or a response to an unknown request, is ignored."""
    known = told(ask(1), Abandoned(2.0, 1))

    assert known.on_fact(KeyAllocated(3.0, 1, GIVEN)) is None
    assert known.on_fact(KeyAllocated(3.0, 7, GIVEN)) is None
    assert known.addresses(HOLDER) == ()


@pytest.mark.parametrize(
    "loss",
    [
        PowerLost(1.5, "n1"),
        PowerLost(1.5, "n1", permanently=True),
        RecordsLost(1.5, "n1"),
        ask(2, is_allocation=False),
    ],
)
def test_an_answer_that_crosses_a_loss_says_nothing(loss: Fact) -> None:
    """If the machine lost data or the key was released before the response, the key may hold nothing."""
    known = told(ask(1), loss)

    answered = known.on_fact(KeyAllocated(3.0, 1, GIVEN))

    assert answered is not None
    assert answered.may_be_outdated
    assert known.addresses(HOLDER) == ()


@pytest.mark.parametrize(
    "other", [PowerLost(1.5, "n2"), RecordsLost(1.5, "n2"), ask(2, is_allocation=False, key="b"), ask(2)]
)
def test_what_happens_to_others_is_no_loss(other: Fact) -> None:
    """A key is not affected by data loss on other machines, or by requests for other keys."""
    assert told(ask(1), other, KeyAllocated(3.0, 1, GIVEN)).addresses(HOLDER) == GIVEN
