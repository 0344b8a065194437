"""
Orders the pool changes of a configuration reload.

Pools must not overlap, and a reload changes them one at a time. If the new configuration moves a range from
pool A to pool B, then A must shrink before B can grow. This module finds such an order with a topological
sort.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from graphlib import CycleError, TopologicalSorter

from weaveipam.core.protocol.values import Pool, RingId


@dataclass(frozen=True, slots=True)
class PoolStep:
    """The creation or change of one pool."""

    base: Pool | None
    """The existing pool, or None if the pool is new."""
    wanted: Pool
    """The desired state of the pool."""
    blocked_by: str = ""
    """
    The name of another pool that keeps addresses that this pool needs. Empty if the step is not blocked.
    """


def order_changes(current: Mapping[str, Pool], wanted: Sequence[Pool]) -> tuple[PoolStep, ...]:
    """
    Returns the steps in the order in which to apply them.

    New pools come first, except that a pool that gives up addresses precedes the pool that gets them. Steps
    that cannot succeed come last, and have `blocked_by` set.

    Args:
        current: The existing pools, by name.
        wanted: The pools to create or change, which must not overlap each other.
    """
    pools = {pool.name: pool for pool in wanted}
    blockers = _find_blockers(current.values(), wanted)
    sorter = TopologicalSorter({name: blockers.get(name, ()) for name in pools})
    with suppress(CycleError):  # the sorter still yields the pools that do not depend on the cycle
        sorter.prepare()
    steps: dict[str, PoolStep] = {}
    while ready := sorter.get_ready():
        possible = [name for name in ready if name in pools]  # unchanged pools keep their addresses
        for name in sorted(possible, key=lambda name: (name in current, name)):
            steps[name] = PoolStep(current.get(name), pools[name])
        sorter.done(*possible)
    blocked_steps = [
        PoolStep(current.get(name), pool, blocked_by=min(blockers[name] - steps.keys()))
        for name, pool in pools.items()
        if name not in steps
    ]
    return (*steps.values(), *blocked_steps)


def _find_blockers(current: Iterable[Pool], wanted: Iterable[Pool]) -> dict[str, set[str]]:
    """Maps the name of each changing pool to the other pools that must first give up addresses to it."""
    ranges = [
        (RingId(pool.network, part.family), part.range, pool, is_wanted)
        for is_wanted, pools in ((False, current), (True, wanted))
        for pool in pools
        for part in pool.ranges
    ]
    ranges.sort(key=lambda entry: (entry[0], entry[1].start))
    blockers: dict[str, set[str]] = {}
    for index, (ring, addresses, pool, is_wanted) in enumerate(ranges):
        for after in range(index + 1, len(ranges)):
            other_ring, other_addresses, other, other_is_wanted = ranges[after]
            if other_ring != ring or other_addresses.start >= addresses.stop:
                break
            if is_wanted is other_is_wanted or pool.name == other.name or (pool.kind and other.kind):
                continue  # pools with a kind may be nested
            receiver, blocker = (pool, other) if is_wanted else (other, pool)
            blockers.setdefault(receiver.name, set()).add(blocker.name)
    return blockers
