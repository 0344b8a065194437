"""Rings and sizes of pools, in any order."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

from ring.address import Family, Range, parse_range
from simulations.simulator.pools import (
    domains_of,
    hulls_of,
    is_dual_stack,
    pools_at,
    reported_pools,
    rings_of,
    size_of,
)
from simulations.simulator.simulated_stage import SimulatedStage
from weaveipam.config.pools import parse_pool
from weaveipam.core.protocol.values import RingId

V4, V6 = RingId("default", Family.V4), RingId("default", Family.V6)
POOL = parse_pool({"name": "default", "ranges": ["10.32.0.0/26"]})
NEXT = parse_pool({"name": "next", "ranges": ["10.32.0.64/26"]})
FAR = parse_pool({"name": "far", "ranges": ["10.40.0.16-10.40.0.47"]})
MIXED = parse_pool({"name": "mixed", "ranges": ["10.50.0.0/30", "fd00::/126"]})


def span(text: str) -> Range:
    """The range of `FIRST-LAST` or a prefix."""
    return parse_range(text)[1]


def test_pools_of_one_network_share_a_ring() -> None:
    """A ring has the ranges of all pools with its network and family. Adjacent ranges are joined."""
    domains = domains_of([FAR, NEXT, POOL, MIXED])

    assert domains == {
        V4: (span("10.32.0.0-10.32.0.127"), FAR.ranges[0].range, span("10.50.0.0-10.50.0.3")),
        V6: (span("fd00::-fd00::3"),),
    }
    assert list(domains) == [V4, V6]
    assert list(rings_of([MIXED])) == [V4, V6]


def test_the_hull_of_a_ring_is_that_of_its_pools() -> None:
    """The hull extends from the first address of all pools to the last."""
    first, last = POOL.ranges[0].range.start, FAR.ranges[0].range.stop - 1

    assert hulls_of([FAR, POOL]) == {V4: Range(first, last + 1)}
    assert hulls_of([POOL])[V4].size == 64


def test_pools_are_found_by_their_addresses() -> None:
    """Pools are found if they overlap the range, including excluded addresses."""
    pools = [FAR, NEXT, POOL, MIXED]

    assert pools_at(pools, (V4, span("10.32.0.63-10.32.0.64"))) == [NEXT, POOL]
    assert pools_at(pools, (V4, span("10.40.0.48"))) == []
    assert pools_at(pools, (V6, span("fd00::1"))) == [MIXED]
    assert pools_at(pools, (RingId("red", Family.V4), span("10.32.0.1"))) == []


def test_a_pool_of_both_families_is_mixed() -> None:
    """A pool with only one family is not mixed."""
    assert [is_dual_stack(pool) for pool in (POOL, FAR, MIXED)] == [False, False, True]


def test_what_is_set_aside_is_not_to_be_had() -> None:
    """IPv4 network and broadcast addresses, and the first address of an IPv6 prefix, do not count."""
    assert size_of([POOL]) == 61
    assert size_of([POOL, FAR, MIXED]) == 61 + 32 + 1 + 2
    assert size_of([]) == 0


def test_each_address_counts_for_one_pool_only() -> None:
    """Addresses of a nested pool do not count for its parent. The ring has them once."""
    top = parse_pool({"name": "top", "ranges": ["10.0.0.0/24"], "kind": "aggregate"})
    net = parse_pool({"name": "net", "ranges": ["10.0.0.0/26"], "kind": "network"})
    assert size_of([top]) == 256
    assert size_of([top, net]) == 192 + 61
    assert domains_of([top, net]) == domains_of([top])


def test_the_pools_are_those_that_somebody_shows(stage_of: Callable[..., SimulatedStage]) -> None:
    """The pools come from the first serving daemon with a view. Without one, they stay as before."""
    (view, *_) = stage_of().observer.views().values()
    before = (POOL,)
    views = {"n1": replace(view, serving=False, pools=(FAR,)), "n2": replace(view, pools=(NEXT,))}

    assert reported_pools(views, before) == (NEXT,)
    assert reported_pools({"n1": views["n1"], "n2": replace(view, pools=None)}, before) == before
