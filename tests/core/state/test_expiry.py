"""When allocations with a `ttl` end."""

from __future__ import annotations

import math

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, rule

from ring.address import Family, Range
from weaveipam.core.protocol.values import Allocation, Assigned
from weaveipam.core.state.expiry import CORRECTIONS_MAX, STALE_MAX, Expirations


def allocation(key: str, ttl_s: int | None) -> Allocation:
    """Returns an allocation of one address. With a `ttl` of None, it does not expire."""
    return Allocation(
        key, "default", (Assigned("p", Family.V4, Range(0, 1), 24, None),), durable=False, ttl_s=ttl_s
    )


def test_without_a_ttl_nothing_ends() -> None:
    """An allocation without a `ttl` has no timer, and never expires."""
    expirations = Expirations()
    ever = allocation("k", None)
    expirations.add(ever)
    expirations.begin(1.0)

    assert (expirations.wake_at, expirations.left_s(ever, 1e9), len(expirations)) == (math.inf, None, 0)
    expirations.renew(ever, 2.0)
    expirations.remove(ever)
    assert expirations.take_expired(1e9, 1) == []


def test_a_time_begins_when_it_is_told_to() -> None:
    """An allocation has its whole `ttl` left until `begin` is called."""
    expirations = Expirations()
    lease = allocation("k", 5)
    expirations.add(lease)

    assert expirations.wake_at == -math.inf
    assert expirations.left_s(lease, 100.0) == 5.0
    assert expirations.take_expired(1e9, 1) == []
    expirations.begin(100.0)
    assert expirations.wake_at == 105.0
    assert expirations.left_s(lease, 103.0) == 2.0
    assert expirations.left_s(lease, 106.0) == 0.0


def test_the_longest_overdue_come_first() -> None:
    """Expired allocations are returned once each, the longest overdue first."""
    expirations = Expirations()
    for key, ttl_s in (("c", 3), ("a", 1), ("b", 2)):
        expirations.add(allocation(key, ttl_s))
    expirations.begin(0.0)

    assert expirations.take_expired(2.5, 1) == [("default", "a")]
    assert expirations.wake_at == 2.0
    assert expirations.take_expired(2.5, 9) == [("default", "b")]
    assert expirations.take_expired(2.5, 9) == []


def test_timers_of_what_is_over_do_not_pile_up() -> None:
    """Allocations that are released early leave only a few outdated timers."""
    expirations = Expirations()
    for number in range(10 * STALE_MAX):
        lease = allocation(f"k{number}", 1_000_000)
        expirations.add(lease)
        expirations.begin(float(number))
        expirations.renew(lease, number + 0.5)
        expirations.remove(lease)

    assert len(expirations._heap) <= STALE_MAX + 1


def test_many_that_were_renewed_are_put_back_a_few_at_a_time() -> None:
    """Renewed timers are requeued a few at a time, so `wake_at` is cheap, but may be too early at first."""
    expirations = Expirations()
    allocations = [allocation(f"k{number:03}", 10) for number in range(10 * CORRECTIONS_MAX)]
    for lease in allocations:
        expirations.add(lease)
    expirations.begin(0.0)
    for lease in allocations:
        expirations.renew(lease, 5.0)

    looks = [expirations.wake_at for _ in range(11)]
    assert looks == [10.0] * 9 + [15.0] * 2
    assert expirations.take_expired(14.9, 1000) == []
    assert len(expirations.take_expired(15.0, 1000)) == len(allocations)


class Model(RuleBasedStateMachine):
    """Compares `Expirations` with a plain table of ends."""

    keys = st.sampled_from("abcd")

    def __init__(self) -> None:
        super().__init__()
        self.expirations = Expirations()
        self.now = 0.0
        self.held: dict[str, tuple[Allocation, float | None]] = {}
        """The allocation and its end, by key. None: its time has not started."""

    @rule(key=keys, ttl_s=st.none() | st.integers(1, 5))
    def give(self, key: str, ttl_s: int | None) -> None:
        """Allocate to a key, with a new `ttl`."""
        self.take(key)
        lease = allocation(key, ttl_s)
        self.expirations.add(lease)
        self.held[key] = (lease, None if ttl_s else math.inf)

    @rule(key=keys)
    def take(self, key: str) -> None:
        """Release a key."""
        if key in self.held:
            self.expirations.remove(self.held.pop(key)[0])

    @rule()
    def begin(self) -> None:
        """Start the time of all new allocations."""
        self.expirations.begin(self.now)
        self.begun()

    def begun(self) -> None:
        """Starts the TTL of all new allocations in the reference table."""
        for key, (allocation, ends_at) in self.held.items():
            if ends_at is None:
                assert allocation.ttl_s is not None
                self.held[key] = (allocation, self.now + allocation.ttl_s)

    @rule(key=keys)
    def renew(self, key: str) -> None:
        """Renew a key."""
        if key in self.held:
            allocation, ends_at = self.held[key]
            self.expirations.renew(allocation, self.now)
            if allocation.ttl_s is not None and ends_at is not None:
                self.held[key] = (allocation, self.now + allocation.ttl_s)

    @rule(most=st.integers(1, 3))
    def end(self, most: int) -> None:
        """All overdue allocations end, the longest overdue first, a few at a time."""
        self.expirations.begin(self.now)
        self.begun()
        due = sorted((at, key) for key, (_, at) in self.held.items() if at is not None and at <= self.now)
        found: list[str] = []
        while self.expirations.wake_at <= self.now:
            some = [key for _, key in self.expirations.take_expired(self.now, most)]
            assert len(some) <= most
            found += some
        assert [key for _, key in due] == found
        for key in found:
            self.expirations.remove(self.held.pop(key)[0])

    @rule(seconds=st.integers(0, 4))
    def wait(self, seconds: int) -> None:
        """Time passes."""
        self.now += seconds

    @invariant()
    def wakes_in_time(self) -> None:
        """`wake_at` is the time of the next expiry."""
        ends = [at for _, at in self.held.values()]
        assert self.expirations.wake_at == (
            -math.inf if None in ends else min(filter(None, ends), default=math.inf)
        )


TestModel = pytest.mark.slow(Model.TestCase)
TestModel.settings = settings(max_examples=100, stateful_step_count=30, deadline=None)
