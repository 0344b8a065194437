"""The checker `coverage` finds addresses without an owner, or whose owner disagrees."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace

import pytest

from ring.address import Family, parse_cidr
from ring.ring import Peer, Run, Token
from simulations.checkers.coverage import Coverage
from simulations.simulator.facts import Departed, Observed, Removed, RunStarted, View
from weaveipam.config.pools import parse_pool
from weaveipam.core.protocol.values import RingId

RING = RingId("default", Family.V4)
POOL = parse_pool({"name": "default", "ranges": ["10.0.0.0/28", "10.0.0.32/28"]})
FIRST = parse_cidr("10.0.0.0/28")[1].start
ONE, TWO, OLD = Peer("n1", 1), Peer("n2", 1), Peer("n2", 0)


def runs(*shares: tuple[int, int, Peer]) -> tuple[Run, ...]:
    """Runs of a ring, as (start, stop, owner). Positions count from the pool's first address."""
    return tuple(
        Run(FIRST + start, FIRST + stop, Token(0, place), owner, owner)
        for place, (start, stop, owner) in enumerate(shares)
    )


WHOLE = runs((0, 16, ONE), (32, 40, ONE), (40, 48, TWO))


@pytest.fixture
def judged(view: Callable[..., View]) -> Callable[..., list[str]]:
    """The violations if n1 and n2 hold these rings in a settled cluster."""

    def judge(
        *rings: tuple[Run, ...], settled: bool = True, serving: bool = True, removed: Sequence[Peer] = ()
    ) -> list[str]:
        views = {
            name: replace(view(name), rings={RING: runs}) for name, runs in zip("12", rings, strict=True)
        }
        views = {f"n{name}": replace(view, identity=Peer(f"n{name}", 1)) for name, view in views.items()}
        views["n2"] = replace(views["n2"], serving=serving)
        coverage = Coverage()
        assert list(coverage.on_fact(RunStarted(0.0, (POOL,)))) == []
        assert list(coverage.on_fact(Removed(0.5, tuple(removed)))) == []
        return list(coverage.on_fact(Observed(1.0, views, settled=settled)))

    return judge


@pytest.mark.parametrize(
    "ring",
    [
        WHOLE,
        runs((0, 16, ONE), (32, 40, ONE), (40, 48, OLD)),
        runs((0, 16, ONE), (32, 40, ONE), (40, 48, Peer("n9", 1))),
    ],
    ids=["all who own are there", "one owner's life is over", "one owner is gone"],
)
def test_a_whole_ring_is_fine(judged: Callable[..., list[str]], ring: tuple[Run, ...]) -> None:
    """Each address needs one owner, which may be down."""
    assert judged(ring, ring) == []


@pytest.mark.parametrize(
    ("ring", "text"),
    [
        (runs((0, 15, ONE), (32, 48, ONE)), "has no owner"),
        (runs((0, 16, ONE), (33, 48, ONE)), "has no owner"),
        (runs((0, 16, ONE)), "has no owner"),
        ((), "has no owner"),
        (runs((0, 17, ONE), (32, 48, ONE)), "outside every pool"),
        (runs((0, 48, ONE)), "outside every pool"),
        (runs((0, 16, ONE), (32, 48, ONE), (40, 48, TWO)), "overlap"),
    ],
    ids=["last", "first", "second range", "all", "too many", "between", "twice"],
)
def test_a_ring_with_a_hole_is_found(
    judged: Callable[..., list[str]], ring: tuple[Run, ...], text: str
) -> None:
    """Missing owners, owners outside the pools and double owners are each reported once."""
    found = judged(ring, ring)

    assert found
    assert all(text in problem for problem in found)
    assert all(problem.startswith("n1, ring ") for problem in found)


def test_what_is_the_removed_ones_is_found(judged: Callable[..., list[str]]) -> None:
    """A removed identity must not own anything. Other identities of the same daemon may."""
    ring = runs((0, 16, ONE), (32, 40, ONE), (40, 48, OLD))

    assert judged(ring, ring, removed=[Peer("n2", 5), Peer("n9", 0)]) == []
    (found,) = judged(ring, ring, removed=[OLD])
    assert "which was removed" in found
    assert "10.0.0.40/29" in found


def test_each_other_ring_is_judged(judged: Callable[..., list[str]]) -> None:
    """If daemons hold different rings, each ring is checked."""
    (found,) = judged(WHOLE, runs((0, 16, ONE), (32, 40, ONE), (40, 47, TWO)), serving=True)[-1:]

    assert "has no owner" in found


def test_an_owner_who_does_not_know_is_found(judged: Callable[..., list[str]]) -> None:
    """An address has no owner if the daemon that others see as its owner disagrees."""
    (found,) = judged(WHOLE, runs((0, 16, ONE), (32, 44, ONE), (44, 48, TWO)))[:1]

    assert found == "n1 believes that 10.0.0.40/30 belongs to n2, but that daemon does not know it"


def test_an_owner_may_hold_it_in_pieces(judged: Callable[..., list[str]]) -> None:
    """The owner may hold the addresses in other runs than the rest of the cluster."""
    assert judged(WHOLE, runs((0, 16, ONE), (32, 40, ONE), (40, 43, TWO), (43, 48, TWO))) == []


def test_the_pools_are_those_of_today(view: Callable[..., View]) -> None:
    """
    The current pools count, as daemons show them.

    All their addresses need owners, and no others have one.
    """
    coverage = Coverage()
    assert list(coverage.on_fact(RunStarted(0.0, (POOL,)))) == []
    smaller = parse_pool({"name": "default", "ranges": ["10.0.0.0/28"]})
    shown = replace(view("n1"), identity=ONE, rings={RING: runs((0, 16, ONE))}, pools=(smaller,))

    assert list(coverage.on_fact(Observed(1.0, {"n1": shown}, settled=True))) == []
    for pools in ((), (POOL,)):
        found = list(coverage.on_fact(Observed(1.0, {"n1": replace(shown, pools=pools)}, settled=True)))
        assert found


def test_only_what_is_settled_and_serves_is_judged(judged: Callable[..., list[str]]) -> None:
    """The checker waits until the cluster has settled, and ignores daemons that do not serve."""
    assert judged((), (), settled=False) == []
    assert judged(WHOLE, (), serving=False) == []


def test_who_has_left_owns_nothing(view: Callable[..., View]) -> None:
    """A departed identity that owns addresses is a violation, unless a daemon still has open grants."""
    shown = replace(view("n1"), identity=ONE, rings={RING: WHOLE})
    for outgoing, found in ((0, 1), (1, 0)):
        coverage = Coverage()
        story = (
            RunStarted(0.0, (POOL,)),
            Departed(1.0, "n2", TWO),
            Observed(2.0, {"n1": replace(shown, outgoing=outgoing)}, settled=True),
        )
        assert len([text for fact in story for text in coverage.on_fact(fact)]) == found


def test_who_is_back_may_own_what_it_had(judged: Callable[..., list[str]]) -> None:
    """A removed identity that still serves may own addresses: the daemons that removed it may be gone."""
    assert judged(WHOLE, WHOLE, removed=[TWO]) == []
    assert judged(WHOLE, WHOLE, removed=[TWO], serving=False) != []
