"""The checker `local` finds daemons that have free addresses, but refuse clients or let them wait."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from ring.ring import Peer
from simulations.checkers.base import CLIENT_ERRORS, Checker
from simulations.checkers.local import Local
from simulations.simulator.facts import (
    Fact,
    KeyAllocated,
    KeyRequested,
    OwnershipReport,
    RecordsLost,
    RecordsRecalled,
)

Tell = Callable[[Checker, str], list[str]]

FOUND = {
    "given late": "ask 1 n1 a; given 1 10.0.0.1 late free=1",
    "exhausted": "ask 1 n1 a; refused 1 exhausted free=1",
    "not ready": "ask 1 n1 a; refused 1 not-ready free=1",
    "overloaded": "ask 1 n1 a; refused 1 overloaded free=200",
}
FINE = {
    "given at once": "ask 1 n1 a; given 1 10.0.0.1 free=1",
    "given late, as none was free": "ask 1 n1 a; given 1 10.0.0.1 late free=0",
    "given late, and nobody knows what was free": "ask 1 n1 a; given 1 10.0.0.1 late",
    "exhausted, as none was free": "ask 1 n1 a; refused 1 exhausted free=0",
    "exhausted, and nobody knows what was free": "ask 1 n1 a; refused 1 exhausted",
    "giving back is refused": "back 1 n1 a; refused 1 not-ready free=3",
    "never answered": "ask 1 n1 a; vanished 1",
    "refused after the client had gone": "ask 1 n1 a; vanished 1; refused 1 exhausted free=1",
    "answered after the client had gone": "ask 1 n1 a; vanished 1; given 1 10.0.0.1 late free=1",
}


@pytest.mark.parametrize("story", FOUND.values(), ids=FOUND)
def test_waiting_without_need_is_found(tell: Tell, story: str) -> None:
    """A daemon that had a free address and did not allocate it immediately causes a violation."""
    (text,) = tell(Local(), story)

    assert text.startswith("n1 had ")


@pytest.mark.parametrize("story", FINE.values(), ids=FINE)
def test_waiting_for_need_is_fine(tell: Tell, story: str) -> None:
    """A client may have to wait if the daemon had no free address, or if that is unknown."""
    assert tell(Local(), story) == []


@pytest.mark.parametrize("reason", sorted(CLIENT_ERRORS))
def test_a_wrong_request_may_be_refused(tell: Tell, reason: str) -> None:
    """A wrong request may be refused although addresses are free."""
    assert tell(Local(), f"ask 1 n1 a; refused 1 {reason} free=9") == []


@pytest.mark.parametrize(
    ("incarnation", "durable", "is_found"), [(1, True, True), (2, False, True), (2, True, False)]
)
def test_only_a_durable_request_at_a_later_identity_may_wait(
    incarnation: int, durable: bool, is_found: bool
) -> None:
    """A pod never waits for the electors, and neither does any request at a machine's first identity."""
    checker = Local()
    facts = (
        OwnershipReport(0.0, "n1", Peer("n1", 1), {}),
        KeyRequested(1.0, 1, "n1", Peer("n1", incarnation), "a", is_allocation=True, durable=durable),
        KeyAllocated(2.0, 1, (), immediate=False, free_before=1),
    )

    violations = [text for fact in facts for text in checker.on_fact(fact)]

    assert is_found == bool(violations)


@pytest.mark.parametrize(
    ("before", "during", "is_found"),
    [
        pytest.param([RecordsRecalled(0.5, "n1", Peer("n1", 3))], [], True, id="after the fetch"),
        pytest.param([], [RecordsRecalled(1.5, "n1", Peer("n1", 3))], False, id="before the fetch"),
        pytest.param([RecordsRecalled(0.5, "n1", Peer("n1", 2))], [], False, id="another identity's fetch"),
        pytest.param(
            [RecordsRecalled(0.5, "n1", Peer("n1", 3)), RecordsLost(0.6, "n1", older=True)],
            [],
            False,
            id="restored since the fetch",
        ),
    ],
)
def test_a_durable_request_may_wait_only_until_the_records_are_fetched(
    before: list[Fact], during: list[Fact], is_found: bool
) -> None:
    """Once a new identity has fetched the electors' records, its durable requests are checked again."""
    checker = Local()
    facts = (
        OwnershipReport(0.0, "n1", Peer("n1", 1), {}),
        *before,
        KeyRequested(1.0, 1, "n1", Peer("n1", 3), "a", is_allocation=True, durable=True),
        *during,
        KeyAllocated(2.0, 1, (), immediate=False, free_before=1),
    )

    violations = [text for fact in facts for text in checker.on_fact(fact)]

    assert is_found == bool(violations)
