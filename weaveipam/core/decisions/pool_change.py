"""
Validates pool and network changes, and translates them into requests for a decision.

This module cannot check whether the addresses that a change removes are in use. The members report that
during the ballot; see `Proposal.is_blocked`.

An *automatic pool* is the hidden pool that provides a network's *name addresses*, the addresses to which
sticky names are hashed (see `weaveipam.core.protocol.name_pools`). Pools must not overlap, unless both have a
`kind`, which allows them to be nested.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from dataclasses import replace
from itertools import pairwise

from ring.address import Family, Range, format_range
from weaveipam.core.decisions.ballot import DecisionRequest
from weaveipam.core.protocol import nesting
from weaveipam.core.protocol.decisions import ClusterConfig, RingRanges
from weaveipam.core.protocol.name_pools import is_automatic
from weaveipam.core.protocol.nesting import Prefix
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.requests.pools import Change, ChangeNetwork, ChangePool
from weaveipam.core.protocol.values import (
    DEFAULT_NETWORK,
    MANAGED_BY_LABEL,
    NAD_NAMESPACE_LABEL,
    NAMES,
    Pool,
    RingId,
    is_identical,
)
from weaveipam.core.protocol.wording import did_you_mean, listed
from weaveipam.core.state.extent import added_ranges, removed_ranges
from weaveipam.core.state.families import with_keeps_families
from weaveipam.core.state.nesting import prefix_of, prefixes
from weaveipam.core.state.pools import Pools

NETWORKS_MAX = 1_000
"""The maximum number of networks, because every copy of the cluster configuration lists them all."""
POOLS_MAX = 10_000
"""
The maximum number of pools. A new member gets all of them in one packet, and pool lists are not paginated.
"""
RANGES_MAX = 250_000
"""The maximum total number of pool ranges, because a new member gets them in one packet of at most 64 MiB."""
OVERLAPS_MAX = 20
"""The maximum number of overlapping pool pairs to list, because a single mistake can cause thousands."""
PROBLEMS_SHOWN = 3
"""The maximum number of problems in one error response."""


def clashes(pools: Collection[Pool]) -> list[str]:
    """Returns a message for each duplicate name, empty pool, invalid nesting or overlap among the pools."""
    names = sorted(pool.name for pool in pools)
    problems = [f"there are two pools named {name}" for name, other in pairwise(names) if name == other]
    problems += [f"pool {pool.name} has no ranges" for pool in pools if not pool.ranges]
    problems += _nesting_problems(pools)
    return [*problems, *_describe_overlaps(pools)]


def exceeded_limit(
    pools: Collection[Pool], before: Collection[Pool] = (), totals: tuple[int, int] | None = None
) -> str:
    """
    Returns a message about the size limit that the pools exceed, or an empty string if they exceed none.

    A cluster that already exceeds a limit, because it predates the limit, can change its pools but not add to
    them.

    Args:
        pools: The pools after a change.
        before: The pools before the change.
        totals: The cluster's `Pools.counts` before the change, if `pools` and `before` are only subsets.
    """
    new, old = _count_pools_and_ranges(pools), _count_pools_and_ranges(before)
    had_pools, had_ranges = totals or old
    pools_count, ranges_count = had_pools + new[0] - old[0], had_ranges + new[1] - old[1]
    if pools_count > max(POOLS_MAX, had_pools):
        return f"there would be {pools_count} pools. A cluster has at most {POOLS_MAX}."
    if ranges_count > max(RANGES_MAX, had_ranges):
        return (
            f"all pools together would have {ranges_count} ranges. A cluster has at most {RANGES_MAX}: "
            "combine adjacent ranges."
        )
    return ""


def _count_pools_and_ranges(pools: Iterable[Pool]) -> tuple[int, int]:
    """Returns the number of pools and the number of their ranges, not counting automatic pools."""
    sizes = [len(pool.ranges) for pool in pools if not is_automatic(pool)]
    return len(sizes), sum(sizes)


def _describe_overlaps(pools: Collection[Pool]) -> list[str]:
    """
    Returns a message for each pair of pools that overlap illegally, up to `OVERLAPS_MAX`.

    The cost is O(n log n) in the number of ranges, plus linear in the number of overlapping pairs.
    """
    ranges = sorted(
        (
            RingId(pool.network, addresses.family),
            addresses.range.start,
            addresses.range.stop,
            pool.name,
            pool.kind,
        )
        for pool in pools
        for addresses in pool.ranges
    )
    origins = {pool.name: origin for pool in pools if pool.labels and (origin := _describe_origin(pool))}
    messages: dict[tuple[str, str], str] = {}
    for index, (ring, start, stop, name, kind) in enumerate(ranges):
        for after in range(index + 1, len(ranges)):
            other_ring, other_start, other_stop, other_name, other_kind = ranges[after]
            if other_start >= stop or other_ring != ring:
                break
            if (kind and other_kind) or (name, other_name) in messages:
                continue
            addresses = format_range(ring.family, Range(start, stop))
            other = format_range(ring.family, Range(other_start, other_stop))
            messages[name, other_name] = (
                f"pools {name} ({addresses}) and {other_name} ({other}) overlap in network {ring.network}. "
                f"Change one of the ranges{''.join(origins.get(it, '') for it in (name, other_name))}"
            )
            if len(messages) == OVERLAPS_MAX:
                return list(messages.values())
    return list(messages.values())


def _describe_origin(pool: Pool) -> str:
    """Returns the sentences to append to an overlap with a pool that follows tenants' objects, or ""."""
    if pool.is_derived:
        objects = f"the NetworkAttachmentDefinitions of namespace {pool.label(NAD_NAMESPACE_LABEL)}"
    elif pool.label(MANAGED_BY_LABEL) == "claims":
        objects = "the machine pools of Cluster API and Metal3"
    else:
        return ""
    return (
        f". Pool {pool.name} follows {objects}. A WeavePool takes its unused addresses, or says which object "
        "needs them"
    )


def _nesting_problems(pools: Collection[Pool]) -> list[str]:
    """Returns a message for each invalid pool with a `kind`, or, if all are valid, for each nesting error."""
    problems: list[str] = []
    prefixes_by_network: dict[str, list[Prefix]] = {}
    for pool in pools:
        if pool.kind and pool.ranges:
            try:
                prefixes_by_network.setdefault(pool.network, []).append(prefix_of(pool))
            except ValueError as error:
                problems.append(f"pool {pool.name}: {error}")
    return problems or [
        f"network {network}: {clash}"
        for network in sorted(prefixes_by_network)
        for clash in nesting.clashes(prefixes_by_network[network])
    ]


def request_for(
    change: Change, config: ClusterConfig, index: Pools | None = None
) -> DecisionRequest | Refusal | None:
    """
    Translates a pool or network change into a request for a decision.

    Args:
        change: The change that a client has requested.
        config: The current cluster configuration.
        index: An index of the pools in `config`, which finds the affected pools quickly. If None, all pools
            are examined.

    Returns:
        The request, a `Refusal` if the change is not possible, or None if it is already in effect.
    """
    if isinstance(change, ChangeNetwork):
        return _network_request_for(change, config, index)
    current = config.pool(change.name)
    # The pools in `beside` are created by the same decision, unless they already exist.
    additional = tuple(pool for pool in change.beside if pool != config.pool(pool.name))
    if is_identical([current], [change.wanted]) and not additional:
        return None
    if current != change.base:
        return Refusal(Reason.CONFLICT, _conflict_message(change, current))
    put = tuple(with_keeps_families(pool, None) for pool in additional)
    if change.wanted is not None:
        put = (with_keeps_families(change.wanted, current), *put)
    missing = sorted(pool.network for pool in put if not config.has_network(pool.network))
    if missing:
        return Refusal(Reason.NOT_FOUND, _no_network_message(missing[0], config))
    drop = (change.name,) if change.wanted is None else ()
    pools = config.pools if index is None else index.relevant_to(put, drop)
    replaced = _replaced_automatic_pools(pools, put)
    others = [pool for pool in pools if pool.name != change.name and pool.name not in replaced]
    after = [*others, *put]
    too_many = exceeded_limit(after, pools, None if index is None else index.counts)
    if too_many:
        return Refusal(Reason.CONFLICT, too_many)
    refusal = None if current is None else _refuse_invalid_change(current, change.wanted, others)
    problems = clashes(after)
    if refusal is None and problems:
        # The advice for a misplaced prefix suggests a free location, so it needs all pools of the network.
        networks, seen = {pool.network for pool in put if pool.kind}, {pool.name for pool in pools}
        if unexamined := [
            pool for pool in config.pools if pool.network in networks and pool.name not in seen
        ]:
            problems = clashes([*after, *unexamined])
        omitted_count = len(problems) - PROBLEMS_SHOWN
        problems = [
            *problems[:PROBLEMS_SHOWN],
            *([f"and {omitted_count} more like these"] if omitted_count > 0 else ()),
        ]
        refusal = Refusal(Reason.CONFLICT, "; ".join(problems))
    return refusal or DecisionRequest(
        put=put,
        drop=(*drop, *replaced),
        new_space=added_ranges(pools, after),
        # Sticky names survive when their automatic pool is replaced. So compare the old pool under its
        # successor's name, which vacates only the addresses that the new pool lacks or excludes.
        vacates=removed_ranges(
            [replace(pool, name=replaced[pool.name]) if pool.name in replaced else pool for pool in pools],
            after,
        ),
    )


def _replaced_automatic_pools(pools: Iterable[Pool], put: Iterable[Pool]) -> dict[str, str]:
    """
    Maps the name of each automatic pool that a new pool replaces to the name of that new pool.

    A new pool replaces its network's automatic pool if it contains any name addresses.
    """
    new = {
        pool.network: pool.name
        for pool in put
        if not is_automatic(pool) and any(NAMES.meet(part.range) for part in pool.ranges)
    }
    return {pool.name: new[pool.network] for pool in pools if pool.network in new and is_automatic(pool)}


def _refuse_invalid_change(pool: Pool, replacement: Pool | None, others: Collection[Pool]) -> Refusal | None:
    """Returns a `Refusal` if a pool cannot be replaced, or cannot be deleted if `replacement` is None."""
    if replacement is None:
        for prefix in prefixes([pool], pool.network):
            if problem := nesting.removal_problem(prefixes(others, pool.network), prefix):
                return Refusal(Reason.IN_USE, problem)
    elif pool.network != replacement.network:
        return Refusal(
            Reason.INVALID, f"a pool's network cannot be changed; {pool.name} is in {pool.network}"
        )
    elif pool.kind != replacement.kind:
        kind = f"kind {pool.kind}" if pool.kind else "no kind"
        return Refusal(Reason.INVALID, f"a pool's kind cannot be changed; {pool.name} has {kind}")
    return None


def _network_request_for(
    change: ChangeNetwork, config: ClusterConfig, index: Pools | None
) -> DecisionRequest | Refusal | None:
    if change.exists == config.has_network(change.name):
        return None
    if change.exists:
        if len(config.networks) >= NETWORKS_MAX:
            detail = f"there are {NETWORKS_MAX} networks already. Delete one that is not used any more."
            return Refusal(Reason.CONFLICT, detail)
        return DecisionRequest(open=(change.name,))
    if change.name == DEFAULT_NETWORK:
        return Refusal(Reason.INVALID, f"network {DEFAULT_NETWORK} always exists. Delete its pools instead.")
    everything = (RingRanges(RingId(change.name, family), (Range(0, family.size),)) for family in Family)
    candidates = config.pools if index is None else index.overlapping(everything)
    pools = [pool for pool in candidates if pool.network == change.name]
    pool_names = [pool.name for pool in pools if not is_automatic(pool)]
    if pool_names:
        detail = f"network {change.name} has pools: {listed(pool_names)}; delete them first"
        return Refusal(Reason.IN_USE, detail)
    return DecisionRequest(
        drop=tuple(pool.name for pool in pools), close=(change.name,), vacates=removed_ranges(pools, ())
    )


def _no_network_message(name: str, config: ClusterConfig) -> str:
    suggestion = did_you_mean(name, config.all_networks)
    return f"there is no network {name}.{suggestion} To create it: weaveipam network create {name}"


def _conflict_message(change: ChangePool, current: Pool | None) -> str:
    """Explains that the pool is not in the state on which the client has based its change."""
    if current is None:
        return f"there is no pool {change.name}. To list the pools: weaveipam pools"
    if is_automatic(current):
        return f"the name {change.name} is reserved. Choose another name for the pool."
    if change.base is None and change.wanted is not None:
        return f"pool {change.name} already exists. To change it: weaveipam pool change {change.name}"
    return (
        f"another client changed pool {change.name} at the same time. Review the pool, and repeat your "
        "change."
    )
