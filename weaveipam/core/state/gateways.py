"""
Keeps the gateways of clients' networks from being allocated.

When a client's request names such an address, the daemon allocates it to a key of its own. If another daemon
owns the address, `transfer.gateway_claims` asks for it. The client does not wait for that.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable
from dataclasses import dataclass

from ring.address import Family, Range
from weaveipam.core.protocol.effects import Persist
from weaveipam.core.protocol.keys import gateway_key
from weaveipam.core.protocol.requests.allocation import Allocate, first_of_link
from weaveipam.core.protocol.values import Allocation, Assigned, RingId
from weaveipam.core.retry import Retry
from weaveipam.core.state.allocation_manager import AllocationManager, Taken
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.pools import PoolSlice

CLAIMS_MAX = 256
"""Gateways of other owners that are noted. The oldest is dropped first."""

PAUSE_MAX = 16
"""Times `refill_pause_s`: the longest pause between two requests for a gateway."""


@dataclass(slots=True)
class GatewayClaim:
    """A gateway that another daemon owns."""

    network: str
    """The name of the client's network."""
    retry: Retry
    """When to ask the owner."""
    is_due: bool = True
    """Whether to ask then. If the address is in use there, only after a client has named it again."""


class GatewayReservations:
    """Reserves gateways among the addresses of one daemon."""

    def __init__(
        self,
        local: LocalState,
        allocation_manager: AllocationManager,
        assigned: Callable[[RingId, Range], Assigned],
    ) -> None:
        self._local = local
        self._allocation_manager = allocation_manager
        self._assigned = assigned
        """Adds prefix length and gateway to an address."""
        self.claims: dict[tuple[RingId, int], GatewayClaim] = {}
        """By ring and address."""

    def reserve_named(self, request: Allocate) -> list[Persist]:
        """Reserve the gateways that a client's network names. Write the result before you answer."""
        return [
            reserved
            for family, address in request.gateways.named
            if (reserved := self._reserve(request, family, address)) is not None
        ]

    def reserve_taken(self, request: Allocate, taken: Taken) -> Persist | None:
        """
        Reserve an address that was taken for a client, if it is a gateway of the client's network.

        Returns:
            The write that reserves it. The client needs another address. None: it may have this one.
        """
        ring, address = taken.pool_slice.ring, taken.range.start
        if not (request.gateways.first or self.claims) or taken.range.size > 1:
            return None
        assigned = self._assigned(ring, taken.range)
        claim = self.claims.get((ring, address))
        if claim is not None and claim.is_due:  # it has arrived before the owner's answer
            return self._allocate(claim.network, ring, assigned)
        is_first = request.gateways.first and address == _gateway_of(assigned)
        return self._allocate(request.gateways.network, ring, assigned) if is_first else None

    def reserve_first(self, request: Allocate, given: Iterable[Assigned]) -> list[Persist]:
        """
        Reserve the first addresses of links, which a client's network takes as gateways.

        Write the result before you answer.
        """
        if not request.gateways.first:
            return []
        gateways = ((assigned.family, _gateway_of(assigned)) for assigned in given)
        return [
            reserved
            for family, address in gateways
            if address is not None and (reserved := self._reserve(request, family, address)) is not None
        ]

    def slice_of(self, ring: RingId, address: int) -> PoolSlice | None:
        """The pool slice from which a request for any address could get a gateway. None: there is none."""
        addresses = Range(address, address + 1)
        pool_slice = next((found for found, _ in self._local.pools.areas_in(ring, addresses)), None)
        if pool_slice is None or pool_slice.reserved:
            return None
        # The block of a node keeps its gateway out already, and a router may use it.
        return None if self._assigned(ring, addresses).gateway == address else pool_slice

    def reserve(self, network: str, pool_slice: PoolSlice, address: int) -> Persist | None:
        """Reserve a gateway of a client's network. None: it is in use, or this daemon does not own it."""
        addresses = Range(address, address + 1)
        if self._allocation_manager.take(pool_slice, 1, (addresses,), cooling=True) is None:
            return None
        return self._allocate(network, pool_slice.ring, self._assigned(pool_slice.ring, addresses))

    def _reserve(self, request: Allocate, family: Family, address: int) -> Persist | None:
        """Reserve a gateway if this daemon owns it, and otherwise note a claim."""
        ring, network = RingId(request.network, family), request.gateways.network
        pool_slice = self.slice_of(ring, address)
        if pool_slice is None:
            return None
        if self._local.rings.owns(ring, Range(address, address + 1)):
            return self.reserve(network, pool_slice, address)
        if not self._local.pools[pool_slice.pool].per_node:  # its addresses move only in whole blocks
            pause_s = self._local.settings.refill_pause_s
            claim = GatewayClaim(network, Retry(pause_s, PAUSE_MAX * pause_s, at=-math.inf))
            self.claims.setdefault((ring, address), claim).is_due = True
            if len(self.claims) > CLAIMS_MAX:
                del self.claims[next(iter(self.claims))]
        return None

    def _allocate(self, network: str, ring: RingId, gateway: Assigned) -> Persist:
        self.claims.pop((ring, gateway.range.start), None)
        key = gateway_key(network, gateway.family, gateway.range.start)
        return self._allocation_manager.add(Allocation(key, ring.network, (gateway,), durable=True))


def _gateway_of(assigned: Assigned) -> int | None:
    """The address that a CNI plugin takes as gateway if the pool has none."""
    if assigned.gateway is not None:
        return None
    return first_of_link(assigned.family, assigned.range.start, assigned.prefix_length)
