"""
Generates the random pool changes of a simulated operator: create, grow, shrink, disable, enable and delete.

All new pools take their ranges from one short list, `STOCK`. Addresses that one pool gives up therefore soon
belong to another, which is when an outdated owner could cause duplicate IPs.

Pools in the network `NESTED` also have a *prefix kind*, such as `aggregate`. The kinds determine which pools
can be nested inside which others.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from random import Random

from ring.address import Range, parse_range, subtract
from simulations.simulator.pools import rings_of
from simulations.simulator.workloads.policies import random_policies, trim_reservations
from simulations.simulator.world.world import World
from weaveipam.config.pools import parse_pool
from weaveipam.core.protocol.name_pools import is_name_pool
from weaveipam.core.protocol.nesting import PARENTS, PrefixKind
from weaveipam.core.protocol.requests.allocation import Allocate, Want
from weaveipam.core.protocol.requests.pools import ChangePool
from weaveipam.core.protocol.values import Allocation, Order, Pool, PoolRange

NAMES = ("amber", "coral", "ivory", "olive")
"""The names of the pools that the operator creates."""
STOCK = {
    "default": ("10.50.0.0/28", "10.50.0.16/29", "10.50.0.24-10.50.0.39", "fd00:50::/124"),
    "red": ("10.50.0.0/28", "10.50.0.16/28"),
    "nest": (
        "10.50.0.0/26",
        "10.50.0.0/27",
        "10.50.0.32/27",
        "10.50.0.0/28",
        "10.50.0.32/28",
        "10.50.0.8/29",
    ),
}
"""The ranges that are available for new pools, by network. Each network is a separate address space."""
NESTED = "nest"
"""The network whose pools have prefix kinds, and are nested if their random kinds allow it."""
OWN_POOL_CHANCE = 0.8
"""The probability of choosing only among the operator's own pools, if there are any, for a change."""
DRAIN_CHANCE = 0.4
"""The probability that a change waits until the addresses that it removes have been released."""
WAITS_S = (0.5, 3.0, 10.0)
"""The possible timeouts of a change."""
FREE_BLOCK_CHANCE = 0.3
"""
The probability that a change is accompanied by a request for a new pool in a free block of another pool.
"""
DELETE_NETWORK_CHANCE = 0.1
"""
The probability that a change is accompanied by an attempt to delete a network, which may still have pools.
"""
POOL_SIZE_MIN = 2
"""The size of the smallest pool that is created in a free block."""
MANY_POOLS = 3
"""The number of operator-created pools at which new pools become rare."""


_KINDS = (*(PrefixKind.AGGREGATE.value,) * 3, *(kind.value for kind in PrefixKind))
"""The prefix kinds to choose from. Aggregates are favoured, because every other kind needs a parent."""


def _stock_ranges(network: str) -> list[PoolRange]:
    pieces = []
    for text in STOCK[network]:
        family, addresses = parse_range(text)
        pieces.append(PoolRange(family, addresses, family.bits))
    return pieces


def _pool(name: str, network: str, pieces: Sequence[PoolRange]) -> Pool:
    return Pool(name, network, tuple(sorted(pieces, key=lambda piece: (piece.family, piece.range))))


RINGS = rings_of(_pool(network, network, _stock_ranges(network)) for network in STOCK)
"""The IDs of all rings that can contain addresses from `STOCK`."""


def random_change(
    pools: Sequence[Pool], rng: Random, *, name: str = "", policies: bool = False
) -> ChangePool:
    """
    Returns a random request to create, change or delete a pool.

    Args:
        pools: The existing pools.
        rng: The source of randomness.
        name: The name of the pool, or empty to choose one at random.
        policies: Whether a new pool gets random policies.
    """
    pools = [pool for pool in pools if not is_name_pool(pool)]
    own = [pool for pool in pools if pool.name in NAMES]
    unused_names = [name for name in NAMES if name not in {pool.name for pool in pools}]
    if not name:
        creates = not own or (unused_names and rng.random() < (1 / 3 if len(own) < MANY_POOLS else 0.1))
        candidates = own if own and rng.random() < OWN_POOL_CHANCE else list(pools)
        name = rng.choice(unused_names) if creates or not candidates else rng.choice(candidates).name
    base = next((pool for pool in pools if pool.name == name), None)
    new_definition = _random_pool(name, rng) if base is None else rng.choice(CHANGES)(base, rng)
    if base is None and new_definition is not None and policies:
        new_definition = random_policies(new_definition, rng)
    return ChangePool(
        name, base, new_definition, drain=rng.random() < DRAIN_CHANCE, wait_s=rng.choice(WAITS_S)
    )


def new_pool(world: World, name: str, addresses: str) -> ChangePool:
    """Returns a request to create a manual pool with one range, and adds its ring to the observed rings."""
    new_definition = parse_pool({"name": name, "ranges": [addresses], "manual": True})
    world.rings = tuple(sorted({*world.rings, *rings_of([new_definition])}))
    return ChangePool(name, None, new_definition)


def random_block_request(pools: Sequence[Pool], rng: Random) -> Allocate | None:
    """Returns a dry-run request that finds a free block for a nested pool, or None if none can be created."""
    unused_names = [name for name in NAMES if name not in {pool.name for pool in pools}]
    parents = [
        (pool.name, addresses)
        for pool in pools
        for addresses in pool.ranges
        if pool.kind in PARENTS[PrefixKind.POOL] and addresses.range.size > POOL_SIZE_MIN
    ]
    if not parents or not unused_names:
        return None
    parent, pool_range = rng.choice(parents)
    # Halve the parent's size a random number of times, but not below `POOL_SIZE_MIN`.
    size = pool_range.range.size >> rng.randint(1, (pool_range.range.size // POOL_SIZE_MIN).bit_length() - 1)
    want = Want(
        pool_range.family,
        (parent,),
        prefix_length=pool_range.family.bits - size.bit_length() + 1,
        kind=PrefixKind.POOL,
    )
    return Allocate(rng.choice(unused_names), NESTED, (want,), dry_run=True)


def pool_of_block(allocation: Allocation) -> ChangePool:
    """Returns a request to create a pool in an allocated block, named after the allocation's key."""
    pieces = [
        PoolRange(address.family, address.range, address.family.bits) for address in allocation.addresses
    ]
    pool = replace(_pool(allocation.key, allocation.network, pieces), kind=PrefixKind.POOL.value)
    return ChangePool(pool.name, None, pool)


def _random_pool(name: str, rng: Random) -> Pool:
    """
    Returns a new pool with one or two ranges from the stock, which other pools may already use.

    A pool with a prefix kind has exactly one range.
    """
    network = rng.choice(list(STOCK))
    first = rng.choice(_stock_ranges(network))
    if network == NESTED:
        return replace(_pool(name, network, [first]), kind=rng.choice(_KINDS))
    others = [piece for piece in _stock_ranges(network) if piece.family is first.family and piece != first]
    return _pool(name, network, [first, *rng.sample(others, min(len(others), rng.randint(0, 1)))])


def _grow(pool: Pool, rng: Random) -> Pool:
    """Returns the pool with one more range from the stock. A pool with a prefix kind is moved instead."""
    if pool.kind:
        return _with_ranges(pool, [rng.choice(_stock_ranges(pool.network))])
    family = pool.ranges[0].family
    pieces = (
        [piece for piece in _stock_ranges(pool.network) if piece.family is family]
        if pool.network in STOCK
        else []
    )
    existing = [addresses.range for addresses in pool.ranges]
    candidates = [piece for piece in pieces if subtract((piece.range,), existing) == (piece.range,)]
    return _with_ranges(pool, [*pool.ranges, rng.choice(candidates)]) if candidates else pool


def _shrink(pool: Pool, rng: Random) -> Pool:
    """Returns the pool without one of its ranges, or without half of one."""
    index = rng.randrange(len(pool.ranges))
    pool_range = pool.ranges[index]
    others = [*pool.ranges[:index], *pool.ranges[index + 1 :]]
    if pool_range.range.size == 1 or (others and rng.random() < 1 / 2):
        return _with_ranges(pool, others or [pool_range])
    middle = pool_range.range.start + pool_range.range.size // 2
    half = rng.choice((Range(pool_range.range.start, middle), Range(middle, pool_range.range.stop)))
    excluded = tuple(overlap for addresses in pool_range.excluded if (overlap := addresses.meet(half)))
    return _with_ranges(pool, [*others, replace(pool_range, range=half, gateway=None, excluded=excluded)])


def _toggle_exclusion(pool: Pool, rng: Random) -> Pool:
    """Returns the pool with an exclusion added to a random range, or with that range's exclusions gone."""
    index = rng.randrange(len(pool.ranges))
    pool_range = pool.ranges[index]
    address = rng.randrange(pool_range.range.start, pool_range.range.stop)
    excluded = () if pool_range.excluded else (Range(address, address + 1),)
    others = [*pool.ranges[:index], *pool.ranges[index + 1 :]]
    return _with_ranges(pool, [*others, replace(pool_range, gateway=None, excluded=excluded)])


def _with_ranges(pool: Pool, ranges: Sequence[PoolRange]) -> Pool:
    return trim_reservations(replace(pool, ranges=_pool(pool.name, pool.network, ranges).ranges))


def _toggle_disabled(pool: Pool, _rng: Random) -> Pool:
    """Returns the pool disabled if it was enabled, and enabled otherwise."""
    return replace(pool, disabled=not pool.disabled)


def _toggle_order(pool: Pool, _rng: Random) -> Pool:
    """Returns the pool with sequential allocation toggled. A sequential pool cannot have a `block_size`."""
    if pool.order is Order.SEQUENTIAL:
        return replace(pool, order=Order.SPREAD)
    return replace(pool, order=Order.SEQUENTIAL, block_size=())


def _delete(_pool: Pool, _rng: Random) -> None:
    """Returns None, which deletes the pool."""


CHANGES: tuple[Callable[[Pool, Random], Pool | None], ...] = (
    _grow,
    _grow,
    _shrink,
    _shrink,
    _toggle_exclusion,
    _toggle_disabled,
    _toggle_order,
    _delete,
    _delete,
)
"""The possible changes of an existing pool. Those that are listed twice are twice as likely."""
