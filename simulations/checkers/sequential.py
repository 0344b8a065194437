"""
Checks that a sequential pool allocates its lowest free address, whichever daemon receives the request.

The check applies only in a settled cluster, and only to requests that overlap with no other request.
Otherwise an owner may be unreachable, and addresses that are being transferred are skipped.

The checker needs no list of free addresses. As long as nothing is released, an address that is allocated
later was already free earlier, so the allocated addresses must ascend. Pools with cooling addresses are not
checked, because those addresses become free later.
"""

from __future__ import annotations

from collections.abc import Iterator

from simulations.checkers.base import Address, PendingRequests, format_address
from simulations.simulator.facts import (
    Fact,
    KeyAllocated,
    KeyReleased,
    KeyRequested,
    Observed,
    PoolChangeRequested,
)
from weaveipam.core.protocol.values import Order, RingId


class Sequential:
    """Checks that pools with `order = "sequential"` allocate addresses in ascending order."""

    name = "sequential"

    def __init__(self) -> None:
        self._pending = PendingRequests()
        self._pools: frozenset[str] = frozenset()
        """The sequential pools to check. Empty before the cluster settles, and after a release or change."""
        self._first_request: dict[str, int] = {}
        """The number of each key's first request. A repeated request returns the existing allocation."""
        self._sole_request: int | None = None
        """
        The number of the latest request if no other request was pending at the time, and otherwise None.
        """
        self._last_allocated: dict[tuple[str, RingId], tuple[Address, KeyRequested]] = {}
        """The last address allocated without concurrent requests, and its request, by pool and ring."""

    def on_fact(self, fact: Fact) -> Iterator[str]:
        request = self._pending.on_fact(fact)
        match fact:
            case Observed(settled=True):
                pools = next((view.pools for view in fact.views.values() if view.pools is not None), ())
                # A recently transferred address may still be cooling at its new owner, which skips it.
                # Daemons also skip a quarantine, and each other's boot reserves.
                views = fact.views.values()
                skipped = frozenset[str]().union(*(view.cooling | view.set_aside for view in views))
                # With `per_node`, the order holds only within the block of each node.
                ordered = (pool for pool in pools if pool.order is Order.SEQUENTIAL and not pool.per_node)
                self._pools = frozenset(pool.name for pool in ordered) - skipped
                self._last_allocated.clear()
            case KeyRequested():
                self._first_request.setdefault(fact.key, fact.request_id)
                self._sole_request = fact.request_id if len(list(self._pending)) == 1 else None
            case PoolChangeRequested() | KeyReleased(addresses=(_, *_)):
                self._pools = frozenset()
            case KeyAllocated(addresses=(first, *_)) if (
                request and self._first_request[request.key] == request.request_id
            ):
                yield from self._check_order(_requested_pool(request), request, first)
            case _:
                pass

    def _check_order(self, pool: str, request: KeyRequested, address: Address) -> Iterator[str]:
        if pool not in self._pools:
            return
        ring, span = address
        previous, earlier = self._last_allocated.get((pool, ring), (None, request))
        if previous is not None and span.start < previous[1].start:
            yield (
                f"{earlier.machine} allocated {format_address(previous)} to {earlier.key} instead of "
                f"{format_address(address)}, which was free in pool {pool}"
            )
        elif request.request_id == self._sole_request:
            self._last_allocated[pool, ring] = (address, request)


def _requested_pool(request: KeyRequested) -> str:
    """
    Returns the pool's name if a request asks for an arbitrary single address from exactly one pool.

    Returns an empty string for all other requests, including those that carry a name.
    """
    if request.body is None or request.body.name or len(request.body.wants) != 1:
        return ""
    (want,) = request.body.wants
    if want.within or want.index is not None or want.prefix_length is not None or want.fallback:
        return ""
    return want.pools[0] if len(want.pools) == 1 else ""
