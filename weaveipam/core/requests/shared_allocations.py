"""
Addresses that several containers use at once: those of a virtual machine while it moves.

The containers ask with one sticky name, and have its addresses under one key, `shared_key`, at every daemon.
A daemon stores its own containers with the allocation, and releases it with the last of them.

If a second daemon gets such a request, it asks the owner of the name, which tells it the allocation (`join`).
It stores this for its container. It answers the client when the owners of the addresses have confirmed them
for the key, as for any foreign address in use (`transfer.reclaim`). While containers at the owner use the
addresses, they stay there. Then they are transferred to a daemon that still has containers, so that the old
host can go.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable

from ring.ring import Peer
from weaveipam.core.protocol.effects import Durability, Persist, Reply, Step
from weaveipam.core.protocol.keys import kept_key, shared_key
from weaveipam.core.protocol.requests.allocation import Allocate, Collect
from weaveipam.core.protocol.values import Allocation
from weaveipam.core.requests.explain import text_of, why_unused
from weaveipam.core.state.allocation_table import AllocationTable
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.sticky_names import sticky_name_of
from weaveipam.core.transfer.waiting_clients import WaitingClient, WaitingClients


def key_for(request: Allocate) -> str:
    """The key under which a request's allocation is stored: its own, or that of its shared name."""
    name = sticky_name_of(request) if request.shared else ""
    return shared_key(name) if name else request.key


def existing_for(allocations: AllocationTable, request: Allocate) -> Allocation | None:
    """The allocation of a request's key, its own or a shared one, or else that kept for its name."""
    name = sticky_name_of(request)
    keys = (request.key, key_for(request), *([kept_key(name)] if name else []))
    return next((found for key in keys if (found := allocations.get(request.network, key))), None)


def attach(allocations: AllocationTable, allocation: Allocation, request: Allocate) -> Persist | None:
    """Record that a container uses a shared allocation. None: it is not shared, or nothing changes."""
    before = allocations.containers.get((allocation.network, allocation.key), ())
    boot = allocations.boots.get((allocation.network, allocation.key), "")
    if not allocation.shared or (request.key in before and request.boot in {"", boot}):
        return None
    allocations.remove(allocation)
    labelled = allocation._replace(labels=request.labels)
    allocations.add(labelled, request.boot or boot, tuple(dict.fromkeys((*before, request.key))))
    return Persist((allocations.record_of(labelled),), (), Durability.HOST)


def detach(allocations: AllocationTable, allocation: Allocation, gone: Collection[str]) -> Persist | None:
    """Remove containers from a shared allocation. None, and no change, if none or all would remain."""
    before = allocations.containers.get((allocation.network, allocation.key), ())
    left = tuple(key for key in before if key not in gone)
    if not left or left == before:
        return None
    allocations.share(allocation, left)
    return Persist((allocations.record_of(allocation),), (), Durability.HOST)


def has_others(allocations: AllocationTable, allocation: Allocation, request: Allocate) -> bool:
    """Whether other containers of this node use an allocation too."""
    return any(
        key != request.key for key in allocations.containers.get((allocation.network, allocation.key), ())
    )


def collected(allocations: AllocationTable, request: Collect) -> tuple[tuple[Allocation, ...], list[Persist]]:
    """The allocations that `Collect` releases, and the writes for shared ones that stay in use."""
    keep = frozenset(request.keep)
    unused: list[Allocation] = []
    steps: list[Persist] = []
    for allocation in allocations.starting_with(request.network, request.prefix):
        users = allocations.containers.get((allocation.network, allocation.key), (allocation.key,))
        gone = [user for user in users if user.startswith(request.prefix) and user not in keep]
        if len(gone) < len(users):
            left = detach(allocations, allocation, gone)
            steps += [] if left is None else [left]
        elif not allocation.waits:
            unused.append(allocation)
    return tuple(unused), steps


def join(
    local: LocalState, waiting: WaitingClients, asking: Iterable[WaitingClient], allocation: Allocation
) -> list[Step]:
    """
    Let the clients in `asking` share an allocation that another daemon has reported for their name.

    They get their answer once the owners of the addresses have confirmed them for the key here.
    """
    allocations = local.allocations
    joining = [
        client
        for client in asking
        if (client.request.network, key_for(client.request)) == (allocation.network, allocation.key)
    ]
    in_use = any(allocations.within(ring, addresses) for ring, addresses in allocation.ranges)
    if not allocation.shared or not joining or in_use:
        return []
    refusal = why_unused(local, allocation)
    if refusal is not None:
        refused = [client for client in joining if waiting.drop(client.request_id)]
        return [Reply(client.request_id, refusal) for client in refused]
    local.receive_allocation(allocation)
    return [*filter(None, (attach(allocations, allocation, client.request) for client in joining))]


def users_elsewhere(local: LocalState, allocation: Allocation) -> tuple[Peer, ...]:
    """The other daemons whose containers use the addresses of a name, sorted."""
    if not len(local.loans) or not allocation.name:
        return ()
    found = {
        lent.holder
        for ring, addresses in allocation.ranges
        for lent in local.loans.meeting(ring, addresses)
        if lent.loan.key == shared_key(allocation.name)
    }
    return tuple(sorted(found))


def why_elsewhere(allocation: Allocation, users: Iterable[Peer]) -> str:
    """The refusal for a name whose addresses are in use by containers elsewhere."""
    where = ", ".join(user.name for user in users)
    has = text_of(allocation)
    return f"name {allocation.name} has {has}, which containers at {where} use. Delete these first."
