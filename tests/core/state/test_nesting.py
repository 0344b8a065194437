"""Pools inside other pools."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ring.address import Family, Range, parse_cidr, union
from weaveipam.core.decisions.pool_change import clashes
from weaveipam.core.protocol.values import Pool, PoolRange
from weaveipam.core.state.nesting import moved, nest, prefix_of, prefixes


def pool(name: str, cidr: str, kind: str, network: str = "default") -> Pool:
    """A pool of one CIDR."""
    family, addresses, length = parse_cidr(cidr)
    return Pool(name, network, (PoolRange(family, addresses, length),), kind=kind)


TOP = pool("top", "0.0.0.0/26", "aggregate")
NET = pool("net", "0.0.0.0/28", "network")
SUPPLY = pool("supply", "0.0.0.32/27", "pool")
INNER = pool("inner", "0.0.0.40/29", "pool")
PLAIN = pool("plain", "0.0.1.0/24", "")
ELSEWHERE = pool("elsewhere", "0.0.0.0/27", "aggregate", "red")
OTHER = Pool("six", "default", (PoolRange(Family.V6, Range(0, 16), 124),), kind="aggregate")
ALL = (INNER, TOP, PLAIN, ELSEWHERE, OTHER, SUPPLY, NET)


def left(pools: tuple[Pool, ...], outer: Pool) -> list[tuple[int, int]]:
    """The addresses of a pool that are in no pool inside it."""
    return [(own_range.start, own_range.stop) for own_range in nest(pools).own_ranges(outer, outer.ranges[0])]


def test_the_parent_is_the_smallest_that_covers() -> None:
    """A pool's parent is the smallest covering pool of the same network and family, in any order."""
    for pools in (ALL, ALL[::-1]):
        assert {"net": "top", "supply": "top", "inner": "supply"} == nest(pools).parents


def test_addresses_of_a_child_are_not_its_parents() -> None:
    """A parent loses the addresses of its children, and a pool without children has all its addresses."""
    assert [(16, 32)] == left(ALL, TOP)
    assert [(32, 40), (48, 64)] == left(ALL, SUPPLY)
    assert [(40, 48)] == left(ALL, INNER)
    assert [(0, 32)] == left(ALL, ELSEWHERE)
    assert [(256, 512)] == left(ALL, PLAIN)


def test_addresses_that_move_between_pools() -> None:
    """A new pool takes addresses from its parent only. A deleted one returns them."""

    def gone(before: tuple[Pool, ...], after: tuple[Pool, ...]) -> list[tuple[str, int, int]]:
        return [(outer.name, addresses.start, addresses.stop) for outer, _, addresses in moved(before, after)]

    without = tuple(outer for outer in ALL if outer != INNER)
    assert [("supply", 40, 48)] == gone(without, ALL)
    assert [("inner", 40, 48)] == gone(ALL, without)
    assert [] == gone(ALL, ALL[::-1])
    assert [] == gone((PLAIN,), ())


@pytest.mark.parametrize(
    ("outer", "why"),
    [
        (pool("p", "0.0.0.0/24", "nonsense"), "there is no kind nonsense; use one of: aggregate, network"),
        (Pool("p", "default", (*TOP.ranges, *PLAIN.ranges), kind="pool"), "one CIDR, not 2 ranges"),
        (Pool("p", "default", (PoolRange(Family.V4, Range(0, 3), 32),), kind="pool"), "is not a single CIDR"),
        (pool("p", "0.0.0.1/32", "loopback"), "0.0.0.1 is a single address"),
    ],
)
def test_pools_that_are_not_prefixes(outer: Pool, why: str) -> None:
    """A pool of a kind is one CIDR with several addresses."""
    with pytest.raises(ValueError, match=why):
        prefix_of(outer)
    assert any(why in sentence for sentence in clashes([outer]))


def test_the_prefixes_of_a_network() -> None:
    """A network's prefixes omit pools without a kind, and the pools of other networks."""
    assert ["elsewhere"] == [prefix.name for prefix in prefixes(ALL, "red")]
    assert {"inner", "top", "six", "supply", "net"} == {prefix.name for prefix in prefixes(ALL, "default")}


@given(st.lists(st.tuples(st.integers(2, 6), st.integers(0, 15)), max_size=12, unique=True))
def test_each_address_is_in_one_pool(drawn: list[tuple[int, int]]) -> None:
    """All addresses of nested pools belong to exactly one of them."""
    pools = tuple(
        Pool(
            f"p{bits}.{at}",
            "default",
            (PoolRange(Family.V4, Range(at << bits, at + 1 << bits), 32),),
            kind="aggregate",
        )
        for bits, at in drawn
    )
    assert [] == clashes(pools)
    pieces = [own_range for outer in pools for own_range in nest(pools).own_ranges(outer, outer.ranges[0])]

    assert union(outer.ranges[0].range for outer in pools) == union(pieces)
    assert sum(addresses.size for addresses in union(pieces)) == sum(piece.size for piece in pieces)
