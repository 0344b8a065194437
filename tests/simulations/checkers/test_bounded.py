"""The checker `bounded` finds rings with more runs than necessary in a settled cluster."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

import pytest

from ring.address import Family
from ring.ring import Peer, Run, Token
from simulations.checkers.bounded import Bounded, quiet_s
from simulations.simulator.facts import Observed, RunStarted, View
from weaveipam.config.pools import parse_pool
from weaveipam.core.protocol.values import RingId
from weaveipam.core.state.settings import AllocationSettings

RING = RingId("default", Family.V4)
ONE, TWO, OLD = Peer("n1", 1), Peer("n2", 1), Peer("n2", 0)


@pytest.fixture
def judged(view: Callable[..., View]) -> Callable[..., list[str]]:
    """The violations if n1 and n2 hold these runs, with the given numbers of ranges and used addresses."""

    def judge(
        *owners: Peer,
        ranges: int = 1,
        used: int = 0,
        settled: bool = True,
        donor: Peer | None = None,
        **keys: str,
    ) -> list[str]:
        texts = [f"10.0.{place}.0/24" for place in range(ranges)]
        runs = tuple(Run(at, at + 1, Token(0, at), owner, donor or owner) for at, owner in enumerate(owners))
        held = {
            name: replace(view(name), rings={RING: runs}, used={"default": used}) for name in ("n1", "n2")
        }
        checker = Bounded()
        assert (
            list(
                checker.on_fact(RunStarted(0.0, (parse_pool({"name": "default", "ranges": texts, **keys}),)))
            )
            == []
        )
        return list(checker.on_fact(Observed(1.0, held, settled)))

    return judge


@pytest.mark.parametrize(
    ("owners", "ranges", "used"),
    [
        ((ONE, TWO) * 2, 1, 0),
        ((ONE, TWO) * 4, 2, 0),
        ((ONE, TWO) * 4, 1, 2),
        ((ONE, OLD, ONE, OLD, TWO, OLD, TWO), 1, 0),
    ],
    ids=["two for each member", "and range", "and allocation", "and life that is over"],
)
def test_what_must_be_is_fine(
    judged: Callable[..., list[str]], owners: tuple[Peer, ...], ranges: int, used: int
) -> None:
    """Members, ranges, allocations and earlier identities each justify some runs."""
    assert judged(*owners, ranges=ranges, used=used) == []


@pytest.mark.parametrize(
    ("owners", "ranges", "used"),
    [
        ((ONE, TWO, ONE, TWO, ONE), 1, 0),
        ((ONE, TWO) * 4 + (ONE,), 2, 0),
        ((ONE, TWO) * 4 + (ONE,), 1, 2),
        ((OLD, *(ONE, TWO) * 4), 1, 0),
    ],
    ids=["two for each member", "and range", "and allocation", "and life that is over"],
)
def test_one_more_is_found(
    judged: Callable[..., list[str]], owners: tuple[Peer, ...], ranges: int, used: int
) -> None:
    """One run too many is a violation at each daemon that holds it."""
    found = judged(*owners, ranges=ranges, used=used)

    assert [text.split()[0] for text in found] == ["n1", "n2"]


def test_what_the_dead_were_giving_stays_as_it_is(judged: Callable[..., list[str]]) -> None:
    """A run whose grant will never arrive cannot be merged with another, so more runs are allowed."""
    owners = (ONE, TWO) * 4

    assert judged(*owners, donor=OLD) == []
    assert judged(*owners, donor=ONE)


def test_the_block_of_a_node_can_divide_its_range(judged: Callable[..., list[str]]) -> None:
    """With `per_node`, each member may have two more runs."""
    owners = (ONE, TWO) * 4

    assert judged(*owners, per_node="/26") == []
    assert judged(*owners, ONE, per_node="/26")


def test_a_ring_may_be_large_while_things_move(judged: Callable[..., list[str]]) -> None:
    """The checker waits until the cluster has settled."""
    assert judged(*(ONE, TWO) * 50, settled=False) == []


def test_quiet_takes_longer_than_a_rest() -> None:
    """The quiet period is long enough for the last cooldown, and for merging the last transferred ranges."""
    settings = AllocationSettings.preset("test")

    assert quiet_s(settings) > settings.cooldown_s + settings.defragment_pause_s + settings.coalesce_s
