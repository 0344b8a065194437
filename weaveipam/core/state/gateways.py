"""
Prevents the gateways of clients' networks from being allocated to clients.

A request can specify gateways that the pool does not know about, such as the address of a CNI bridge. It
either lists them explicitly, or declares that the first address of each subnet is the gateway. The daemon
*reserves* a gateway by allocating it to an internal key.

If another daemon owns the address, this module records a *claim*, and `transfer.gateway_claims` requests the
address in the background, so the client does not wait for it.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable
from dataclasses import dataclass

from ring.address import Family, Range
from weaveipam.core.access import Specified, request_client, why_denied
from weaveipam.core.protocol.effects import Persist
from weaveipam.core.protocol.keys import gateway_key
from weaveipam.core.protocol.requests.allocation import Allocate, first_host_address
from weaveipam.core.protocol.values import Allocation, Assigned, RingId
from weaveipam.core.retry import Retry
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.pools import PoolSlice, Taken

CLAIMS_MAX = 256
"""The most claims to track. The oldest claim is dropped first."""

PAUSE_MAX = 16
"""The longest pause between two requests for a gateway, as a multiple of `refill_pause_s`."""


@dataclass(slots=True)
class GatewayClaim:
    """The intent to obtain a gateway address that another daemon owns."""

    network: str
    """The name of the client's network."""
    retry: Retry
    """The timer for the next request to the owner."""
    is_due: bool = True
    """
    Whether the request should be sent when the timer expires.

    This becomes False when the owner reports that the address is in use, and True again when another client
    specifies the gateway.
    """


class GatewayReservations:
    """Reserves gateway addresses by allocating them to internal keys."""

    def __init__(self, local: LocalState, assigned: Callable[[RingId, Range], Assigned]) -> None:
        self._local = local
        self._assigned = assigned
        """Returns an address together with its prefix length and gateway."""
        self.claims: dict[tuple[RingId, int], GatewayClaim] = {}
        """The open claims, by ring and gateway address."""

    def reserve_listed(self, request: Allocate) -> list[Persist]:
        """Reserves the gateways that a request lists explicitly. Commit the writes before responding."""
        return [
            write
            for family, address in request.gateways.named
            if (write := self._reserve(request, family, address)) is not None
        ]

    def reserve_taken(self, request: Allocate, taken: Taken) -> Persist | None:
        """
        Reserves an address that was just taken for a client, if it turns out to be a gateway.

        Returns:
            The write that reserves the address, in which case the client needs another one. None if the
            client may have the address.
        """
        ring, address = taken.pool_slice.ring, taken.range.start
        if not (request.gateways.first or self.claims) or taken.range.size > 1:
            return None
        assigned = self._assigned(ring, taken.range)
        claim = self.claims.get((ring, address))
        if claim is not None and claim.is_due:  # gossip delivered the address before the owner's response
            return self._allocate(claim.network, ring, assigned)
        is_first = request.gateways.first and address == _gateway_of(assigned)
        return self._allocate(request.gateways.network, ring, assigned) if is_first else None

    def reserve_first(self, request: Allocate, client_addresses: Iterable[Assigned]) -> list[Persist]:
        """
        Reserves the first address of each subnet in `client_addresses`, if the client uses it as the gateway.

        Commit the writes before responding.
        """
        if not request.gateways.first:
            return []
        gateways = ((assigned.family, _gateway_of(assigned)) for assigned in client_addresses)
        return [
            write
            for family, address in gateways
            if address is not None and (write := self._reserve(request, family, address)) is not None
        ]

    def slice_of(self, ring: RingId, address: int) -> PoolSlice | None:
        """
        Returns the pool slice from which a client might be allocated a gateway address.

        None means that the address needs no protection, because it is never allocated dynamically.
        """
        addresses = Range(address, address + 1)
        pool_slice = next((area_slice for area_slice, _ in self._local.pools.areas_in(ring, addresses)), None)
        if pool_slice is None or pool_slice.reserved:
            return None
        # In a `per_node` pool, the gateway of a node's block is never allocated anyway, and a router may be
        # using it.
        return None if self._assigned(ring, addresses).gateway == address else pool_slice

    def reserve(self, network: str, pool_slice: PoolSlice, address: int) -> Persist | None:
        """Reserves a gateway, or returns None if the address is in use or this daemon does not own it."""
        addresses = Range(address, address + 1)
        if self._local.pools.take(pool_slice, 1, (addresses,), cooling=True) is None:
            return None
        return self._allocate(network, pool_slice.ring, self._assigned(pool_slice.ring, addresses))

    def _reserve(self, request: Allocate, family: Family, address: int) -> Persist | None:
        """
        Reserves a gateway if this daemon owns it, and otherwise records a claim.

        Nothing happens if the client may not have the address itself, because any tenant can write a gateway.
        """
        ring, network = RingId(request.network, family), request.gateways.network
        pool_slice = self.slice_of(ring, address)
        if pool_slice is None:
            return None
        pool = self._local.pools[pool_slice.pool]
        if why_denied(pool, request_client(request.subject, self._local.node_labels), Specified.POOL):
            return None
        if self._local.rings.owns(ring, Range(address, address + 1)):
            return self.reserve(network, pool_slice, address)
        if not pool.per_node:  # such pools transfer only whole blocks
            pause_s = self._local.settings.refill_pause_s
            claim = GatewayClaim(network, Retry(pause_s, PAUSE_MAX * pause_s, at=-math.inf))
            self.claims.setdefault((ring, address), claim).is_due = True
            if len(self.claims) > CLAIMS_MAX:
                del self.claims[next(iter(self.claims))]
        return None

    def _allocate(self, network: str, ring: RingId, gateway: Assigned) -> Persist:
        """Allocates a gateway to its internal key, and drops the claim for it."""
        self.claims.pop((ring, gateway.range.start), None)
        key = gateway_key(network, gateway.family, gateway.range.start)
        return self._local.add_allocation(Allocation(key, ring.network, (gateway,), durable=True))


def _gateway_of(assigned: Assigned) -> int | None:
    """Returns the gateway that a CNI plugin would derive for an address, or None if the pool has one."""
    if assigned.gateway is not None:
        return None
    return first_host_address(assigned.family, assigned.range.start, assigned.prefix_length)
