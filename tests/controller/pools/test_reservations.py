"""Which pools have the addresses of reservations. `test_pools` checks the objects on API servers."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from weaveipam.controller.pools.reservations import Wish, overlaps
from weaveipam.controller.pools.spec import places_of


def wish(*ranges: str, network: str = "default") -> Wish:
    """The addresses of a pool or an object."""
    return Wish(network, places_of(ranges))


def test_each_pool_gets_its_part() -> None:
    """A range across pools is divided, nested pools both get it, and other networks do not."""
    pools = {
        "a": wish("10.0.0.0/24", "fd00::/64"),
        "b": wish("10.0.1.0/24"),
        "inside": wish("10.0.1.0/28"),
        "lab": wish("10.0.0.0/16", network="lab"),
    }
    wishes = {("", "r"): wish("10.0.0.255-10.0.1.0", "fd00::5", "10.9.0.0")}

    found = overlaps(pools, wishes)

    assert [
        ("a", ("", "r"), "10.0.0.255"),
        ("a", ("", "r"), "fd00::5"),
        ("b", ("", "r"), "10.0.1.0"),
        ("inside", ("", "r"), "10.0.1.0"),
    ] == sorted(found)


def test_the_cost_grows_with_the_number(steps: Callable[[Callable[[], object]], int]) -> None:
    """Ten times as many reservations and pools take about ten times as long."""
    costs = []
    for count in (100, 1000):
        pools = {str(number): wish(f"10.{number // 256}.{number % 256}.0/24") for number in range(count)}
        wishes = {("", name): pool for name, pool in pools.items()}
        costs.append(steps(partial(overlaps, pools, wishes)))

    assert costs[1] < 12 * costs[0]
