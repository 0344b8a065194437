"""How many addresses scenarios may request from each daemon."""

from __future__ import annotations

from collections.abc import Sequence
from typing import cast

import pytest

from simulations.simulator.expected_addresses import BURST_DIVISOR, IMBALANCE_MAX, minimum_share, try_allocate
from simulations.simulator.stage import Stage


class Counter:
    """A stage that only counts. Each address is allocated once, and daemons in `deaf` do not respond."""

    def __init__(self, pool_size: int, names: Sequence[str], deaf: Sequence[str] = ()) -> None:
        self.pool_size = pool_size
        self.names = names
        self._deaf = deaf
        self.given = 0

    def burst(self, count: int, at: Sequence[str]) -> int:
        """Requests addresses from these daemons in turn, as a real stage does."""
        asked = [at[number % len(at)] for number in range(count)]
        answered = min(sum(name not in self._deaf for name in asked), self.pool_size - self.given)
        self.given += answered
        return answered


@pytest.mark.parametrize("names_count", [3, 8, 1000])
def test_an_even_share_of_everybody_leaves_most_of_the_pool(names_count: int) -> None:
    """All shares together are a small part of the pool. With too many daemons, the share is zero."""
    stage = Counter(254, [f"n{number}" for number in range(names_count)])

    found = minimum_share(cast("Stage", stage))

    assert 0 <= found * names_count <= 254 / IMBALANCE_MAX
    assert (found == 0) == (names_count > 254 / IMBALANCE_MAX)


def test_daemons_serve_if_each_gives_one() -> None:
    """Each daemon gets one request, and the daemons count as serving only if all of them respond."""
    assert try_allocate(cast("Stage", sound := Counter(254, ["a", "b"])), ["a", "b"])
    assert sound.given == 2
    assert not try_allocate(cast("Stage", Counter(254, ["a", "b"], deaf=["b"])), ["a", "b"])


def test_no_more_are_asked_than_the_pool_has_room_for() -> None:
    """A small pool must not look like daemons that do not serve."""
    names = [f"n{number}" for number in range(100)]
    stage = Counter(20, names)

    assert try_allocate(cast("Stage", stage), names)
    assert stage.given == 20 // BURST_DIVISOR
