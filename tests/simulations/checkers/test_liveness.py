"""The checker `liveness` finds missing responses, and refusals in a settled cluster."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from ring.ring import Peer
from simulations.checkers.base import Checker
from simulations.checkers.liveness import RESPONSE_S, VALID_REFUSALS, Liveness
from simulations.simulator.facts import Fact, KeyRequested, Observed, RecordsLost, Refused, View
from weaveipam.core.protocol.requests.allocation import Allocate

Tell = Callable[[Checker, str], list[str]]

WAITS = "at 1; ask 1 n1 a; "
LATE = f"at {RESPONSE_S + 1.1}; look n1 n2; "

FOUND = {
    "not answered": WAITS + LATE,
    "giving back is not answered": "at 1; back 1 n1 a; " + LATE,
    "not answered, as was seen twice": WAITS + LATE + LATE,
    "not answered, while others were": WAITS + "ask 2 n1 b; given 2 10.0.0.1; " + LATE,
    "refused when all is settled": "look n1 settled; ask 1 n1 a; refused 1 not-ready",
    "giving back is refused when all is settled": "look n1 settled; back 1 n1 a; refused 1 overloaded",
    "refused later": "look n1 settled; look n1; ask 1 n1 a; refused 1 not-ready",
    "refused, and settled twice": "look n1 settled; ask 1 n1 a; look n1 settled; refused 1 not-ready",
}
FINE = {
    "not answered yet": WAITS + f"at {RESPONSE_S + 1}; look n1",
    "answered in time": WAITS + "given 1 10.0.0.1; " + LATE,
    "the client has gone": WAITS + "vanished 1; " + LATE,
    "the daemon does not show anything": WAITS + f"at {RESPONSE_S + 2}; look n2",
    "refused before all is settled": WAITS + "refused 1 not-ready; look n1 settled",
    "asked before all is settled": WAITS + "look n1 settled; refused 1 not-ready",
    "nobody waits for the refusal": "look n1 settled; ask 1 n1 a; vanished 1; refused 1 not-ready",
    "given when all is settled": "look n1 settled; ask 1 n1 a; given 1 10.0.0.1",
}


@pytest.mark.parametrize("story", FOUND.values(), ids=FOUND)
def test_what_is_not_answered_is_found(tell: Tell, story: str) -> None:
    """A request that waits too long, or is refused without need, causes one violation."""
    (text,) = tell(Liveness(), story)

    assert "n1" in text


@pytest.mark.parametrize("story", FINE.values(), ids=FINE)
def test_what_has_time_is_fine(tell: Tell, story: str) -> None:
    """A request causes no violation if it is still in time, or was sent before the cluster settled."""
    assert tell(Liveness(), story) == []


@pytest.mark.parametrize("reason", sorted(VALID_REFUSALS))
def test_some_refusals_are_right(tell: Tell, reason: str) -> None:
    """In a settled cluster, requests may be refused if no address is free, or if the request is wrong."""
    assert tell(Liveness(), f"look n1 settled; ask 1 n1 a; refused 1 {reason}") == []


def test_every_late_request_is_found(tell: Tell) -> None:
    """Each request that has waited too long is reported, and no other."""
    found = tell(
        Liveness(), f"at 1; ask 1 n1 a; ask 2 n2 b; at 10; ask 3 n1 c; at {RESPONSE_S + 5}; look n1 n2"
    )

    assert [text.split()[5] for text in found] == ["a", "b"]


def test_another_life_owes_nothing(view: Callable[..., View]) -> None:
    """A daemon with a new identity need not respond to requests sent to its earlier identity."""
    liveness = Liveness()
    list(liveness.on_fact(KeyRequested(0.0, 1, "n1", Peer("n1", 7), "a", is_allocation=True)))

    assert list(liveness.on_fact(Observed(100.0, {"n1": view("n1")}))) == []


@pytest.mark.parametrize(("sticky", "forgot"), [(True, True), (True, False), (False, True)])
def test_a_name_can_stay_with_a_lost_identity(*, sticky: bool, forgot: bool) -> None:
    """A settled cluster may reject a sticky request as not ready, but only after an identity was lost."""
    body = Allocate("a", name="db", sticky=sticky)
    facts: list[Fact] = [
        *([RecordsLost(0.0, "n1")] if forgot else []),
        Observed(1.0, {}, settled=True),
        KeyRequested(2.0, 1, "n1", Peer("n1", 7), "a", is_allocation=True, body=body),
        Refused(3.0, 1, "not-ready", "it is away"),
    ]
    liveness = Liveness()

    assert any(text for fact in facts for text in liveness.on_fact(fact)) is not (sticky and forgot)


def test_the_time_begins_again_after_a_pause(tell: Tell, view: Callable[..., View]) -> None:
    """The time limit for a response restarts after a pause, but only for the daemon that was paused."""
    checker, views = Liveness(), {name: view(name) for name in ("n1", "n2")}
    assert [] == tell(checker, WAITS + "ask 2 n2 b")
    assert [] == list(checker.on_fact(Observed(20.0, {}, paused=frozenset({"n1"}))))

    found = [[*checker.on_fact(Observed(since + RESPONSE_S, views))] for since in (19.0, 21.0)]

    assert [["n2"], ["n1"]] == [[text.split()[0] for text in texts] for texts in found]
