"""
Manages addresses that several containers use at once, such as a virtual machine's during live migration.

The containers request the same sticky name, and every daemon stores the addresses under the same key,
`shared_key`. Each daemon records which of its own containers use the allocation, and releases the allocation
when the last of them is deleted.

When a container on a second node requests the name, its daemon asks the owner of the name, which replies with
the allocation. The daemon stores a copy (see `join`). It responds to the client once the owners of the
addresses have confirmed that the key may use them, as it does for any address that another daemon owns (see
`transfer.reclaim`).

The owner keeps the addresses for as long as its own containers use them. After that, they are transferred to
a daemon that still has containers, so that the old host can be decommissioned.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable

from ring.ring import Peer
from weaveipam.core.protocol.effects import Durability, Persist, Reply, Step
from weaveipam.core.protocol.keys import idle_name_key, shared_key
from weaveipam.core.protocol.requests.allocation import Allocate, Collect
from weaveipam.core.protocol.values import Allocation
from weaveipam.core.protocol.wording import USED_ELSEWHERE_ADVICE
from weaveipam.core.requests.explain import format_allocation, why_over_node_limit
from weaveipam.core.state.allocation_table import AllocationTable
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.sticky_names import sticky_name_of
from weaveipam.core.transfer.waiting_clients import WaitingClient, WaitingClients


def key_for(request: Allocate) -> str:
    """Returns the key under which a request's allocation is stored: its own, or its name's shared key."""
    name = sticky_name_of(request) if request.shared else ""
    return shared_key(name) if name else request.key


def existing_for(allocations: AllocationTable, request: Allocate) -> Allocation | None:
    """
    Returns the existing allocation for a request, or None.

    It tries the request's own key, then the shared key, and finally the internal key under which a sticky
    name keeps its addresses while no container uses them.
    """
    name = sticky_name_of(request)
    keys = (request.key, key_for(request), *([idle_name_key(name)] if name else []))
    return next((allocation for key in keys if (allocation := allocations.get(request.network, key))), None)


def attach(allocations: AllocationTable, allocation: Allocation, request: Allocate) -> Persist | None:
    """Records that a container uses a shared allocation. Returns None if it is not shared or is unchanged."""
    before = allocations.containers.get((allocation.network, allocation.key), ())
    boot = allocations.boots.get((allocation.network, allocation.key), "")
    if not allocation.shared or (request.key in before and request.boot in {"", boot}):
        return None
    allocations.remove(allocation)
    labelled = allocation._replace(labels=request.labels)
    allocations.add(labelled, request.boot or boot, tuple(dict.fromkeys((*before, request.key))))
    return Persist((allocations.record_of(labelled),), (), Durability.HOST)


def detach(allocations: AllocationTable, allocation: Allocation, gone: Collection[str]) -> Persist | None:
    """
    Removes the containers in `gone` from a shared allocation.

    Changes nothing and returns None if no container would remain, or if none would be removed.
    """
    before = allocations.containers.get((allocation.network, allocation.key), ())
    remaining = tuple(key for key in before if key not in gone)
    if not remaining or remaining == before:
        return None
    allocations.share(allocation, remaining)
    return Persist((allocations.record_of(allocation),), (), Durability.HOST)


def has_other_containers(allocations: AllocationTable, allocation: Allocation, request: Allocate) -> bool:
    """Returns whether containers on this node other than the requesting one use an allocation."""
    return any(
        key != request.key for key in allocations.containers.get((allocation.network, allocation.key), ())
    )


def collect(allocations: AllocationTable, request: Collect) -> tuple[tuple[Allocation, ...], list[Persist]]:
    """
    Performs garbage collection for a `Collect` request, taking shared allocations into account.

    Returns:
        The allocations to release, and the writes for the shared allocations that have lost some of their
        containers but remain in use.
    """
    keep = frozenset(request.keep)
    unused: list[Allocation] = []
    steps: list[Persist] = []
    for allocation in allocations.starting_with(request.network, request.prefix):
        users = allocations.containers.get((allocation.network, allocation.key), (allocation.key,))
        gone = [user for user in users if user.startswith(request.prefix) and user not in keep]
        if len(gone) < len(users):
            write = detach(allocations, allocation, gone)
            if write is not None:
                steps.append(write)
        elif not allocation.is_idle:
            unused.append(allocation)
    return tuple(unused), steps


def join(
    local: LocalState, waiting: WaitingClients, clients: Iterable[WaitingClient], allocation: Allocation
) -> list[Step]:
    """
    Attaches the clients in `clients` to a shared allocation that another daemon has reported for their name.

    The clients get their response later, once the owners of the addresses have confirmed them for the key.
    """
    allocations = local.allocations
    joining = [
        client
        for client in clients
        if (client.request.network, key_for(client.request)) == (allocation.network, allocation.key)
    ]
    in_use = any(allocations.within(ring, addresses) for ring, addresses in allocation.ranges)
    if not allocation.shared or not joining or in_use:
        return []
    refusal = why_over_node_limit(local, allocation)
    if refusal is not None:
        refused = [client for client in joining if waiting.drop(client.request_id)]
        return [Reply(client.request_id, refusal) for client in refused]
    local.receive_allocation(allocation)
    return [*filter(None, (attach(allocations, allocation, client.request) for client in joining))]


def users_elsewhere(local: LocalState, allocation: Allocation) -> tuple[Peer, ...]:
    """Returns the other daemons whose containers share the addresses of a name, in sorted order."""
    if not len(local.loans) or not allocation.name:
        return ()
    daemons = {
        lent.holder
        for ring, addresses in allocation.ranges
        for lent in local.loans.meeting(ring, addresses)
        if lent.loan.key == shared_key(allocation.name)
    }
    return tuple(sorted(daemons))


def why_used_elsewhere(allocation: Allocation, users: Iterable[Peer]) -> str:
    """Returns the error message for a name whose addresses are in use by containers on other nodes."""
    where = ", ".join(user.name for user in users)
    addresses = format_allocation(allocation)
    return (
        f"name {allocation.name} has {addresses}, which containers at {where} use. {USED_ELSEWHERE_ADVICE}."
    )
