"""The checker `sequential` finds allocations in a sequential pool that skip a lower free address."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

import pytest

from ring.address import parse_range
from ring.ring import Peer
from simulations.checkers.sequential import Sequential
from simulations.simulator.facts import Fact, KeyAllocated, KeyReleased, KeyRequested, Observed, View
from weaveipam.config.pools import parse_pool
from weaveipam.core.protocol.requests.allocation import Allocate, Want
from weaveipam.core.protocol.values import RingId

POOLS = tuple(
    parse_pool({"name": name, "ranges": [cidr], "order": order})
    for name, cidr, order in (("p", "10.0.0.0/24", "sequential"), ("q", "10.0.1.0/24", "spread"))
)
ANY = Want(pools=("p",))


@pytest.fixture
def settled(view: Callable[..., View]) -> Observed:
    """A settled cluster with one sequential pool and one other pool."""
    return Observed(0.0, {"n1": replace(view("n1"), pools=POOLS)}, settled=True)


def asked(number: int, want: Want = ANY) -> KeyRequested:
    """A client requests an address."""
    key = f"k{number}"
    return KeyRequested(
        0.0, number, "n1", Peer("n1", 1), key, is_allocation=True, body=Allocate(key, wants=(want,))
    )


def given(number: int, address: str) -> KeyAllocated:
    """The client gets the address."""
    family, what = parse_range(address)
    return KeyAllocated(0.0, number, ((RingId("default", family), what),))


def alone(number: int, address: str, want: Want = ANY) -> list[Fact]:
    """A request and its response, without other requests between them."""
    return [asked(number, want), given(number, address)]


def judged(*facts: Fact) -> list[str]:
    """The violations that the checker finds."""
    checker = Sequential()
    return [text for fact in facts for text in checker.on_fact(fact)]


def test_a_lower_one_that_was_free_is_found(settled: Observed) -> None:
    """Skipping a lower address is a violation if a later allocation shows that the address was free."""
    first = alone(1, "10.0.0.7")
    (text,) = judged(settled, *first, asked(2), asked(3), given(3, "10.0.0.3"), given(2, "10.0.0.8"))

    assert "n1 allocated 10.0.0.7 of default to k1 instead of 10.0.0.3 of default" in text


def test_a_pool_is_not_judged_while_some_of_it_cools(settled: Observed) -> None:
    """A pool is not checked during a cooldown, because a skipped address may be free a moment later."""
    cooling = {name: replace(view, cooling=frozenset("p")) for name, view in settled.views.items()}

    assert [] == judged(replace(settled, views=cooling), *alone(1, "10.0.0.7"), *alone(2, "10.0.0.3"))


FINE: dict[str, list[Fact]] = {
    "in sequence": [*alone(1, "10.0.0.3"), *alone(2, "10.0.0.7"), *alone(3, "10.0.0.8")],
    "two at once": [asked(1), asked(2), given(1, "10.0.0.7"), given(2, "10.0.0.3"), *alone(3, "10.0.0.5")],
    "given back in between": [
        *alone(1, "10.0.0.7"),
        KeyRequested(0.0, 2, "n1", Peer("n1", 1), "k0", is_allocation=False),
        KeyReleased(0.0, 2, given(0, "10.0.0.3").addresses),
        *alone(3, "10.0.0.8"),
        *alone(4, "10.0.0.3"),
    ],
    "asked again": [
        *alone(1, "10.0.0.3"),
        *alone(2, "10.0.0.7"),
        replace(asked(1), request_id=3),
        given(3, "10.0.0.3"),
    ],
    "just that one": [
        *alone(1, "10.0.0.7"),
        *alone(2, "10.0.0.3", replace(ANY, within=(parse_range("10.0.0.3")[1],))),
    ],
    "another pool": [*alone(1, "10.0.1.7", Want(pools=("q",))), *alone(2, "10.0.1.3", Want(pools=("q",)))],
}


@pytest.mark.parametrize("facts", FINE.values(), ids=FINE)
def test_nobody_is_accused_of_what_may_be(settled: Observed, facts: list[Fact]) -> None:
    """Skipping a lower address is allowed if it may have been in use, cooling or requested at the time."""
    assert judged(settled, *facts) == []


def test_before_all_is_settled_the_order_may_suffer() -> None:
    """Until the cluster has settled, a lower address may be skipped, as its owner may be unreachable."""
    assert judged(*alone(1, "10.0.0.7"), *alone(2, "10.0.0.3")) == []


def test_blocks_of_nodes_are_not_compared(view: Callable[..., View]) -> None:
    """With `per_node`, a node cannot allocate the lower addresses of another node, so it may skip them."""
    pool = parse_pool({"name": "p", "ranges": ["10.0.0.0/24"], "order": "sequential", "per_node": "/26"})
    settled = Observed(0.0, {"n1": replace(view("n1"), pools=(pool,))}, settled=True)

    assert not judged(settled, *alone(1, "10.0.0.66"), *alone(2, "10.0.0.2"))
