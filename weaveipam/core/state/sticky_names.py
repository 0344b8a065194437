"""
Sticky names, which keep their addresses regardless of the node on which they are requested.

For example, the pod `db-0` is deleted on node A and recreated on node B. If it requests the sticky name
`db-0` both times, it gets the same IP address.

Only one daemon may use a name at a time. The ring already guarantees that for addresses, so each name is
hashed to a hidden *name address* in the range `NAMES`, and the owner of that address owns the name. The
name's allocation contains the name address in addition to the client's addresses. The electors store a
*record* of each name in use (`name_store`), under its *place*: the ring and the name address.

In the example, the name goes through these steps:

1. When the pod is deleted, the name becomes *idle*: its addresses stay allocated on A, to an internal key.
2. B requests the name address from A. A grants it together with the name's other addresses. If the name were
still in use, A would refuse.
3. B uses none of these addresses until the grant arrives, even if gossip reports the new owner first (see
`LocalState.awaited`). Otherwise B would mistake the name for a new one, or allocate its addresses to another
key.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from hashlib import blake2b

from ring.address import Family, Range, meeting
from ring.ring import EMPTY, Ring
from weaveipam.core.protocol.decisions import NameRecord
from weaveipam.core.protocol.effects import Report
from weaveipam.core.protocol.keys import IDLE_NAME_PREFIX, cluster_name, shared_key
from weaveipam.core.protocol.messages.transfer import SpaceRequest
from weaveipam.core.protocol.name_pools import automatic_name
from weaveipam.core.protocol.requests.allocation import Allocate, Release
from weaveipam.core.protocol.values import NAMES, Allocation, RingId
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.name_store import Place
from weaveipam.core.state.pools import Pools
from weaveipam.core.state.replicas import (
    belongs_to_node,
    inherited_from,
    is_replicated,
    record_place,
    replica_of,
    share_with_record,
)

PROVISIONAL_TTL_S = 60
"""Seconds after which a new name's provisional allocation expires, if no client has received it."""


def sticky_name_of(request: Allocate) -> str:
    """Returns the name that a sticky or cluster-wide request uses, or "" for any other request."""
    if request.cluster_wide:
        return cluster_name(request.key)
    return (request.sticky_name or request.name or request.key) if request.sticky else ""


def lacks_name_pool(request: Allocate, pools: Pools) -> bool:
    """Returns whether a request needs a name, but its network has no pool of name addresses yet."""
    if not (request.sticky or request.cluster_wide) or request.dry_run:
        return False
    name_addresses = meeting(pools.whole(RingId(request.network, Family.V6)), NAMES)
    return not name_addresses and automatic_name(request.network) not in pools


def name_address(name: str) -> Range:
    """
    Hashes a name to its name address.

    Among a million names, the chance of any collision is one in 37 million. No name maps to the first address
    of `NAMES`, because pools exclude that address.
    """
    digest = int.from_bytes(blake2b(name.encode(), digest_size=8).digest())
    start = NAMES.start + max(1, digest)
    return Range(start, start + 1)


def name_place(request: Allocate) -> Place | None:
    """Returns the ring and name address for a request, or None if the request uses no name."""
    name = sticky_name_of(request)
    return (RingId(request.network, Family.V6), name_address(name)) if name else None


def name_record(local: LocalState, place: Place, allocation: Allocation | None = None) -> NameRecord:
    """
    Builds the electors' record for a place, whose address must have a known owner.

    The record describes `allocation`, which defaults to the local allocation at that address, if there is
    one.
    """
    ring, address = place
    run = local.rings[ring].at(address.start)
    allocation = allocation or local.allocations.at(ring, address.start)
    assert run is not None, "the address of the name has an owner"
    if allocation is None:
        return NameRecord(ring, address, run.token)
    origin = ""
    if belongs_to_node(allocation):  # unlike a gateway, which any node may reserve again
        origin = inherited_from(allocation) or ("" if allocation.name else local.me.name)
    kept = replica_of(allocation)
    if kept is not None and kept is not allocation:
        kept = share_with_record(local.names, kept)
    return NameRecord(ring, address, run.token, kept, origin=origin)


def own_record(local: LocalState, place: Place) -> NameRecord | None:
    """Returns the record that the disk calls for at a place, or None if it calls for none or is not owned."""
    allocation = local.allocations.at(place[0], place[1].start)
    if allocation is None or not is_replicated(allocation) or record_place(allocation) != place:
        return None
    return name_record(local, place, allocation) if local.has_received(*place) else None


def released_name_place(request: Release, released: Sequence[Allocation]) -> Place | None:
    """
    Returns the name address of the sticky name that a release deletes, or None if it deletes no name.

    Releasing an idle name's key counts even if no allocation was found, because the client may be repeating a
    release whose tombstone was never stored.
    """
    name = released_name(request, released)
    return (RingId(request.network, Family.V6), name_address(name)) if name else None


def released_name(request: Release, released: Sequence[Allocation]) -> str:
    """Returns the sticky name that a release deletes, or "" if it deletes no name."""
    if released:
        return released[0].name if released[0].is_idle else ""
    return (
        request.key.removeprefix(IDLE_NAME_PREFIX)
        if request.key and request.key.startswith(IDLE_NAME_PREFIX)
        else ""
    )


def as_provisional(allocation: Allocation, *, is_new: bool) -> Allocation:
    """
    Returns a provisional allocation, which protects a name's new addresses until the electors store them.

    If the name is new, the allocation expires after `PROVISIONAL_TTL_S` unless a client receives it.
    """
    return allocation.as_idle()._replace(durable=False, ttl_s=PROVISIONAL_TTL_S if is_new else None)


def is_provisional(allocation: Allocation) -> bool:
    """Returns whether an allocation is provisional, which means that no client has seen its addresses yet."""
    return allocation.is_idle and not allocation.durable


def own_names(local: LocalState) -> Iterator[NameRecord]:
    """
    Yields the records of the names that this daemon owns and uses, or has sent in an unacknowledged grant.

    Names that an earlier identity of this daemon replicated are skipped until they have been compared with
    the electors' records. The state may change during the iteration, and each record is accurate at the
    moment it is yielded.
    """
    receipts = local.allocations.receipts
    for ring in local.pools.rings():
        for allocation in local.allocations.iter_starting_in(ring, NAMES):
            if (
                allocation.name
                and local.has_received(*allocation.name_place)
                and not receipts.is_unverified(allocation)
            ):
                yield name_record(local, allocation.name_place, allocation)
    for grant in tuple(local.grants.records()):
        sent = {part.ring: Ring.of(part.runs) for part in grant.parts}
        for allocation in grant.allocations:
            ring, address = place = allocation.name_place
            run = sent.get(ring, EMPTY).at(address.start) if allocation.name else None
            # If the name address has a newer version (token) in the ring than in the grant, the receiver
            # already has the name, and may have released it.
            if run is not None and run.token == (record := name_record(local, place, allocation)).token:
                yield record


def can_adopt(local: LocalState, allocation: Allocation) -> bool:
    """
    Returns whether this daemon can take over an allocation from another daemon.

    It must own all of the addresses, and no local key may be using them. Addresses that are in cooldown, or
    in use on another daemon, are acceptable.
    """
    return all(
        local.pools.is_unused(ring, addresses)
        or (
            local.has_received(ring, addresses)
            and not local.allocations.within(ring, addresses)
            and bool(local.loans.meeting(ring, addresses))
        )
        for ring, addresses in allocation.ranges
    )


def is_already_here(local: LocalState, other: Allocation) -> bool:
    """Returns whether this daemon already has an allocation with the same name and the same addresses."""
    ring, address = other.name_place
    allocation = local.allocations.at(ring, address.start)
    return allocation is not None and allocation.ranges == other.ranges


def lose_name(local: LocalState, allocation: Allocation) -> Report:
    """
    Reports that an allocation has lost its addresses, and has the electors delete its record.

    This happens if another key uses the addresses, or if they are no longer in any pool.
    """
    local.allocations.queue_for_replication(record_place(allocation))
    return local.lost_names.lose(allocation)


def is_name_address(within: Sequence[Range]) -> bool:
    """Returns whether the ranges of a request specify a name address."""
    return len(within) == 1 and NAMES.covers(within[0])


def requested_allocation(local: LocalState, request: SpaceRequest) -> Allocation | None:
    """Returns the local allocation of the name that a member requests, or None if there is no such name."""
    if not is_name_address(request.within):
        return None
    return local.allocations.at(request.ring, request.within[0].start)


def grantable_allocation(local: LocalState, request: SpaceRequest) -> Allocation | None:
    """
    Returns the allocation of a requested name if the name is idle and can be transferred, or else None.

    Addresses that a decision may remove from their pool are not transferred, because the requesting daemon
    would not accept them.
    """
    allocation = requested_allocation(local, request)
    if allocation is None or not allocation.is_idle or not can_transfer_allocation(local, allocation):
        return None
    if any(local.loans.meeting(ring, addresses) for ring, addresses in allocation.ranges):
        return None
    return allocation


def can_transfer_allocation(local: LocalState, allocation: Allocation) -> bool:
    """
    Returns whether this daemon may transfer the addresses of an allocation, whether or not it is in use.

    The daemon must own all of the addresses, and no pending decision may be about to remove one from its
    pool.
    """
    return all(
        local.has_received(ring, addresses) and not meeting(local.cooldowns.withheld(ring), addresses)
        for ring, addresses in allocation.ranges
    )


def shared_allocation(local: LocalState, request: SpaceRequest) -> Allocation | None:
    """
    Returns the allocation of a requested name if the requester can use it without a transfer, or else None.

    This applies to a name that several containers share, such as the two pods of a migrating virtual machine.
    The returned allocation has the key that those containers have in common.
    """
    allocation = requested_allocation(local, request)
    if allocation is None or not allocation.name:
        return None
    key = shared_key(allocation.name)
    borrowing_keys = [
        lent.loan.key
        for ring, addresses in allocation.ranges
        for lent in local.loans.meeting(ring, addresses)
    ]
    if allocation.shared or (allocation.is_idle and key in borrowing_keys):
        return allocation._replace(key=key, durable=False)
    return None
