"""The order in which pools change."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from weaveipam.config.pool_change_order import order_changes
from weaveipam.config.pools import parse_pool
from weaveipam.core.protocol.values import Pool


def pool(name: str, *ranges: str, kind: str = "") -> Pool:
    """A pool with these ranges."""
    return parse_pool({"name": name, "ranges": list(ranges), "kind": kind})


def overlapping(wanted: Pool, others: list[Pool]) -> set[str]:
    """The names of other pools that have some of its addresses, found by comparing all ranges."""
    return {
        other.name
        for other in others
        if other.name != wanted.name
        if any(item.range.meet(part.range) for item in wanted.ranges for part in other.ranges)
    }


@given(st.permutations(range(8)), st.permutations(range(8)), st.integers(0, 8), st.integers(0, 8))
def test_a_possible_order_is_found(
    before: list[int], after: list[int], held_count: int, wanted_count: int
) -> None:
    """A feasible order of pool changes is found. Otherwise a pool's step names the pool that blocks it."""
    blocks = [f"10.0.{number}.0/24" for number in range(8)]
    held = {f"p{at}": pool(f"p{at}", blocks[number]) for at, number in enumerate(before[:held_count])}
    wanted = [pool(f"p{at}", blocks[number]) for at, number in enumerate(after[:wanted_count])]
    steps = order_changes(held, wanted)

    assert sorted(item.name for item in wanted) == sorted(step.wanted.name for step in steps)
    now = dict(held)
    for step in steps:
        assert held.get(step.wanted.name) == step.base
        in_the_way = overlapping(step.wanted, list(now.values()))
        if in_the_way or step.blocked_by:
            assert step.blocked_by in in_the_way
        else:
            now[step.wanted.name] = step.wanted


def test_nested_pools_may_share_addresses() -> None:
    """A pool without a kind cannot share addresses with a nested one."""
    held = {"top": pool("top", "10.0.0.0/16", kind="aggregate")}

    assert ["", "top"] == [
        step.blocked_by
        for step in order_changes(
            held, [pool("net", "10.0.1.0/24", kind="network"), pool("p", "10.0.2.0/24")]
        )
    ]
