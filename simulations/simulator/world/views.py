"""
Queries a simulated daemon with read-only requests, and converts the responses for the checkers and charts.

The queries go through `Machine.show`, so they do not affect the simulation. The main function is `view_of`,
which collects everything that a daemon reports into one `View`.

A *ring* is the map of address ownership for one network and IP family, and a `Run` is a contiguous range with
one owner in a ring.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

from ring.address import Range, blocks, union
from ring.ring import Run
from simulations.simulator.facts import Configuration, View
from simulations.simulator.pools import is_dual_stack, rings_of
from simulations.simulator.world.machine import Machine
from weaveipam.core.protocol import codec
from weaveipam.core.protocol.name_pools import is_name_pool
from weaveipam.core.protocol.records import LastResortRange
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
from weaveipam.core.state.last_resort import is_host_bound


def addresses_of(allocation: Allocation) -> tuple[tuple[RingId, Range], ...]:
    """Returns the addresses of an allocation as pairs of ring ID and range, as facts represent them."""
    return tuple(
        (RingId(allocation.network, assigned.family), assigned.range)
        for assigned in allocation.client_addresses
    )


def runs_of(machine: Machine, ring: RingId) -> tuple[Run, ...]:
    """Returns the runs in a daemon's copy of a ring, or none if the daemon belongs to no cluster."""
    response = machine.show(GetRing(ring))
    return response.runs if isinstance(response, RingView) else ()


def ranges_by_owner(machine: Machine, ring: RingId) -> dict[str, Sequence[Range]]:
    """Returns the separate ranges of each owner in a daemon's copy of a ring, by the owner's name."""
    ranges: dict[str, list[Range]] = {}
    for run in runs_of(machine, ring):
        ranges.setdefault(run.owner.name, []).append(run.range)
    return {owner: union(owned) for owner, owned in ranges.items()}


def count_cidrs(ranges: Iterable[Range]) -> int:
    """Returns the number of CIDRs that cover separate ranges, which is how many routes they need."""
    return sum(len([*blocks(part)]) for part in ranges)


def is_ready(machine: Machine) -> bool:
    """Returns whether a daemon reports that it is ready to serve requests."""
    response = machine.show(GetStatus())
    assert isinstance(response, Status)
    return response.ready


def pools_of(machine: Machine) -> tuple[Pool, ...]:
    """Returns the pools that a daemon knows."""
    response = machine.show(GetPools())
    assert isinstance(response, PoolList)
    return tuple(pool.pool for pool in response.pools)


def has_valid_ownership(machine: Machine) -> bool:
    """Returns whether the ownership that a daemon reports is valid, because it is ready or leaving."""
    response = machine.show(GetStatus())
    assert isinstance(response, Status)
    return response.ready or response.state == "leaving"


def members_of(machine: Machine) -> frozenset[str]:
    """Returns the names of all members in a daemon's gossip, in any state, including its own name."""
    response = machine.show(GetMembers())
    assert isinstance(response, MemberList)
    return frozenset(member.peer.name for member in response.members if member.is_in_gossip)


def alive_members_of(machine: Machine) -> frozenset[str]:
    """Returns the names of the members that a daemon considers alive or only suspects, including its own."""
    response = machine.show(GetMembers())
    assert isinstance(response, MemberList)
    return frozenset(it.peer.name for it in response.members if it.state < MemberState.DEAD)


def owned_by(machine: Machine, rings: tuple[RingId, ...]) -> Mapping[RingId, tuple[Run, ...]] | None:
    """Returns the runs that a daemon claims to own, by ring, or None if it is neither ready nor leaving."""
    if not has_valid_ownership(machine):
        return None
    return {
        ring: tuple(run for run in runs_of(machine, ring) if run.owner == machine.identity) for ring in rings
    }


def progress_of(machine: Machine, names: Iterable[str] = ()) -> DecisionProgress | None:
    """
    Returns the state of a daemon's consensus decisions, or None if it belongs to no cluster.

    The result also tells which identities of the members in `names` are removed.
    """
    response = machine.show(GetDecisionProgress(tuple(names)))
    return response if isinstance(response, DecisionProgress) else None


def _configuration_of(
    machine: Machine, pools: tuple[Pool, ...], names: Iterable[str]
) -> Configuration | None:
    progress, networks = progress_of(machine, names), machine.show(GetNetworks())
    if progress is None or not isinstance(networks, Networks):
        return None
    network_names = tuple(network.name for network in networks.networks)
    return Configuration(
        progress.number, progress.electors, pools, network_names, progress.removed, progress.closed
    )


def count_free_addresses(machine: Machine, request: Allocate) -> int | None:
    """
    Returns how many free addresses a daemon has for a request, or None if its counters cannot tell.

    The counters apply only to a plain request for any one address from pools that have a single family. They
    also do not reveal how close the daemon is to a pool's per-node limit, or whether another daemon has a
    lower address of a sequential pool.

    Quarantined addresses do not count, and the boot reserve counts only for containers. Until a daemon's disk
    is confirmed, nothing else counts.
    """
    status = machine.show(GetStatus(only_pools=()))
    if len(request.wants) != 1 or not (isinstance(status, Status) and status.ready):
        return None
    (want,) = request.wants
    if want.within or want.prefix_length is not None or want.family is not None or want.index is not None:
        return None
    if request.name or want.fallback or not want.pools:
        return None
    response = machine.show(GetPools())
    assert isinstance(response, PoolList)
    requested = [pool for pool in response.pools if pool.pool.name in want.pools]
    if any(_has_unreliable_counter(pool_use.pool) for pool_use in requested):
        return None
    enabled = [pool_use for pool_use in requested if not pool_use.pool.disabled]
    reserve = sum(use.boot_reserve for use in enabled) if is_host_bound(request) else 0
    ordinary = sum(use.free - use.boot_reserve - use.quarantined for use in enabled)
    return reserve + (ordinary if status.disk_confirmed else 0)


def _has_unreliable_counter(pool: Pool) -> bool:
    limited = pool.node_limit is not None or bool(pool.per_node)
    return is_dual_stack(pool) or limited or pool.order is Order.SEQUENTIAL


def _count_reserve_ranges(machine: Machine) -> int:
    stored = machine.disk.snapshot().records
    records = (codec.decode_record(data) for key, data in stored.items() if key.kind == "LastResortRange")
    return sum(isinstance(it, LastResortRange) and it.quarantined_at is None for it in records)


def view_of(machine: Machine, rings: tuple[RingId, ...], ended: Iterable[str] = ()) -> View:
    """
    Returns the complete state that a daemon reports.

    Args:
        machine: The daemon's host.
        rings: The rings to query, in addition to those of the internal pools that index sticky names.
        ended: The names of the daemons whose removals the configuration should list.
    """
    status = machine.show(GetStatus())
    members = machine.show(GetMembers())
    listing = machine.show(GetAllocations())
    assert isinstance(status, Status)
    assert isinstance(members, MemberList)
    counted = [pool for pool in status.pools if not is_name_pool(pool.pool)]
    for_names = rings_of(use.pool for use in status.pools if is_name_pool(use.pool))
    alive = [member for member in members.members if member.state is MemberState.ALIVE]
    profiles = {member.peer.name: member.profile for member in alive if member.profile}
    allocations = listing.allocations if isinstance(listing, Allocations) else ()
    pools = tuple(pool.pool for pool in status.pools)
    return View(
        identity=machine.identity,
        serving=status.ready or status.state == "leaving",
        rings={ring: runs_of(machine, ring) for ring in sorted({*rings, *for_names})},
        free={pool.pool.name: pool.free for pool in status.pools},
        used={pool.pool.name: pool.used for pool in status.pools},
        size=sum(pool_use.size for pool_use in counted),
        unreachable=sum(pool_use.unreachable for pool_use in counted),
        keys=frozenset(allocation.key for allocation in allocations if not allocation.is_idle),
        alive=frozenset(member.peer.name for member in alive),
        outgoing=status.outgoing,
        conflicts=status.conflicts,
        duplicates=status.duplicates,
        foreign=status.foreign,
        unadopted=status.unprotected,
        lent=status.lent,
        boot_reserves=_count_reserve_ranges(machine),
        withheld=sum(pool_use.withheld for pool_use in counted),
        reserved=sum(pool_use.reserved for pool_use in counted),
        pools=pools,
        cooling=frozenset(pool.pool.name for pool in status.pools if pool.cooling),
        set_aside=frozenset(use.pool.name for use in status.pools if use.boot_reserve or use.quarantined),
        profiles=profiles,
        node_labels=machine.settings.allocation.node_labels,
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
