"""Reading, printing and changing large pools takes time in proportion to their ranges."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from weaveipam.config.pool_change_order import order_changes
from weaveipam.config.pool_merge import merge_pool
from weaveipam.config.pool_patch import apply_patch
from weaveipam.config.pool_printer import pool_table
from weaveipam.config.pools import parse_pool, parse_pools
from weaveipam.core.protocol.values import Pool

Steps = Callable[[Callable[[], object]], int]

SMALL, LARGE = 50, 400
LINEAR = 1.5
"""The most by which costs may exceed the ratio of the sizes. This allows n log n, but no square."""


def table(count: int) -> dict[str, Any]:
    """A pool of this many subnets, with every setting that a range can have."""
    subnets = [f"10.{at >> 8}.{at & 255}" for at in range(count)]
    return {
        "name": "p",
        "ranges": [f"{subnet}.0/24" for subnet in subnets],
        "gateway": [f"{subnet}.254" for subnet in subnets],
        "exclude": [f"{subnet}.7" for subnet in subnets],
        "reserve": [f"{subnet}.8" for subnet in subnets],
        "preallocate": {f"vm-{subnet}": f"{subnet}.9" for subnet in subnets},
    }


def pools(count: int, shift: int = 0) -> list[Pool]:
    """This many pools with one subnet each. With `shift`, each has the subnet of the next one."""
    return [parse_pool({"name": f"p{at}", "ranges": [f"10.{at + shift}.0.0/24"]}) for at in range(count // 4)]


def work(count: int) -> dict[str, Callable[[], object]]:
    """The measured functions by name, for this many ranges."""
    said = table(count)
    pool, before, after = parse_pool(said), pools(count), pools(count, 1)
    tables = [pool_table(item) for item in before]
    return {
        "read": lambda: parse_pool(said),
        "read many": lambda: parse_pools("pool", tables, []),
        "print": lambda: pool_table(pool),
        "change": lambda: apply_patch(pool, {"vlan": 7}),
        "reload": lambda: merge_pool(pool, {**said, "gateway": "none"}, [said]),
        "order": lambda: order_changes({pool.name: pool for pool in before}, after),
    }


@pytest.mark.parametrize("name", work(1))
def test_the_cost_grows_with_the_ranges(name: str, steps: Steps) -> None:
    """Eight times as many ranges take about eight times as long."""
    small, large = (steps(work(count)[name]) for count in (SMALL, LARGE))

    assert large < LINEAR * LARGE / SMALL * small
