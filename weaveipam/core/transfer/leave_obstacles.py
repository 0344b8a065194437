"""Finds the allocations and ranges that prevent a daemon from leaving, and describes them for operators."""

from __future__ import annotations

from collections.abc import Sequence

from ring.address import Family, Range, format_range, subtract
from weaveipam.core.protocol.keys import is_node_key
from weaveipam.core.protocol.name_pools import describe_address_ranges
from weaveipam.core.protocol.values import Allocation, RingId
from weaveipam.core.state.foreign import is_owned_here
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.transfer.leave_plan import transferable

SHOWN_MAX = 10
"""The most allocations or ranges that one message lists."""


def owned(local: LocalState) -> list[tuple[RingId, Range]]:
    """Returns the ranges that this daemon still owns, each with its ring."""
    return [(ring, part) for ring in local.pools.rings() for part in local.rings[ring].ranges_of(local.me)]


def obstacles(local: LocalState) -> list[Allocation]:
    """
    Returns the allocations that cannot be transferred to another daemon.

    These are the allocations that are not durable, such as those of pods, and those with an address that
    another daemon owns. The node's own allocations are not obstacles, because they are released when the
    leave starts.
    """
    owns, owns_all = local.rings.owns, _owns_all_allocated(local)
    if owns_all and not local.allocations.non_durable_count:
        return []  # a leave asks for every batch, so the usual case must not read each allocation
    blocking = [
        allocation
        for allocation in local.allocations.with_labels((), None)
        if not (allocation.durable and (owns_all or is_owned_here(allocation, owns)))
        and not is_node_key(allocation.key, local.me.name)
    ]
    return sorted(blocking, key=lambda allocation: (allocation.network, allocation.key))


def _owns_all_allocated(local: LocalState) -> bool:
    """Returns whether this daemon owns every address that it has allocated."""
    return not any(
        local.allocations.allocated_ranges_in(ring, unowned)
        for ring in local.allocations.rings()
        for unowned in subtract([Range(0, Family.V6.size)], local.rings[ring].ranges_of(local.me))
    )


def explain_blocked_start(local: LocalState) -> str:
    """Returns why the local allocations prevent a leave from starting, or an empty string if they do not."""
    pods = [obstacle for obstacle in obstacles(local) if not obstacle.durable]
    if pods:
        return (
            f"only this daemon can release the allocations of {_format_allocations(pods)}; "
            "drain this node first, and release only those whose holders are gone"
        )
    return explain_blocked_finish(local)


def explain_blocked_finish(local: LocalState) -> str:
    """Returns which allocations must be released before the leave can finish, or "" if none must."""
    allocations = obstacles(local)
    if not allocations:
        return ""
    return (
        f"keys here have addresses that another daemon owns: {_format_allocations(allocations)}. "
        "Stop their holders, and then release them"
    )


def explain_blocked_transfer(local: LocalState) -> str:
    """Returns why the remaining ranges cannot be transferred to any member, or "" if they can."""
    why = explain_blocked_finish(local)
    if why or transferable(local):
        return why
    ranges = describe_address_ranges(owned(local)[:SHOWN_MAX])
    return f"{ranges} cannot be transferred yet: grants from other members have not arrived"


def _format_allocations(allocations: Sequence[Allocation]) -> str:
    """Formats up to `SHOWN_MAX` keys with their addresses."""
    texts = []
    for allocation in allocations[:SHOWN_MAX]:
        ranges = [format_range(assigned.family, assigned.range) for assigned in allocation.client_addresses]
        texts.append(f"{allocation.key} ({', '.join(ranges)})")
    more = len(allocations) - len(texts)
    return ", ".join(texts) + (f" and {more} more" if more else "")
