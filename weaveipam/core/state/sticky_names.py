"""
Sticky names keep their addresses on whichever node they are requested.

A name is also an address: its hash, in `NAMES`. So a ring maps each name to an owner, and names move between
daemons as addresses do. The electors store which names are in use, and with which addresses (`name_store`).
Each network that uses names has a pool of such addresses (`protocol.name_pools`).

An allocation for a name includes the name's own address. After its release it stays allocated to a key of the
name (`kept_key`), until the name is requested again.
If that happens on another node, the daemon there requests the name's address. The owner grants it with all
other addresses of the name, or answers that the name is in use.

Until that grant arrives, all these addresses are *awaited* (see `LocalState.awaited`). Otherwise a daemon
that learned the new owner by gossip would take the name for a new one, or give its addresses to another key.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from hashlib import blake2b

from ring.address import Family, Range, meeting
from ring.ring import EMPTY, Ring
from weaveipam.core.protocol.decisions import NameRecord
from weaveipam.core.protocol.effects import Report
from weaveipam.core.protocol.keys import cluster_name, shared_key
from weaveipam.core.protocol.messages.transfer import SpaceRequest
from weaveipam.core.protocol.name_pools import automatic_name
from weaveipam.core.protocol.requests.allocation import Allocate
from weaveipam.core.protocol.values import NAMES, Allocation, RingId
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.name_store import Place
from weaveipam.core.state.pools import Pools
from weaveipam.core.state.replicas import inherited_from, record_place, replica_of

RESERVED_S = 60
"""How long a new name keeps addresses that no client has got."""


def sticky_name_of(request: Allocate) -> str:
    """The sticky name of a request; empty if it has none."""
    if request.cluster_wide:
        return cluster_name(request.key)
    return (request.sticky_name or request.name or request.key) if request.sticky else ""


def lacks_name_pool(request: Allocate, pools: Pools) -> bool:
    """Whether a request needs a name, and the automatic pool of its network has to be created first."""
    if not (request.sticky or request.cluster_wide) or request.dry_run:
        return False
    has_some = meeting(pools.whole(RingId(request.network, Family.V6)), NAMES)
    return not has_some and automatic_name(request.network) not in pools


def name_address(name: str) -> Range:
    """
    The address of a name.

    Among a million names, two have the same address with a chance of one in 37 million. The first address of
    `NAMES` is excluded from pools, so no name has it.
    """
    digest = int.from_bytes(blake2b(name.encode(), digest_size=8).digest())
    start = NAMES.start + max(1, digest)
    return Range(start, start + 1)


def name_place(request: Allocate) -> Place | None:
    """The ring and address of the name of a request; None if it has no name."""
    name = sticky_name_of(request)
    return (RingId(request.network, Family.V6), name_address(name)) if name else None


def name_record(local: LocalState, place: Place, allocation: Allocation | None = None) -> NameRecord:
    """The record for an address whose owner is known: of an allocation, or of the one that is here."""
    ring, address = place
    run, allocation = (
        local.rings[ring].at(address.start),
        allocation or local.allocations.at(ring, address.start),
    )
    assert run is not None, "the address of the name has an owner"
    if allocation is None:
        return NameRecord(ring, address, run.token)
    origin = "" if allocation.name else inherited_from(allocation) or local.me.name
    return NameRecord(ring, address, run.token, replica_of(allocation), origin=origin)


def as_reserved(allocation: Allocation, *, is_new: bool) -> Allocation:
    """
    The allocation that holds new addresses of a sticky name until the electors have stored them.

    If no client gets them, a new name ends after `RESERVED_S`.
    """
    return allocation.as_kept()._replace(durable=False, ttl_s=RESERVED_S if is_new else None)


def is_reserved(allocation: Allocation) -> bool:
    """Whether an allocation is a result of `as_reserved`: no client was told its addresses yet."""
    return allocation.waits and not allocation.durable


def own_names(local: LocalState) -> Iterator[NameRecord]:
    """
    The records of the names that this daemon owns and uses, or has sent in a grant under way.

    The state may change between two records. Each is true when it is returned.
    """
    marks = local.allocations.marks
    for ring in local.pools.rings():
        for allocation in local.allocations.each_in(ring, NAMES):
            if (
                allocation.name
                and local.has_received(*allocation.name_place)
                and not marks.is_doubted(allocation)
            ):
                yield name_record(local, allocation.name_place, allocation)
    for grant in tuple(local.grants.records()):
        sent = {part.ring: Ring.of(part.runs) for part in grant.parts}
        for allocation in grant.allocations:
            ring, address = place = allocation.name_place
            run = sent.get(ring, EMPTY).at(address.start) if allocation.name else None
            # If the ring has a later token, the receiver has got the name, and may have ended it.
            if run is not None and run.token == (record := name_record(local, place, allocation)).token:
                yield record


def can_keep(local: LocalState, kept: Allocation) -> bool:
    """Whether all addresses of a name are here, and free, cooling or only lent."""
    return all(
        local.pools.is_unused(ring, addresses)
        or (
            local.has_received(ring, addresses)
            and not local.allocations.within(ring, addresses)
            and bool(local.loans.meeting(ring, addresses))
        )
        for ring, addresses in kept.ranges
    )


def has_name(local: LocalState, kept: Allocation) -> bool:
    """Whether a key here has exactly the addresses that were kept, including that of the name."""
    ring, address = kept.name_place
    here = local.allocations.at(ring, address.start)
    return here is not None and here.ranges == kept.ranges


def lose_name(local: LocalState, kept: Allocation) -> Report:
    """End the record of an allocation whose addresses another key uses, or no pool has any more."""
    local.allocations.mark_changed(record_place(kept))
    return local.lost_names.lose(kept)


def is_name_address(within: Sequence[Range]) -> bool:
    """Whether a request is for the address of a name."""
    return len(within) == 1 and NAMES.covers(within[0])


def requested_allocation(local: LocalState, request: SpaceRequest) -> Allocation | None:
    """The allocation of the name that a member asks for. None: it has none here, or no name is asked for."""
    return (
        local.allocations.at(request.ring, request.within[0].start)
        if is_name_address(request.within)
        else None
    )


def grantable_allocation(local: LocalState, request: SpaceRequest) -> Allocation | None:
    """
    The allocation of a requested name, if no container uses it and this daemon can transfer it.

    Addresses that a decision may remove from their pool stay here. The requesting daemon would refuse them.
    """
    allocation = requested_allocation(local, request)
    if allocation is None or not allocation.waits or not can_move(local, allocation):
        return None
    return (
        None
        if any(local.loans.meeting(ring, addresses) for ring, addresses in allocation.ranges)
        else allocation
    )


def can_move(local: LocalState, allocation: Allocation) -> bool:
    """Whether this daemon owns all addresses of a name and can transfer them, in use or not."""
    return all(
        local.has_received(ring, addresses) and not meeting(local.cooldowns.withheld(ring), addresses)
        for ring, addresses in allocation.ranges
    )


def shared_allocation(local: LocalState, request: SpaceRequest) -> Allocation | None:
    """
    The allocation of a requested name, if the asking daemon can use it while it stays here.

    These are the allocations that containers share, under their common key.
    """
    allocation = requested_allocation(local, request)
    if allocation is None or not allocation.name:
        return None
    key = shared_key(allocation.name)
    lent = [
        lent.loan.key
        for ring, addresses in allocation.ranges
        for lent in local.loans.meeting(ring, addresses)
    ]
    return (
        allocation._replace(key=key, durable=False)
        if allocation.shared or (allocation.waits and key in lent)
        else None
    )
