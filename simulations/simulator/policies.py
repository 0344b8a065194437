"""Random policies of pools, and random requests for clients of such pools."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import replace
from random import Random
from typing import NamedTuple

from ring.address import Family, Range, subtract, union
from weaveipam.config.ranges import limited
from weaveipam.core.protocol.nesting import PrefixKind
from weaveipam.core.protocol.refusals import Cause
from weaveipam.core.protocol.requests import Refusal, Response
from weaveipam.core.protocol.requests.allocation import NOBODY, Allocate, Allocated, Subject, Want
from weaveipam.core.protocol.selectors import parse_selector
from weaveipam.core.protocol.values import (
    DEFAULT_NETWORK,
    NAD_NAMESPACE_LABEL,
    RESTRICTED_LABEL,
    Order,
    Pool,
    PoolRange,
    Preallocation,
)

CHANCE = 1 / 3
"""Chance of a run that its pools have policies."""
RESTRICTED = 1 / 3
"""Chance of a run with policies that its pools are restricted."""
DERIVED = 1 / 2
"""Chance of a run with policies that all pools but the first are derived from NADs."""
NAMES = ("vm1", "vm2", "vm3", "vm4")
"""Names for which pools keep addresses."""
KEPT_PART = 8
"""At most one in this many addresses of a range is reserved, and as many are pre-allocated."""
COOLDOWNS_S = (0, 1, 3)
"""No longer than any preset's: released addresses have cooled when the preset's cooldown is over."""
NODE_LIMITS = (3, 8, 20)
Labels = tuple[tuple[str, str], ...]


def drawn_node_labels(rng: Random) -> tuple[Labels, ...]:
    """Labels of the first daemon, of the second and so on; repeated if there are more daemons."""
    zones = rng.choice(("ab", "aab", "abc"))
    return tuple((("zone", zone),) for zone in zones)


def drawn_policies(pool: Pool, rng: Random) -> Pool:
    """The same addresses, with policies that say who gets them."""
    ranges = tuple(
        _reserving(addresses, rng) if rng.random() < 1 / 2 else addresses for addresses in pool.ranges
    )
    limit = None
    if rng.random() < 1 / 6:
        limit = max(1, max(addresses.range.size for addresses in ranges) * 3 // 4)
        ranges = limited(ranges, limit)
    return replace(
        pool,
        ranges=ranges,
        limit=limit,
        labels=(("tier", rng.choice(("gold", "silver"))),) if rng.random() < 2 / 3 else (),
        manual=rng.random() < 1 / 6,
        node_selector=_selector(rng, "zone=a", "zone in (a,b)", "zone!=b"),
        namespace_selector=_selector(rng, "team=red", "team"),
        pod_selector=_selector(rng, "app=web", "app!=db"),
        cooldown_s=rng.choice(COOLDOWNS_S) if rng.random() < 1 / 3 else None,
        node_limit=rng.choice(NODE_LIMITS) if rng.random() < 1 / 4 else None,
        preallocations=_preallocations(ranges, rng) if rng.random() < 1 / 2 else (),
        order=Order.SEQUENTIAL if rng.random() < 1 / 3 and not pool.block_size else Order.SPREAD,
    )


def restricting(pool: Pool) -> Pool:
    """The pool with selectors that also bind the pods which request it."""
    return replace(pool, labels=tuple(sorted((*pool.labels, (RESTRICTED_LABEL, "true")))))


def derived(pool: Pool) -> Pool:
    """The pool as the controller derives it from NADs, so that it serves every range that overlaps it."""
    return replace(pool, manual=True, labels=tuple(sorted((*pool.labels, (NAD_NAMESPACE_LABEL, "x")))))


def draining(pool: Pool) -> Pool:
    """The pool with all its IPv6 addresses reserved, as while they are taken out."""
    ranges = (
        replace(part, reserved=_free(part)) if part.family is Family.V6 else part for part in pool.ranges
    )
    return replace(pool, ranges=tuple(ranges))


def trimmed(pool: Pool) -> Pool:
    """The pool after its ranges have changed: it keeps only addresses that it still contains."""
    ranges = tuple(
        replace(addresses, reserved=subtract(_meeting(addresses), addresses.excluded))
        for addresses in pool.ranges
    )
    kept = tuple(
        preallocation
        for preallocation in pool.preallocations
        if any(
            preallocation.family is addresses.family and preallocation.address in free
            for addresses in ranges
            for free in _free(addresses)
        )
    )
    return replace(pool, ranges=ranges, preallocations=kept)


def _meeting(one: PoolRange) -> Iterator[Range]:
    return (both for addresses in one.reserved if (both := addresses.meet(one.range)))


def _free(one: PoolRange) -> tuple[Range, ...]:
    return subtract((one.range,), one.excluded)


def _reserving(one: PoolRange, rng: Random) -> PoolRange:
    """The range with one or two more reserved stretches, where there is room."""
    found = [*one.reserved]
    most = sum(free.size for free in _free(one)) // KEPT_PART // 2
    for _ in range(rng.randint(1, 2) if most else 0):
        free = rng.choice(_free(one))
        start = rng.randrange(free.start, free.stop)
        found.append(Range(start, min(free.stop, start + rng.randint(1, min(3, most)))))
    return replace(one, reserved=union(found))


def _preallocations(ranges: Sequence[PoolRange], rng: Random) -> tuple[Preallocation, ...]:
    """Pre-allocations for one to three names in one range, where there is room; perhaps reserved ones."""
    one = rng.choice(ranges)
    spans = (range(free.start, free.stop) for free in _free(one))
    addresses = [address for span in spans for address in span if address != one.gateway]
    most = min(3, len(addresses) // KEPT_PART)
    names = rng.sample(NAMES, rng.randint(1, most)) if most else []
    chosen = rng.sample(addresses, len(names))
    return tuple(sorted(map(Preallocation, names, [one.family] * len(names), chosen)))


def _selector(rng: Random, *texts: str) -> str:
    return str(parse_selector(rng.choice(texts))) if rng.random() < 1 / 5 else ""


class RequestOptions(NamedTuple):
    """The parameters of a client's request, apart from its key."""

    network: str = DEFAULT_NETWORK
    wants: tuple[Want, ...] = ()
    name: str = ""
    subject: Subject = NOBODY
    sticky: bool = False
    routed: tuple[tuple[Family, Range], ...] = ()


def drawn_wish(pools: Sequence[Pool], rng: Random) -> RequestOptions:
    """A random request for these pools, at least one; it may be impossible to serve."""
    pool = rng.choice(pools)
    named = (pool.name,) if rng.random() < 1 / 2 else ()
    draw = _spanning if pool.is_derived and rng.random() < 1 / 2 else rng.choice(WISHES)
    wish = draw(pool, named, rng)
    subject = _subject(rng)
    if (
        wish == RequestOptions(wants=(Want(),)) and not subject.labels
    ):  # some come from a host that routes one pool
        wish = wish._replace(routed=tuple((part.family, part.range) for part in pool.ranges))
    return wish._replace(network=pool.network, subject=subject)


def _subject(rng: Random) -> Subject:
    app, team = rng.choice(("", "web", "db")), rng.choice(("", "red", "blue"))
    return Subject(
        namespace="x",
        name=app,
        labels=(("app", app),) if app else (),
        namespace_labels=(("team", team),) if team else (),
    )


def _any(pool: Pool, named: tuple[str, ...], rng: Random) -> RequestOptions:
    """Any address that the client may have, sometimes from a range that all nodes share."""
    draw, first = rng.random(), pool.ranges[0]
    if draw < 1 / 4:
        return RequestOptions(wants=())
    if draw > 3 / 4 and named:
        within = Range(first.range.stop - max(1, first.range.size // 4), first.range.stop)
        return RequestOptions(wants=(Want(first.family, named, (within,), ranged=True, shared=True),))
    return RequestOptions(wants=(Want(pools=named, fallback=bool(named)),))


def _spanning(pool: Pool, _named: tuple[str, ...], rng: Random) -> RequestOptions:
    """An address from a range that ends inside a pool, and includes all lower pools and the gaps."""
    last = rng.choice(pool.ranges)
    within = Range(0, rng.randrange(last.range.start, last.range.stop) + 1)
    return RequestOptions(wants=(Want(last.family, (), (within,), ranged=True, shared=True),))


def _selected(_pool: Pool, _named: tuple[str, ...], rng: Random) -> RequestOptions:
    """An address selected by labels of pools."""
    return RequestOptions(wants=(Want(selector=rng.choice(("tier=gold", "tier=silver", "tier"))),))


def _named(pool: Pool, named: tuple[str, ...], rng: Random) -> RequestOptions:
    """The address kept for a name, if there is one; else any."""
    names = [preallocation.name for preallocation in pool.preallocations] or NAMES
    return RequestOptions(wants=(Want(pools=named),), name=rng.choice(names))


def _by_index(pool: Pool, _named: tuple[str, ...], rng: Random) -> RequestOptions:
    """An address by its index, which may be excluded, kept for another name, or out of range."""
    family = pool.ranges[0].family
    count = sum(addresses.range.size for addresses in pool.ranges if addresses.family is family)
    return RequestOptions(wants=(Want(family, pools=(pool.name,), index=rng.randint(0, count)),))


def _exact(pool: Pool, named: tuple[str, ...], rng: Random) -> RequestOptions:
    """One exact address, kept or reserved if there is one, for the name that may have it or for another."""
    names = _names(pool)
    kept = [(addresses.family, each) for addresses in pool.ranges for each in addresses.reserved]
    kept += [(family, Range(address, address + 1)) for family, address in names]
    family, what = rng.choice(kept or [(addresses.family, addresses.range) for addresses in pool.ranges])
    address = rng.randrange(what.start, what.stop)
    name = names.get((family, address), "") if rng.random() < 2 / 3 else rng.choice(NAMES)
    return RequestOptions(wants=(Want(family, named, (Range(address, address + 1),)),), name=name)


WISHES: tuple[Callable[[Pool, tuple[str, ...], Random], RequestOptions], ...] = (
    _any,
    _any,
    _selected,
    _named,
    _named,
    _by_index,
    _exact,
    _exact,
)
"""Kinds of requests."""


def _names(pool: Pool) -> dict[tuple[Family, int], str]:
    return {
        (preallocation.family, preallocation.address): preallocation.name
        for preallocation in pool.preallocations
    }


def kind_for(pool: Pool | None) -> str:
    """The kind to request from a pool: an aggregate refuses requests without one."""
    return PrefixKind.LOOPBACK.value if pool is not None and pool.kind == PrefixKind.AGGREGATE else ""


def exactly(pool: Pool) -> Iterator[RequestOptions]:
    """A request for each address that a pool keeps, by a client that may have it."""
    names = _names(pool)
    kept = {*names}
    for addresses in pool.ranges:
        kept.update(
            (addresses.family, address)
            for each in addresses.reserved
            for address in range(each.start, each.stop)
        )
    for family, address in sorted(kept):
        want = Want(family, (pool.name,), (Range(address, address + 1),), kind=kind_for(pool))
        yield RequestOptions(pool.network, (want,), names.get((family, address), ""))


def told_by(request: Allocate, response: Response | None, pools: Iterable[Pool]) -> Iterator[str]:
    """The landmarks that an answer to a client reaches, with these pools."""
    if isinstance(response, Refusal) and response.cause is Cause.NODE_LIMIT:
        yield "node-limited"
    if not isinstance(response, Allocated):
        return
    known = {pool.name: pool for pool in pools}
    held = response.allocation.given
    for want, assigned in zip(request.wants or (Want(),) * len(held), held, strict=False):
        pool = known.get(assigned.pool)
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
