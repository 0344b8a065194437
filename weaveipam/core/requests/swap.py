"""
Replaces some of the addresses that are kept for a sticky name.

A client can request different addresses under the same sticky name, for example because its network now uses
another pool. The name keeps the addresses that still match the request, and the others are released.
"""

from __future__ import annotations

from collections.abc import Sequence

from weaveipam.core.protocol.effects import Durability, Persist
from weaveipam.core.protocol.records import Leased
from weaveipam.core.protocol.values import Allocation, Assigned, RingId
from weaveipam.core.requests.resolve import AddressQuery
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.sticky_names import is_provisional


def reusable_addresses(existing: Allocation, queries: Sequence[AddressQuery]) -> tuple[Assigned | None, ...]:
    """
    Returns, for each query, an address of the name's allocation `existing` that satisfies it, or else None.

    No address is returned twice.
    """
    unused = list(existing.client_addresses)
    reused: list[Assigned | None] = []
    for query in queries:
        suitable = next((assigned for assigned in unused if query.accepts(assigned)), None)
        if suitable is not None:
            unused.remove(suitable)
        reused.append(suitable)
    return tuple(reused)


def exchange(local: LocalState, existing: Allocation, replacement: Allocation, now: float) -> Persist:
    """
    Replaces the allocation that is kept for a name with a new one, which may reuse some of its addresses.

    The addresses that are not reused start their cooldown.

    Args:
        local: The state of this node.
        existing: The allocation that was kept for the name.
        replacement: The new allocation. Its last address is the hidden name address, as in `existing`.
        now: The current time, in seconds on the monotonic clock.

    Returns:
        The write to persist before the client gets its response.
    """
    if not is_provisional(existing):
        local.lost_names.exchange(existing)
    local.allocations.remove(existing)
    local.allocations.add(replacement)
    for address in existing.addresses:
        if address not in replacement.addresses:
            local.release(RingId(existing.network, address.family), address, now)
    return Persist((Leased(replacement),), (Leased(existing).record_key,), Durability.HOST)
