"""Which pools have the addresses of reservations. `test_controller` checks the objects on API servers."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from weaveipam.controller.address_set import address_set
from weaveipam.controller.pools.reservations import NetworkRanges, overlaps


def ranges_of(*ranges: str, network: str = "default") -> NetworkRanges:
    """The addresses of a pool or an object."""
    return NetworkRanges(network, address_set(ranges))


def test_each_pool_gets_its_part() -> None:
    """A range across pools is divided, nested pools both get it, and other networks do not."""
    pools = {
        "a": ranges_of("10.0.0.0/24", "fd00::/64"),
        "b": ranges_of("10.0.1.0/24"),
        "inside": ranges_of("10.0.1.0/28"),
        "lab": ranges_of("10.0.0.0/16", network="lab"),
    }
    reservations = {("", "r"): ranges_of("10.0.0.255-10.0.1.0", "fd00::5", "10.9.0.0")}

    found = overlaps(pools, reservations)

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
        pools = {str(number): ranges_of(f"10.{number // 256}.{number % 256}.0/24") for number in range(count)}
        reservations = {("", name): pool for name, pool in pools.items()}
        costs.append(steps(partial(overlaps, pools, reservations)))

    assert costs[1] < 12 * costs[0]
