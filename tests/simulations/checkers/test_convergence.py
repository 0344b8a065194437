"""The checker `convergence` finds daemons that disagree in a settled cluster."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import replace
from types import MappingProxyType
from typing import Any

import pytest

from ring.address import Family
from ring.ring import Peer, Run, Token
from simulations.checkers.convergence import Convergence, disagreements
from simulations.simulator.facts import Fact, Observed, RecordsLost, View
from weaveipam.core.protocol.values import RingId

RING = RingId("default", Family.V4)
WHOLE = {RING: (Run(0, 16, Token(0, 1), Peer("n1", 1), Peer("n1", 1)),)}
OTHER = {RING: (Run(0, 16, Token(0, 2), Peer("n1", 1), Peer("n1", 1)),)}

Judged = Callable[..., list[str]]


@pytest.fixture
def judged(view: Callable[..., View]) -> Judged:
    """The violations if n1 and n2 agree, except for these changes of n2."""

    def judge(
        what: Mapping[str, Any] = MappingProxyType({}),
        *before: Fact,
        settled: bool = True,
        gone: str = "",
    ) -> list[str]:
        one, two = (replace(view(name, alive="n1 n2"), rings=WHOLE) for name in ("n1", "n2"))
        checker = Convergence()
        for fact in before:
            assert list(checker.on_fact(fact)) == []
        views = {"n1": one, "n2": replace(two, **what)}
        return list(checker.on_fact(Observed(9.0, views, settled, frozenset(gone.split()))))

    return judge


def test_agreement_is_fine(judged: Judged) -> None:
    """Daemons with one ring, which see each other and have no open grants, cause no violation."""
    assert judged() == []


@pytest.mark.parametrize(
    ("what", "text"),
    [
        ({"rings": OTHER}, "n2 has a different ring than n1"),
        ({"rings": {}}, "n2 has a different ring than n1"),
        ({"alive": frozenset({"n2"})}, "n2 has a wrong membership view: missing ['n1'], wrongly alive []"),
        (
            {"alive": frozenset({"n1", "n2", "n3"})},
            "n2 has a wrong membership view: missing [], wrongly alive ['n3']",
        ),
        ({"pools": ()}, "n2 has different pools than n1"),
        ({"outgoing": 2}, "n2 has 2 unacknowledged grants"),
    ],
    ids=["token", "no ring", "not alive", "alive", "pools", "open"],
)
def test_each_disagreement_is_found(judged: Judged, what: Mapping[str, Any], text: str) -> None:
    """Each difference between the daemons causes one violation."""
    assert judged(what) == [text]


def test_agreement_is_about_all(view: Callable[..., View]) -> None:
    """Daemons agree if they serve, hold the same ring, see all others alive, and have no open grants."""
    one, two = (replace(view(name, alive="n1 n2"), rings=WHOLE) for name in ("n1", "n2"))
    wrong = {
        "ring": replace(two, rings=OTHER),
        "alive": replace(two, alive=frozenset({"n2"})),
        "serving": replace(two, serving=False, rings={RING: ()}),
        "outgoing": replace(two, outgoing=1),
    }

    assert list(disagreements({"n1": one, "n2": two})) == []
    assert list(disagreements({})) == []
    for different in wrong.values():
        assert len(list(disagreements({"n1": one, "n2": different}))) == 1
    assert list(disagreements({"n1": one, "n2": wrong["outgoing"]}, lost=True)) == []


def test_who_does_not_serve_is_found(judged: Judged) -> None:
    """A running daemon that does not serve in the settled cluster is a violation."""
    assert "n2 is running but not serving" in judged({"serving": False})


def test_nothing_is_asked_while_things_move(judged: Judged) -> None:
    """The checker waits until the cluster has settled."""
    assert judged({"rings": OTHER, "alive": frozenset(), "serving": False}, settled=False) == []


def test_a_grant_to_nobody_stays_open(judged: Judged) -> None:
    """Grants may stay open if a daemon is permanently gone or has lost its disk."""
    assert judged({"outgoing": 1}, gone="n3") == []
    assert judged({"outgoing": 1}, RecordsLost(1.0, "n2")) == []
