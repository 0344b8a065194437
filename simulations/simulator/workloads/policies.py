"""
Generates random pool policies, and random requests that exercise them.

Policies are the settings that determine which client gets which address: selectors, reservations,
pre-allocations, limits, cooldowns and the allocation order. A request consists of `Want`s, each of which asks
for one address or block.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import replace
from random import Random
from typing import NamedTuple

from ring.address import Family, Range, subtract, union
from weaveipam.config.ranges import apply_limit
from weaveipam.core.protocol.nesting import PrefixKind
from weaveipam.core.protocol.refusals import Cause
from weaveipam.core.protocol.requests import Refusal, Response
from weaveipam.core.protocol.requests.allocation import (
    NO_GATEWAYS,
    NOBODY,
    Allocate,
    Allocated,
    Gateways,
    Subject,
    Want,
)
from weaveipam.core.protocol.selectors import parse_selector
from weaveipam.core.protocol.values import (
    DEFAULT_NETWORK,
    NAD_NAMESPACE_LABEL,
    Order,
    Pool,
    PoolRange,
    Preallocation,
)

POLICIES_CHANCE = 1 / 3
"""The probability that the pools of a run have policies."""
NOT_FOR_PODS_CHANCE = 1 / 4
"""The probability, in a run with policies, that all pools but the first serve pods only on request."""
RESTRICTED_CHANCE = 1 / 3
"""The probability, in a run with policies, that selectors also apply to pods that request a pool by name."""
DERIVED_CHANCE = 1 / 2
"""
The probability, in a run with policies, that all pools but the first are marked as derived.

The controller derives such pools from Multus NetworkAttachmentDefinitions (NADs).
"""
NAMES = ("vm1", "vm2", "vm3", "vm4")
"""The names for which pools can have pre-allocated addresses."""
RANGED_NAMES = NAMES[2:]
"""The names whose clients request a range, which may or may not contain their pre-allocated address."""
RESERVED_DIVISOR = 8
"""The divisor that limits both the reserved and the pre-allocated addresses to a fraction of a range."""
COOLDOWNS_S = (0, 1, 3)
"""
The possible cooldowns of a pool. They never exceed the daemons' default, which the final checks wait for.
"""
NODE_LIMITS = (3, 8, 20)
"""The possible values of a pool's `node_limit`."""
Labels = tuple[tuple[str, str], ...]


def random_node_labels(rng: Random) -> tuple[Labels, ...]:
    """Returns random zone labels, which are assigned to the machines in turn."""
    zones = rng.choice(("ab", "aab", "abc"))
    return tuple((("zone", zone),) for zone in zones)


def random_policies(pool: Pool, rng: Random) -> Pool:
    """Returns a copy of a pool with random policies."""
    ranges = tuple(
        _with_reservations(addresses, rng) if rng.random() < 1 / 2 else addresses for addresses in pool.ranges
    )
    limit = None
    if rng.random() < 1 / 6:
        limit = max(1, max(addresses.range.size for addresses in ranges) * 3 // 4)
        ranges = apply_limit(ranges, limit)
    return replace(
        pool,
        ranges=ranges,
        limit=limit,
        labels=(("tier", rng.choice(("gold", "silver"))),) if rng.random() < 2 / 3 else (),
        manual=rng.random() < 1 / 6,
        node_selector=_random_selector(rng, "zone=a", "zone in (a,b)", "zone!=b"),
        namespace_selector=_random_selector(rng, "team=red", "team"),
        pod_selector=_random_selector(rng, "app=web", "app!=db"),
        cooldown_s=rng.choice(COOLDOWNS_S) if rng.random() < 1 / 3 else None,
        node_limit=rng.choice(NODE_LIMITS) if rng.random() < 1 / 4 else None,
        preallocations=_random_preallocations(ranges, rng) if rng.random() < 1 / 2 else (),
        order=Order.SEQUENTIAL if rng.random() < 1 / 3 and not pool.block_size else Order.SPREAD,
    )


def make_restricted(pool: Pool) -> Pool:
    """Returns a copy of a pool whose selectors also apply to pods that request the pool by name."""
    return replace(pool, restricted=True)


def make_derived(pool: Pool) -> Pool:
    """Returns a copy of a pool that is marked as derived from a NAD, and so serves requests for a range."""
    return replace(pool, manual=True, labels=tuple(sorted((*pool.labels, (NAD_NAMESPACE_LABEL, "x")))))


def reserve_ipv6(pool: Pool) -> Pool:
    """Returns a copy of a pool with all its IPv6 addresses reserved, as when an operator phases them out."""
    ranges = (
        replace(part, reserved=_usable_ranges(part)) if part.family is Family.V6 else part
        for part in pool.ranges
    )
    return replace(pool, ranges=tuple(ranges))


def trim_reservations(pool: Pool) -> Pool:
    """Returns a copy of a resized pool without the reservations and pre-allocations that are outside it."""
    ranges = tuple(
        replace(addresses, reserved=subtract(_reserved_inside(addresses), addresses.excluded))
        for addresses in pool.ranges
    )
    preallocations = tuple(
        preallocation
        for preallocation in pool.preallocations
        if any(
            preallocation.family is addresses.family and preallocation.address in free
            for addresses in ranges
            for free in _usable_ranges(addresses)
        )
    )
    return replace(pool, ranges=ranges, preallocations=preallocations)


def _reserved_inside(pool_range: PoolRange) -> Iterator[Range]:
    return (overlap for addresses in pool_range.reserved if (overlap := addresses.meet(pool_range.range)))


def _usable_ranges(pool_range: PoolRange) -> tuple[Range, ...]:
    return subtract((pool_range.range,), pool_range.excluded)


def _with_reservations(pool_range: PoolRange, rng: Random) -> PoolRange:
    """Returns a copy of a range with one or two more reserved subranges, if it is large enough."""
    reserved = [*pool_range.reserved]
    limit = sum(free.size for free in _usable_ranges(pool_range)) // RESERVED_DIVISOR // 2
    count = rng.randint(1, 2) if limit else 0
    for _ in range(count):
        free = rng.choice(_usable_ranges(pool_range))
        start = rng.randrange(free.start, free.stop)
        reserved.append(Range(start, min(free.stop, start + rng.randint(1, min(3, limit)))))
    return replace(pool_range, reserved=union(reserved))


def _random_preallocations(ranges: Sequence[PoolRange], rng: Random) -> tuple[Preallocation, ...]:
    """Returns up to three pre-allocations in one of the ranges. Their addresses may also be reserved."""
    pool_range = rng.choice(ranges)
    spans = (range(free.start, free.stop) for free in _usable_ranges(pool_range))
    addresses = [address for span in spans for address in span if address != pool_range.gateway]
    limit = min(3, len(addresses) // RESERVED_DIVISOR)
    names = rng.sample(NAMES, rng.randint(1, limit)) if limit else []
    chosen = rng.sample(addresses, len(names))
    return tuple(sorted(map(Preallocation, names, [pool_range.family] * len(names), chosen)))


def _random_selector(rng: Random, *texts: str) -> str:
    return str(parse_selector(rng.choice(texts))) if rng.random() < 1 / 5 else ""


class RequestOptions(NamedTuple):
    """The parameters of a client's request, apart from its key."""

    network: str = DEFAULT_NETWORK
    wants: tuple[Want, ...] = ()
    name: str = ""
    """The name for which a pool may have a pre-allocated address, or the sticky name if `sticky` is set."""
    subject: Subject = NOBODY
    """The pod's namespace and labels, which the selectors of a pool are matched against."""
    sticky: bool = False
    routed: tuple[tuple[Family, Range], ...] = ()
    """The pool ranges for which the client's host has routes."""
    gateways: Gateways = NO_GATEWAYS


def random_request(pools: Sequence[Pool], rng: Random) -> RequestOptions:
    """Returns a random, possibly unsatisfiable, request for one of the pools. There must be a pool."""
    pool = rng.choice(pools)
    pool_names = (pool.name,) if rng.random() < 1 / 2 else ()
    generate = (
        _request_spanning if pool.is_derived and rng.random() < 1 / 2 else rng.choice(REQUEST_GENERATORS)
    )
    options = generate(pool, pool_names, rng)
    subject = _random_subject(rng)
    if options == RequestOptions(wants=(Want(),)) and not subject.labels:
        # Simulate a host that has routes for only one pool.
        options = options._replace(routed=tuple((part.family, part.range) for part in pool.ranges))
    return options._replace(network=pool.network, subject=subject)


def _random_subject(rng: Random) -> Subject:
    app, team = rng.choice(("", "web", "db")), rng.choice(("", "red", "blue"))
    return Subject(
        namespace="x",
        name=app,
        labels=(("app", app),) if app else (),
        namespace_labels=(("team", team),) if team else (),
        is_container=bool(team),
    )


def _request_any(pool: Pool, pool_names: tuple[str, ...], rng: Random) -> RequestOptions:
    """Returns a request for any permitted address, sometimes from a range that all nodes share."""
    roll, first = rng.random(), pool.ranges[0]
    if roll < 1 / 4:
        return RequestOptions(wants=())
    if roll > 3 / 4 and pool_names:
        within = Range(first.range.stop - max(1, first.range.size // 4), first.range.stop)
        return RequestOptions(wants=(Want(first.family, pool_names, (within,), ranged=True, shared=True),))
    return RequestOptions(wants=(Want(pools=pool_names, fallback=bool(pool_names)),))


def _request_spanning(pool: Pool, _pool_names: tuple[str, ...], rng: Random) -> RequestOptions:
    """Returns a request for a range that ends inside the pool, and spans all lower pools and the gaps."""
    last = rng.choice(pool.ranges)
    within = Range(0, rng.randrange(last.range.start, last.range.stop) + 1)
    return RequestOptions(wants=(Want(last.family, (), (within,), ranged=True, shared=True),))


def _request_by_label(_pool: Pool, _pool_names: tuple[str, ...], rng: Random) -> RequestOptions:
    """Returns a request that selects a pool by its labels."""
    return RequestOptions(wants=(Want(selector=rng.choice(("tier=gold", "tier=silver", "tier"))),))


def _request_by_name(pool: Pool, pool_names: tuple[str, ...], rng: Random) -> RequestOptions:
    """Returns a request with a name, which gets the name's pre-allocated address if there is one."""
    names = [preallocation.name for preallocation in pool.preallocations] or NAMES
    name, want = rng.choice(names), Want(pools=pool_names)
    if name in RANGED_NAMES:
        first = pool.ranges[0]
        within = Range(first.range.start + first.range.size // 4, first.range.stop)
        want = Want(first.family, pool_names, (within,), ranged=True, shared=True)
    return RequestOptions(wants=(want,), name=name)


def _request_by_index(pool: Pool, _pool_names: tuple[str, ...], rng: Random) -> RequestOptions:
    """Returns a request by index. The address may be excluded, pre-allocated or out of range."""
    family = pool.ranges[0].family
    count = sum(addresses.range.size for addresses in pool.ranges if addresses.family is family)
    return RequestOptions(wants=(Want(family, pools=(pool.name,), index=rng.randint(0, count)),))


def _request_exact(pool: Pool, pool_names: tuple[str, ...], rng: Random) -> RequestOptions:
    """
    Returns a request for a specific address, preferably a reserved or pre-allocated one.

    The request does not always carry the name that is entitled to the address.
    """
    names = _preallocated_names(pool)
    candidates = [(addresses.family, span) for addresses in pool.ranges for span in addresses.reserved]
    candidates += [(family, Range(address, address + 1)) for family, address in names]
    family, chosen = rng.choice(
        candidates or [(addresses.family, addresses.range) for addresses in pool.ranges]
    )
    address = rng.randrange(chosen.start, chosen.stop)
    name = names.get((family, address), "") if rng.random() < 2 / 3 else rng.choice(NAMES)
    return RequestOptions(wants=(Want(family, pool_names, (Range(address, address + 1),)),), name=name)


REQUEST_GENERATORS: tuple[Callable[[Pool, tuple[str, ...], Random], RequestOptions], ...] = (
    _request_any,
    _request_any,
    _request_by_label,
    _request_by_name,
    _request_by_name,
    _request_by_index,
    _request_exact,
    _request_exact,
)
"""The request generators. Those that are listed twice are twice as likely."""


def _preallocated_names(pool: Pool) -> dict[tuple[Family, int], str]:
    return {
        (preallocation.family, preallocation.address): preallocation.name
        for preallocation in pool.preallocations
    }


def kind_for(pool: Pool | None) -> str:
    """Returns the `Want.kind` to use with a pool. Only a pool of the kind `aggregate` requires one."""
    return PrefixKind.LOOPBACK.value if pool is not None and pool.kind == PrefixKind.AGGREGATE else ""


def reserved_requests(pool: Pool) -> Iterator[RequestOptions]:
    """Yields a valid request for each reserved or pre-allocated address of a pool."""
    names = _preallocated_names(pool)
    special = {*names}
    for addresses in pool.ranges:
        special.update(
            (addresses.family, address)
            for span in addresses.reserved
            for address in range(span.start, span.stop)
        )
    for family, address in sorted(special):
        want = Want(family, (pool.name,), (Range(address, address + 1),), kind=kind_for(pool))
        yield RequestOptions(pool.network, (want,), names.get((family, address), ""))


def landmarks_of_response(
    request: Allocate, response: Response | None, pools: Iterable[Pool]
) -> Iterator[str]:
    """Yields the policy landmarks (rare situations) that a response has reached."""
    if isinstance(response, Refusal) and response.cause is Cause.NODE_LIMIT:
        yield "node-limited"
    if not isinstance(response, Allocated):
        return
    pools_by_name = {pool.name: pool for pool in pools}
    assignments = response.allocation.client_addresses
    for want, assigned in zip(request.wants or (Want(),) * len(assignments), assignments, strict=False):
        pool = pools_by_name.get(assigned.pool)
        if assigned.pool not in want.pools:
            yield "given-fallback" if want.pools else "given-selected"
        if pool is not None and request.name in {
            preallocation.name
            for preallocation in pool.preallocations
            if preallocation.family is assigned.family and preallocation.address in assigned.range
        }:
            yield "given-by-name"
        if pool is not None and any(
            addresses.meet(assigned.range)
            for pool_range in pool.ranges
            if pool_range.family is assigned.family
            for addresses in pool_range.reserved
        ):
            yield "given-reserved"
