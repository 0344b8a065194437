"""
Restricts the pools of a request to those of a suitable kind, following the rules for nested prefixes.

Pools can be nested, as prefixes are in NetBox. Each nested pool has a `PrefixKind`: aggregate, network, pool
or loopback. A requested address or block (a `Want`) can have a kind too. `protocol.nesting` defines which
kinds may contain which.
"""

from __future__ import annotations

from collections.abc import Sequence

from ring.address import Family, Range
from weaveipam.core.protocol.nesting import (
    ADDRESS_PARENTS,
    ADDRESS_SOURCES,
    PARENTS,
    Prefix,
    PrefixKind,
    address_problem,
)
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.requests.allocation import Want
from weaveipam.core.protocol.values import Pool, RingId
from weaveipam.core.protocol.wording import listed
from weaveipam.core.state.nesting import prefixes
from weaveipam.core.state.pools import Pools

PLAIN = ""
"""The kind of an ordinary pool, which is not a nested prefix."""
ANY_ADDRESS = (PLAIN, PrefixKind.NETWORK, PrefixKind.POOL, PrefixKind.LOOPBACK)
"""
The kinds of pools that can serve a request for a single address that specifies no kind.

A loopback pool serves such a request only if the request specifies the pool or the address.
"""
ANY_BLOCK = (PLAIN, PrefixKind.AGGREGATE, PrefixKind.POOL)
"""
The kinds of pools that can serve a request for a block that specifies no kind.

Network and loopback pools provide only single addresses.
"""


def filter_by_kind(want: Want, network: str, names: Sequence[str], pools: Pools) -> tuple[str, ...] | Refusal:
    """
    Returns the pools whose kind allows them to serve a want, best kinds first, or a `Refusal`.

    Args:
        want: One of the addresses that a client requests.
        network: The network of the pools.
        names: The candidate pools, in the order in which they would otherwise be tried.
        pools: All pools.
    """
    if not want.kind and not pools.has_kinds(network):
        return tuple(names)
    if want.kind and want.kind not in list(PrefixKind):
        return Refusal(Reason.INVALID, f"there is no kind {want.kind}. Use one of {', '.join(PrefixKind)}.")
    block, exact = _is_block(want, names, pools), _exact_address(want)
    allowed = _allowed_kinds(want.kind, block=block, exact=exact is not None)
    if not (block or want.kind or want.pools or want.selector or exact is not None):
        allowed = tuple(kind for kind in allowed if kind != PrefixKind.LOOPBACK)
    # A specific address can come only from the innermost pool that contains it.
    if exact is not None and not block:
        pool_range = pools.range_at(RingId(network, exact[0]), exact[1].start)
        if pool_range is not None and pool_range[0] in names:
            names = (pool_range[0],)
    suitable_pools = [name for name in names if pools[name].kind in allowed]
    if suitable_pools and want.kind:
        # A block should be smaller than its pool, so a pool that the block would fill entirely comes last.
        return tuple(
            sorted(
                suitable_pools,
                key=lambda name: (_fills_pool(want, pools[name]), allowed.index(pools[name].kind)),
            )
        )
    if suitable_pools:
        return tuple(suitable_pools)
    if exact is not None and not block and want.kind:
        address = Prefix("", PrefixKind(want.kind), *exact)
        if problem := address_problem(prefixes(list(pools), network), address):
            return Refusal(Reason.INVALID, problem)
    return Refusal(Reason.INVALID, _why_no_kind_fits(want, block, allowed, names, pools, network))


def _is_block(want: Want, names: Sequence[str], pools: Pools) -> bool:
    """Returns whether a want is for more than one address. Without a family, IPv4 is preferred."""
    family = want.family or (
        Family.V4 if any(pools.has_family(name, Family.V4) for name in names) else Family.V6
    )
    return want.prefix_length is not None and want.prefix_length < family.bits


def _fills_pool(want: Want, pool: Pool) -> bool:
    """Returns whether the requested block is at least as large as the largest range of a pool."""
    length = want.prefix_length
    return length is not None and all(
        addresses.range.size <= 1 << max(0, addresses.family.bits - length) for addresses in pool.ranges
    )


def _exact_address(want: Want) -> tuple[Family, Range] | None:
    """Returns the specific address that a want asks for, or None if it does not ask for one."""
    if want.family is None or len(want.within) != 1 or want.within[0].size != 1:
        return None
    return want.family, want.within[0]


def _allowed_kinds(kind: str, *, block: bool, exact: bool) -> tuple[str, ...]:
    """Returns the kinds of pools that may serve a want of this kind, best first."""
    if not kind:
        return ANY_BLOCK if block else ANY_ADDRESS
    if block:
        return PARENTS[PrefixKind(kind)]
    return (ADDRESS_PARENTS if exact else ADDRESS_SOURCES)[PrefixKind(kind)]


def _why_no_kind_fits(
    want: Want, block: bool, allowed: Sequence[str], names: Sequence[str], pools: Pools, network: str
) -> str:
    """Explains that none of the candidate pools has a suitable kind, and suggests pools that do."""
    description = ("a block" if block else "an address") + (f" of kind {want.kind}" if want.kind else "")
    if not allowed:
        return (
            f"there is no single address of kind {want.kind}. Request a block, or use kind network, pool or "
            "loopback."
        )
    kinds = " or ".join(f"kind {kind}" if kind else "no kind" for kind in allowed)
    others = [name for name in pools.names(network) if pools[name].kind in allowed]
    advice = f"Use pool {listed(others)}." if others else "Create such a pool, or request another kind."
    return f"{_describe_pools(names, pools)} cannot serve {description}: only pools of {kinds} can. {advice}"


def _describe_pools(names: Sequence[str], pools: Pools) -> str:
    return listed([f"{name} ({pools[name].kind or 'no kind'})" for name in names])
