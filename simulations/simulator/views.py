"""What daemons show: answers to read-only requests, in the form that facts and samples need."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from ring.address import Range
from ring.ring import Run
from simulations.simulator.facts import Configuration, View
from simulations.simulator.machine import Machine
from simulations.simulator.pools import is_mixed, rings_of
from weaveipam.core.protocol.name_pools import is_for_names
from weaveipam.core.protocol.requests.allocation import Allocate, Allocations, GetAllocations
from weaveipam.core.protocol.requests.membership import DecisionProgress, GetDecisionProgress
from weaveipam.core.protocol.requests.pools import GetNetworks, GetPools, Networks, PoolList
from weaveipam.core.protocol.requests.status import (
    GetMembers,
    GetRing,
    GetStatus,
    MemberList,
    RingView,
    Status,
)
from weaveipam.core.protocol.values import Allocation, MemberState, Order, Pool, RingId


def addresses_of(allocation: Allocation) -> tuple[tuple[RingId, Range], ...]:
    """The addresses of an allocation, in the form that facts use."""
    return tuple(
        (RingId(allocation.network, assigned.family), assigned.range) for assigned in allocation.given
    )


def runs_of(machine: Machine, ring: RingId) -> tuple[Run, ...]:
    """The runs that a daemon shows; empty while it belongs to no cluster."""
    response = machine.show(GetRing(ring))
    return response.runs if isinstance(response, RingView) else ()


def is_ready(machine: Machine) -> bool:
    """Whether a daemon says that it serves."""
    response = machine.show(GetStatus())
    assert isinstance(response, Status)
    return response.ready


def pools_of(machine: Machine) -> tuple[Pool, ...]:
    """The pools that a daemon shows."""
    response = machine.show(GetPools())
    assert isinstance(response, PoolList)
    return tuple(pool.pool for pool in response.pools)


def owns(machine: Machine) -> bool:
    """Whether a daemon confirms the ownership that it shows: it serves, or is leaving."""
    response = machine.show(GetStatus())
    assert isinstance(response, Status)
    return response.ready or response.state == "leaving"


def members_of(machine: Machine) -> frozenset[str]:
    """The names of all members that a daemon knows, in whatever state, itself included."""
    response = machine.show(GetMembers())
    assert isinstance(response, MemberList)
    return frozenset(member.peer.name for member in response.members)


def owned_by(machine: Machine, rings: tuple[RingId, ...]) -> Mapping[RingId, tuple[Run, ...]] | None:
    """The runs that a daemon shows as its own, by ring; None while it does not serve."""
    if not owns(machine):
        return None
    return {ring: tuple(run for run in runs_of(machine, ring) if run.owner == machine.life) for ring in rings}


def progress_of(machine: Machine, names: Iterable[str] = ()) -> DecisionProgress | None:
    """What a daemon shows of decisions, and of the removals of some daemons; None without a cluster."""
    response = machine.show(GetDecisionProgress(tuple(names)))
    return response if isinstance(response, DecisionProgress) else None


def _configuration_of(
    machine: Machine, pools: tuple[Pool, ...], names: Iterable[str]
) -> Configuration | None:
    progress, networks = progress_of(machine, names), machine.show(GetNetworks())
    if progress is None or not isinstance(networks, Networks):
        return None
    shown = tuple(network.name for network in networks.networks)
    return Configuration(progress.number, progress.electors, pools, shown, progress.removed, progress.closed)


def free_for(machine: Machine, request: Allocate) -> int | None:
    """
    Free addresses that a daemon shows for a request for any one address; None: it does not show that.

    It shows none for other requests and for pools of both families. Nor does it show how near it is to a
    pool's limit, or whether other daemons have a lower address of a pool with sequential allocation.
    """
    if len(request.wants) != 1 or not is_ready(machine):
        return None
    (want,) = request.wants
    if want.within or want.prefix_length is not None or want.family is not None or want.index is not None:
        return None
    if request.name or want.fallback or not want.pools:
        return None
    response = machine.show(GetPools())
    assert isinstance(response, PoolList)
    asked = [pool for pool in response.pools if pool.pool.name in want.pools]
    return (
        None
        if any(_is_hidden(pool_use.pool) for pool_use in asked)
        else sum(pool_use.free for pool_use in asked if not pool_use.pool.disabled)
    )


def _is_hidden(pool: Pool) -> bool:
    limited = pool.node_limit is not None or bool(pool.per_node)
    return is_mixed(pool) or limited or pool.order is Order.SEQUENTIAL


def view_of(machine: Machine, rings: tuple[RingId, ...], ended: Iterable[str] = ()) -> View:
    """
    Everything that a daemon shows: of these rings, and of those that it has for names.

    Its configuration has the removals of the daemons that `ended` names.
    """
    status = machine.show(GetStatus())
    members = machine.show(GetMembers())
    leases = machine.show(GetAllocations())
    assert isinstance(status, Status)
    assert isinstance(members, MemberList)
    counted = [pool for pool in status.pools if not is_for_names(pool.pool)]
    for_names = rings_of(use.pool for use in status.pools if is_for_names(use.pool))
    alive = [member for member in members.members if member.state is MemberState.ALIVE]
    profiles = {member.peer.name: member.profile for member in alive if member.profile}
    allocations = leases.allocations if isinstance(leases, Allocations) else ()
    pools = tuple(pool.pool for pool in status.pools)
    return View(
        life=machine.life,
        serving=status.ready or status.state == "leaving",
        rings={ring: runs_of(machine, ring) for ring in sorted({*rings, *for_names})},
        free={pool.pool.name: pool.free for pool in status.pools},
        used={pool.pool.name: pool.used for pool in status.pools},
        size=sum(pool_use.size for pool_use in counted),
        unreachable=sum(pool_use.unreachable for pool_use in counted),
        keys=frozenset(allocation.key for allocation in allocations if not allocation.waits),
        alive=frozenset(member.peer.name for member in alive),
        outgoing=status.outgoing,
        conflicts=status.conflicts,
        twice=status.twice,
        foreign=status.foreign,
        unadopted=status.unadopted,
        lent=status.lent,
        withheld=sum(pool_use.withheld for pool_use in counted),
        reserved=sum(pool_use.reserved for pool_use in counted),
        pools=pools,
        cooling=frozenset(pool.pool.name for pool in status.pools if pool.cooling),
        profiles=profiles,
        configuration=_configuration_of(machine, pools, ended),
        names=frozenset(
            (allocation.network, allocation.name) for allocation in allocations if allocation.name
        ),
        durable=frozenset(
            (addresses_of(allocation), allocation.key)
            for allocation in allocations
            if allocation.durable
            and not allocation.ttl_s
            and (allocation.cluster_wide or not allocation.name)
        ),
    )
