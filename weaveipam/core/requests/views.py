"""Builds the read-only views of pools, networks, rings and allocations that clients query."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from itertools import chain

from ring.address import Family, format_address
from ring.ring import Peer
from weaveipam.core.protocol.name_pools import is_automatic, is_name_pool
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.requests.allocation import Lookup, LookupResult
from weaveipam.core.protocol.requests.pools import NetworkView, PoolUse
from weaveipam.core.protocol.requests.remote import PoolCount
from weaveipam.core.protocol.requests.status import GetRing, RingView
from weaveipam.core.protocol.values import MemberBlock, Pool, RingId
from weaveipam.core.protocol.wording import listed
from weaveipam.core.requests.pool_choice import LIST_POOLS_HINT, in_no_pool
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.node_blocks import block_size, blocks_of, pod_subnet, ranges_of
from weaveipam.core.state.pools import PoolSlice
from weaveipam.core.transfer.refill import refill_below

_NO_COUNT = PoolCount("", Family.V4, 0, 0, 0, 0, 0)


def pool_uses(
    local: LocalState, reachable: Collection[Peer], names: Iterable[str] | None = None
) -> tuple[PoolUse, ...]:
    """
    Returns the usage of all pools, or of those in `names`, sorted by name.

    The cost is linear in the number of ring entries in those pools.
    """
    foreign, pools = _count_foreign(local), local.pools
    selected_pools = pools if names is None else (pools[name] for name in sorted(names) if name in pools)
    return tuple(_pool_use(local, pool, reachable, foreign) for pool in selected_pools)


def pool_counts(
    local: LocalState, names: Iterable[str] | None = None, *, all_pools: bool
) -> tuple[PoolCount, ...]:
    """
    Counts this daemon's addresses in all pools, or in those in `names`, sorted by pool and family.

    The hidden pools for sticky names are omitted. So are pools in which this daemon owns nothing, unless
    `all_pools` is set.
    """
    foreign = _count_foreign(local)
    counts: dict[tuple[str, Family], PoolCount] = {}
    for pool_slice in local.pools.spaces if names is None else chain(*map(local.pools.slices_of, names)):
        pool_space = local.pools.spaces[pool_slice]
        if not (pool_space.owned or all_pools) or is_automatic(local.pools[pool_slice.pool]):
            continue
        key = pool_slice.pool, pool_slice.ring.family
        before = counts.get(key, _NO_COUNT)
        counts[key] = PoolCount(
            *key,
            size=before.size + pool_space.size,
            owned=before.owned + pool_space.owned,
            used=before.used + pool_space.used - foreign.get(pool_slice, 0),
            cooling=before.cooling + pool_space.space.cooling_count,
            free=before.free + (0 if pool_slice.reserved else pool_space.space.free_count),
            reserved=before.reserved + (pool_space.size if pool_slice.reserved else 0),
            refill_below=max(before.refill_below, refill_below(local, pool_slice)),
        )
    return tuple(counts[key] for key in sorted(counts))


def networks(names: Iterable[str], uses: Collection[PoolUse]) -> tuple[NetworkView, ...]:
    """Returns a view of each of the named networks, with totals over its pools."""
    uses_by_network: dict[str, list[PoolUse]] = {}
    for use in uses:
        uses_by_network.setdefault(use.pool.network, []).append(use)
    return tuple(_network_view(name, uses_by_network.get(name, ())) for name in names)


def _network_view(name: str, uses: Collection[PoolUse]) -> NetworkView:
    names = tuple(use.pool.name for use in uses if not is_automatic(use.pool))
    uses = [use for use in uses if not is_name_pool(use.pool)]
    return NetworkView(
        name,
        pools=names,
        rings=tuple(
            sorted({RingId(name, addresses.family) for use in uses for addresses in use.pool.ranges})
        ),
        size=sum(use.size for use in uses),
        owned=sum(use.owned for use in uses),
        used=sum(use.used for use in uses),
    )


def ring_view(local: LocalState, query: GetRing) -> RingView | Refusal:
    """Returns the entries of one ring, or a `Refusal` if the network has no pool of that family."""
    if query.ring not in local.pools.rings():
        network, family = query.ring
        detail = f"network {network} has no IPv{int(family)} pools. {LIST_POOLS_HINT}"
        return Refusal(Reason.NOT_FOUND, detail)
    return RingView(query.ring, tuple(local.rings[query.ring]))


def lookup(local: LocalState, me: Peer, query: Lookup, now: float) -> LookupResult | Refusal:
    """Looks up the allocation of a key on this node, or the owner and local allocation of an address."""
    if query.key is not None:
        allocation = local.allocations.get(query.network, query.key)
        if allocation is None:
            return Refusal(Reason.NOT_FOUND, f"key {query.key} holds no address at this daemon")
        return LookupResult(
            allocation,
            me,
            allocation.addresses[0].pool,
            local.allocations.expirations.left_s(allocation, now),
        )
    if query.address is None:
        return Refusal(Reason.INVALID, "a lookup needs a key or an address")
    family, address = query.address
    if not 0 <= address < family.size:
        return Refusal(Reason.INVALID, f"{address} is not an IPv{int(family)} address")
    ring = RingId(query.network, family)
    pool_range = local.pools.range_at(ring, address)
    if pool_range is None:
        return Refusal(Reason.NOT_FOUND, _in_no_pool(local, ring, address))
    run = local.rings[ring].at(address)
    owner = None if run is None else run.owner
    allocation = local.allocations.at(ring, address)
    left_s = None if allocation is None else local.allocations.expirations.left_s(allocation, now)
    return LookupResult(allocation, owner, pool_range[0], left_s)


def _in_no_pool(local: LocalState, ring: RingId, address: int) -> str:
    """Explains that no pool of a network contains an address, and lists the networks in which a pool does."""
    text = format_address(ring.family, address)
    others = [
        other.network
        for other in local.pools.rings()
        if other.family is ring.family and local.pools.range_at(other, address) is not None
    ]
    if not others:
        return in_no_pool(text, ring.network)
    elsewhere = f"but in one of network {listed(others)}. Specify that network"
    return f"{text} is in no pool of network {ring.network}, {elsewhere}"


def _pool_use(
    local: LocalState, pool: Pool, reachable: Collection[Peer], foreign: Mapping[PoolSlice, int]
) -> PoolUse:
    slices = local.pools.slices_of(pool.name)
    spaces = [local.pools.spaces[pool_slice] for pool_slice in slices]
    free = {pool_slice: local.pools.spaces[pool_slice].space.free_count for pool_slice in slices}
    owned = sum(space.owned for space in spaces)
    used = sum(space.used for space in spaces) - sum(foreign.get(pool_slice, 0) for pool_slice in slices)
    cooling = sum(space.space.cooling_count for space in spaces)
    last_resort = [(local.last_resort.of(local.pools, it), local.pools.spaces[it].space) for it in slices]
    return PoolUse(
        pool,
        size=sum(space.size for space in spaces),
        owned=owned,
        used=used,
        cooling=cooling,
        unreachable=sum(_count_unreachable(local, pool_slice, reachable) for pool_slice in slices),
        withheld=owned - used - cooling - sum(free.values()),
        reserved=sum(free[pool_slice] for pool_slice in slices if pool_slice.reserved),
        parent=local.pools.parent(pool.name),
        blocks=_member_blocks(local, pool),
        spare=sum(
            _count_spare(local, pool_slice)
            for pool_slice in slices
            if pool.per_node and not pool_slice.reserved
        ),
        boot_reserve=sum(space.free_within(part) for ranges, space in last_resort for part in ranges.reserve),
        quarantined=sum(
            space.free_within(part) for ranges, space in last_resort for part in ranges.quarantined
        ),
    )


def _count_unreachable(local: LocalState, pool_slice: PoolSlice, reachable: Collection[Peer]) -> int:
    """Counts the addresses in a pool slice that no client can get, because their holder is down."""
    if local.service_guard.is_exclusive(local.pools[pool_slice.pool]):
        return 0
    return sum(
        run.size
        for addresses in local.pools.spaces[pool_slice].assignable
        for run in local.rings[pool_slice.ring].within(addresses)
        if local.current_holder(run) not in reachable
    )


def _member_blocks(local: LocalState, pool: Pool) -> tuple[MemberBlock, ...]:
    """Returns the members' blocks in a pool with `per_node`."""
    blocks = (
        MemberBlock(peer, node_block.family, block)
        for node_block in pool.per_node
        for peer, block in blocks_of(
            local.rings[RingId(pool.network, node_block.family)],
            ranges_of(pool, node_block.family),
            block_size(pool, node_block.family),
        ).items()
    )
    return tuple(sorted(blocks, key=lambda block: (block.family, block.range)))


def _count_spare(local: LocalState, pool_slice: PoolSlice) -> int:
    """Counts the free addresses of a `per_node` pool outside the usable part of this node's block."""
    pool, space = local.pools[pool_slice.pool], local.pools.spaces[pool_slice].space
    subnets = (
        pod_subnet(block.range, node_block)
        for node_block in pool.per_node
        for block in _member_blocks(local, pool)
        if block.peer == local.me and node_block.family is block.family is pool_slice.ring.family
    )
    return space.free_count - sum(space.free_within(subnet.usable) for subnet in subnets)


def _count_foreign(local: LocalState) -> dict[PoolSlice, int]:
    """Returns, for each pool slice, the number of addresses that are allocated here but owned by others."""
    counts: dict[PoolSlice, int] = {}
    for loan, _ in local.foreign.loans(local.rings):
        for pool_slice, overlap in local.pools.areas_in(loan.ring, loan.range):
            counts[pool_slice] = counts.get(pool_slice, 0) + overlap.size
    return counts
