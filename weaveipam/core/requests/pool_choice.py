"""
Chooses the pools that may serve a request, and the order in which they are tried.

A request contains one `Want` for each address or block that it asks for. A want can specify its pools.
Otherwise the pools' selectors decide. `core.access` has the rules for which pool serves which client.

A *manual* pool serves only requests that specify it, by name or by range. A *derived* pool was created
automatically from NetworkAttachmentDefinitions.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from functools import lru_cache

from ring.address import Range, format_range, meeting, subtract, union
from weaveipam.core.access import Client, Denial, Kind, Specified, has_selectors, request_client, why_denied
from weaveipam.core.protocol.decisions import RingRanges
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.requests.allocation import PoolChoice, Want
from weaveipam.core.protocol.selectors import parse_selector
from weaveipam.core.protocol.values import MANAGED_BY_LABEL, Pool, RingId
from weaveipam.core.protocol.wording import did_you_mean, listed
from weaveipam.core.state.home_ranges import selects_node
from weaveipam.core.state.pools import Pools

LIST_POOLS_HINT = "To list the pools: weaveipam pools"
EXPLAINED_MAX = 3
"""The most pools whose mismatch an error message explains. The remaining pools are only counted."""

_parse_cached = lru_cache(4096)(parse_selector)


def candidates(
    request: PoolChoice, want: Want, pools: Pools, node_labels: Mapping[str, str] | None
) -> tuple[str, ...] | Refusal:
    """
    Returns the names of the pools that may serve a want, in the order to try them, or a `Refusal`.

    Args:
        request: The client's request.
        want: One of the addresses that the client requests.
        pools: All pools.
        node_labels: This node's labels, or None to ignore the pools' selectors because the key already has
            addresses.
    """
    names = pools.names(request.network)
    for name in want.pools:
        if not pools.serves(request.network, name):
            detail = f"network {request.network} has no pool {name}.{did_you_mean(name, names)}"
            return Refusal(Reason.NO_SUCH_POOL, f"{detail} {LIST_POOLS_HINT}")
    chosen = _choose(request, want, pools, node_labels)
    if isinstance(chosen, Refusal) or node_labels is None:
        return chosen
    client = request_client(request.subject, node_labels)
    if client.kind is not Kind.POD:  # a fast path, because other clients may specify any pool
        return chosen
    return _without_denied(chosen, want, pools, client)


def _choose(
    request: PoolChoice, want: Want, pools: Pools, node_labels: Mapping[str, str] | None
) -> tuple[str, ...] | Refusal:
    """Chooses pools like `candidates`, but assumes that the client may use every pool that it specifies."""
    named = _requested_pools(want, pools, node_labels)
    if named and not want.fallback:
        return named
    chosen: tuple[str, ...] | Refusal
    if want.selector and not want.pools:
        chosen = _pools_with_labels(request.network, want.selector, pools)
    elif node_labels is None or _is_single_address(want):
        chosen = pools.names(request.network)
    else:
        chosen = _selecting_pools(request, want, pools, node_labels)
    if want.pools:
        others = () if isinstance(chosen, Refusal) else chosen
        return (*named, *(name for name in others if name not in named))
    return chosen


def _without_denied(
    names: tuple[str, ...], want: Want, pools: Pools, client: Client
) -> tuple[str, ...] | Refusal:
    """
    Removes the pools that a pod may not use even if it specifies them, or returns a `Refusal`.

    If a selector that applies needs a label that is unknown, the refusal makes the pod wait for its labels.
    """
    allowed: list[str] = []
    denials: list[str] = []
    for name in names:
        denial = why_denied(pools[name], client, Specified.POOL)
        if denial is None:
            allowed.append(name)
        elif name in want.pools or not want.within or _is_inside_pool(pools[name], want):
            denials.append(f"pool {name} {denial.why}")
            if denial.is_pending:  # do not fall back to a later pool just because the API server is slow
                return Refusal(Reason.NOT_READY, f"{denials[-1]}. The pod waits until its labels are known.")
    if denials and not any(not want.within or _is_inside_pool(pools[name], want) for name in allowed):
        return Refusal(Reason.INVALID, f"{denials[0]}. Use another pool, or ask its administrator.")
    return tuple(allowed)


def _requested_pools(want: Want, pools: Pools, node_labels: Mapping[str, str] | None) -> tuple[str, ...]:
    """Returns the pools that a want specifies, in the order in which they are tried."""
    if node_labels is None or not want.local_first:
        return want.pools
    return tuple(
        sorted(want.pools, key=lambda name: not selects_node(pools[name].node_selector, node_labels))
    )


def why_unserved(
    request: PoolChoice, want: Want, pools: Pools, node_labels: Mapping[str, str] | None, name: str
) -> str:
    """
    Explains why the pool `name` does not serve a want, and what the client can do.

    Returns the end of a sentence about the pool, or "" if only the want's own choice of pools excludes it.
    """
    if node_labels is None:
        return ""
    client = request_client(request.subject, node_labels)
    if denial := why_denied(pools[name], client, Specified.POOL):
        return f"{denial.why}. Use another range."
    if want.pools or want.selector:
        return ""
    denial = _why_unsuitable(pools[name], client, _implied_by_ranges(request, want, pools))
    return f"{denial.why}. Specify the pool in the request." if denial else ""


def why_uncovered(network: str, want: Want, pools: Pools) -> str:
    """Explains that a requested range contains addresses outside all pools. Returns "" if it does not."""
    if not want.ranged or want.family is None:
        return ""
    ring = RingId(network, want.family)
    for addresses in want.within:
        text, inside = format_range(want.family, addresses), meeting(pools.whole(ring), addresses)
        if not inside:
            return in_no_pool(text, network)
        missing, pool_range = subtract([addresses], inside), pools.range_at(ring, inside[0].start)
        if missing and pool_range is not None:
            missing_text = listed([format_range(want.family, part) for part in missing])
            if pools[pool_range[0]].is_derived or pools[pool_range[0]].services:
                return in_no_pool(missing_text, network)
            return (
                f"range {text} is wider than pool {pool_range[0]}. "
                f"Add {missing_text} to the pool, or narrow the range."
            )
    return ""


def in_no_pool(text: str, network: str) -> str:
    """Returns the error message for an address or range, given as text, that is in no pool of a network."""
    return f"{text} is in no pool of network {network}. {LIST_POOLS_HINT}"


def _is_single_address(want: Want) -> bool:
    """Returns whether a want is for one specific address, which then determines the pool."""
    return len(want.within) == 1 and want.within[0].size == 1


def _is_inside_pool(pool: Pool, want: Want) -> bool:
    """
    Returns whether a want is for ranges inside a pool, as in whereabouts configurations.

    A range that extends beyond the pool does not count as a request for that pool.
    """
    pool_ranges = union(part.range for part in pool.ranges if part.family is want.family)
    overlaps = {
        addresses: overlap for addresses in want.within if (overlap := meeting(pool_ranges, addresses))
    }
    return bool(overlaps) and all(overlap == (addresses,) for addresses, overlap in overlaps.items())


def _implied_by_ranges(request: PoolChoice, want: Want, pools: Pools) -> frozenset[str]:
    """
    Returns the manual pools that may serve a want because of its ranges, although it does not name them.

    A range implies the pool that contains it, and every overlapping pool that is derived from
    NetworkAttachmentDefinitions. It implies other overlapping manual pools only if manual pools cover the
    whole range. Otherwise a pod network's subnet would take addresses that an administrator has reserved for
    machines.
    """
    overlapping = _overlapping(request.network, want, pools)
    is_container = bool(request.subject.name) or request.subject.is_container
    manual = [it for it in overlapping if (it.is_opt_in_for_pods if is_container else it.is_opt_in)]
    is_covered = not _addresses_outside(manual, want)

    def is_implied(pool: Pool) -> bool:
        if _is_inside_pool(pool, want):
            return True
        if not want.ranged or pool.services or pool.label(MANAGED_BY_LABEL):
            return False
        return pool.is_derived or is_covered

    return frozenset(pool.name for pool in manual if is_implied(pool))


def _overlapping(network: str, want: Want, pools: Pools) -> tuple[Pool, ...]:
    """Returns the pools that have addresses in the ranges of a want, sorted by name."""
    if want.family is None or not want.within:
        return ()
    return pools.overlapping([RingRanges(RingId(network, want.family), want.within)])


def _addresses_outside(pools: Iterable[Pool], want: Want) -> tuple[Range, ...]:
    """Returns the addresses in the ranges of a want that are in none of the given pools."""
    covered = (part.range for pool in pools for part in pool.ranges if part.family is want.family)
    return subtract(union(want.within), covered)


def _pools_with_labels(network: str, text: str, pools: Pools) -> tuple[str, ...] | Refusal:
    """Returns the pools whose labels match the selector `text`, or a `Refusal` if there are none."""
    try:
        selector = _parse_cached(text)
    except ValueError as error:
        return Refusal(Reason.INVALID, f"selector: {error}")
    matches = tuple(name for name in pools.names(network) if selector.matches(dict(pools[name].labels)))
    if matches:
        return matches
    detail = f"no pool of network {network} has labels {selector}. {LIST_POOLS_HINT} -o json"
    return Refusal(Reason.NO_SUCH_POOL, detail)


def _selecting_pools(
    request: PoolChoice, want: Want, pools: Pools, node_labels: Mapping[str, str]
) -> tuple[str, ...] | Refusal:
    """Returns the pools whose selectors match the request, followed by the pools without selectors."""
    client = request_client(request.subject, node_labels)
    in_range = _implied_by_ranges(request, want, pools)
    reasons: dict[str, str] = {}
    matches: list[tuple[bool, str]] = []
    for name in pools.names(request.network):
        pool = pools[name]
        if denial := _why_unsuitable(pool, client, in_range):
            reasons[name] = denial.why
        else:
            matches.append((not has_selectors(pool), name))
    if matches:
        names = tuple(name for _, name in sorted(matches))
        return tuple(name for name in names if _is_routed(pools[name], request, want)) or names
    if uncovered := why_uncovered(request.network, want, pools):
        return Refusal(Reason.NO_SUCH_POOL, uncovered)
    related = {pool.name for pool in _overlapping(request.network, want, pools)} or reasons.keys()
    # Explain pools with selectors first, because a manual pool is rarely meant for a request that does not
    # name it.
    relevant_pools = sorted(
        (name for name in reasons if name in related), key=lambda name: pools[name].is_opt_in
    )
    explanations = [f"{name} {reasons[name]}" for name in relevant_pools[:EXPLAINED_MAX]]
    more = (
        f" and {len(relevant_pools) - EXPLAINED_MAX} other pools do not either"
        if len(relevant_pools) > EXPLAINED_MAX
        else ""
    )
    detail = (
        f"no pool of network {request.network} serves this request: {', '.join(explanations)}{more}. "
        "Specify a pool in the request, or create one without selectors."
    )
    return Refusal(Reason.NO_SUCH_POOL, detail)


def _is_routed(pool: Pool, request: PoolChoice, want: Want) -> bool:
    """Returns whether a pool has routed addresses for a want. A want with explicit ranges ignores routes."""
    if not request.routed or want.within:
        return True
    # A pool that selects this pod counts even if its routes are not installed yet, because the pod must not
    # get an address from another pool. A pool without selectors is skipped until it has routes.
    has_gateway = any(part.gateway is not None for part in pool.ranges)
    if has_selectors(pool) and request.routable.includes(pool.name, has_gateway=has_gateway):
        return True
    return any(
        family is part.family and part.range.meet(addresses) is not None
        for part in pool.ranges
        if want.family in {None, part.family}
        for family, addresses in request.routed
    )


def _why_unsuitable(pool: Pool, client: Client, in_range: Collection[str]) -> Denial | None:
    """Returns why a pool does not serve a want that names none. `in_range` is from `_implied_by_ranges`."""
    return why_denied(pool, client, Specified.RANGE if pool.name in in_range else Specified.NOTHING)
