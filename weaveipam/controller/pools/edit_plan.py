"""
Plans how to apply a WeavePool edit that removes a range whose addresses may still be in use.

Such a range *drains*: it stays in the pool, closed to new allocations, until it is unused. During that time
the pool has a range that the spec lacks. `status.draining` lists these ranges, so that they are not mistaken
for ranges that were added through the CLI.

`config_plan` computes the steps, as it does for a configuration change. This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Sequence

from weaveipam.config.pool_definition import PoolDefinition
from weaveipam.config.pool_patch import apply_replacement
from weaveipam.config.pool_printer import pool_table
from weaveipam.config.pools import parse_pool
from weaveipam.controller.address_set import address_set, texts_of
from weaveipam.controller.pools.config_plan import Drain, Plan, plan
from weaveipam.controller.pools.spec import ranges_of


def plan_edit(current: PoolDefinition, wanted: PoolDefinition) -> Plan | None:
    """
    Returns the two-step plan for an edit that removes addresses from a pool.

    Returns None if a single step is enough, or if `wanted` is invalid.
    """
    try:
        edit_plan = plan(current, current, _normalize(current, wanted), Drain())
    except ValueError:
        return None  # the daemon explains what is wrong
    return edit_plan if edit_plan.leaving else None


def after_drain(current: PoolDefinition, spec: PoolDefinition, draining: Sequence[str]) -> PoolDefinition:
    """Returns the pool as it will be after its drain, including changes made through the CLI meanwhile."""
    if not draining:
        return current
    try:
        applied = _normalize(current, spec)
        return _normalize(current, plan(current, applied, applied, Drain(draining)).final or current)
    except ValueError:
        return current


def _normalize(current: PoolDefinition, wanted: PoolDefinition) -> PoolDefinition:
    """Returns `wanted` as a replacement for `current`, in the canonical format of `pool_table`."""
    # WeaveReservations may still cover addresses in a removed range, so drop those from `reserve`.
    reserve = address_set(wanted.get("reserve", ()))
    remaining_reserve = reserve & address_set(ranges_of(wanted))
    return pool_table(
        apply_replacement(parse_pool(current), {**wanted, "reserve": texts_of(remaining_reserve) or None})
    )
