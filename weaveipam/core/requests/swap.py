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


def reusable(kept: Allocation, queries: Sequence[AddressQuery]) -> tuple[Assigned | None, ...]:
    """
    Returns, for each query, an address of the name's allocation `kept` that satisfies it, or else None.

    No address is returned twice.
    """
    unused = list(kept.given)
    found: list[Assigned | None] = []
    for query in queries:
        suitable = next((assigned for assigned in unused if query.suits(assigned)), None)
        if suitable is not None:
            unused.remove(suitable)
        found.append(suitable)
    return tuple(found)


def exchange(local: LocalState, kept: Allocation, given: Allocation, now: float) -> Persist:
    """
    Replaces the allocation that is kept for a name with a new one, which may reuse some of its addresses.

    The addresses that are not reused start their cooldown.

    Args:
        local: The state of this node.
        kept: The allocation that was kept for the name.
        given: The new allocation. Its last address is the hidden name address, as in `kept`.
        now: The current time, in seconds on the monotonic clock.

    Returns:
        The write to persist before the client gets its response.
    """
    if not is_provisional(kept):
        local.lost_names.exchange(kept)
    local.allocations.remove(kept)
    local.allocations.add(given)
    for address in kept.addresses:
        if address not in given.addresses:
            local.release(RingId(kept.network, address.family), address, now)
    return Persist((Leased(given),), (Leased(kept).record_key,), Durability.HOST)
