"""The checker `keys` finds wrong responses for cluster-wide keys and shared addresses."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from ring.address import Family, Range
from ring.ring import Peer
from simulations.checkers.base import Address
from simulations.checkers.keys import Keys
from simulations.simulator.facts import (
    Fact,
    KeyAllocated,
    KeyRequested,
    NameRequested,
    NameResult,
    PowerLost,
    RecordsLost,
    RemovalRequested,
)
from weaveipam.core.protocol.requests.allocation import Allocate
from weaveipam.core.protocol.values import RingId

LIFE = Peer("n1", 1)


def only(address: int) -> tuple[Address, ...]:
    """A single address, in the form that facts use."""
    return ((RingId("default", Family.V4), Range(address, address + 1)),)


def asked(number: int, key: str, *, durable: bool = False) -> NameRequested:
    """A request for a cluster-wide key. Its number is also its time."""
    return NameRequested(number, number, "n1", key, key, Allocate(key, durable=durable, cluster_wide=True))


def told(number: int, key: str, address: int) -> Iterator[Fact]:
    """A request for a cluster-wide key, and its response."""
    yield asked(number, key)
    yield NameResult(number, number, only(address))


def released(number: int, key: str) -> Iterator[Fact]:
    """A release through another daemon, and its response."""
    yield NameRequested(number, number, "n2", key, key, remote=True)
    yield NameResult(number, number)


def ordinary(number: int, address: int) -> Iterator[Fact]:
    """An ordinary key gets an address."""
    yield KeyRequested(number, number, "n1", LIFE, "pod", True)
    yield KeyAllocated(number, number, only(address))


def found(*facts: Fact) -> list[str]:
    """The violations that the checker finds."""
    checker = Keys()
    return [text for fact in facts for text in checker.on_fact(fact)]


def test_a_key_has_one_answer() -> None:
    """A key may get the same response twice, but a different response is a violation."""
    assert [] == found(*told(1, "a", 7), *told(2, "a", 7), *told(3, "b", 8))
    assert 1 == len(found(*told(1, "a", 7), *told(2, "a", 8)))


@pytest.mark.parametrize(
    "between",
    [
        [*released(2, "a")],
        [RemovalRequested(2, (LIFE,))],
        [RecordsLost(2, "n1")],
        [PowerLost(2, "n1", permanently=True)],
    ],
    ids=["released", "condemned", "forgot", "lost"],
)
def test_a_key_may_change_after_its_end(between: list[Fact]) -> None:
    """After a key is released or lost, it may get a new address and another key may get its old one."""
    assert [] == found(*told(1, "a", 7), *between, *ordinary(3, 7), *told(4, "a", 8))


def test_two_keys_with_one_address_are_found() -> None:
    """Two keys with one address are a violation in either order, even if only one is cluster-wide."""
    assert 1 == len(found(*told(1, "a", 7), *told(2, "b", 7)))
    assert 1 == len(found(*told(1, "a", 7), *ordinary(2, 7)))
    assert 1 == len(found(*ordinary(1, 7), *told(2, "a", 7)))


def test_an_answer_must_have_been_true_during_its_request() -> None:
    """A response may be outdated only if the key was released after the request was sent."""
    late = NameResult(5, 2, only(7))

    assert [] == found(*told(1, "a", 7), asked(2, "a"), *released(3, "a"), *ordinary(4, 7), late)
    assert 1 == len(found(*told(1, "a", 7), *released(2, "a"), *ordinary(3, 7), *told(4, "a", 7)))


def test_durable_is_not_ignored() -> None:
    """The response to a durable request must be durable."""
    assert [] == found(asked(1, "a", durable=True), NameResult(1, 1, only(7), durable=True))
    assert 1 == len(found(asked(1, "a", durable=True), NameResult(1, 1, only(7))))
