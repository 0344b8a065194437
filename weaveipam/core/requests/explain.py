"""
Builds the error messages for rejected allocation requests.

Each message states the immediate cause, the value involved, and a remedy. Users see these messages in the
events of their pods.

A *query* (`AddressQuery`) describes one requested address or block, and a *search* asks other members for a
match. A *name* is a sticky name or a cluster-wide key.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Sequence

from ring.address import Range, format_range, meeting, subtract, union
from ring.ring import Peer
from ring.space import largest_block
from weaveipam.core.protocol.findings import POOL_FULL, Reference
from weaveipam.core.protocol.holds import held_in
from weaveipam.core.protocol.keys import OWN_PREFIXES
from weaveipam.core.protocol.name_pools import describe_address_range
from weaveipam.core.protocol.refusals import Cause
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.requests.allocation import Allocate
from weaveipam.core.protocol.values import MANAGED_BY_SERVICES, Allocation
from weaveipam.core.protocol.wording import IN_USE_ADVICE, RELEASE_ADVICE, listed
from weaveipam.core.requests.resolve import AddressQuery
from weaveipam.core.state.last_resort import is_host_bound
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.membership_view import with_advice
from weaveipam.core.state.sticky_names import is_name_address, sticky_name_of
from weaveipam.core.transfer.space_query import Search
from weaveipam.core.transfer.waiting_clients import WaitingClient

_NAME_ADVICE = (
    "Run `weaveipam check --all`. If that reports another key with the name's address, release one of the "
    "two, because waiting does not help. Otherwise wait until the name's holder has released it"
)


def why_unavailable(
    local: LocalState, query: AddressQuery, waiting: WaitingClient, reachable: Collection[Peer]
) -> Refusal:
    """Returns the `Refusal` for a query that no reachable member can satisfy, after all searches failed."""
    if query.exact and not query.ranged:
        why = _why_not_exact(local, query, waiting, reachable)
        if why is not None:
            return why
    pools = [pool_slice.pool for pool_slice in query.slices]
    if query.within and _largest_block(query.matching(local.pools)) >= query.size:
        pools = _covered_pools(local, query)  # a range can be full although its pool is not
    findings = tuple(Reference(POOL_FULL, pool) for pool in pools)
    obstacle = _why_unreachable(local, query, reachable) or _why_withheld(local, query)
    cause = Cause.RANGE_FULL if query.ranged and not obstacle else None
    return Refusal(
        Reason.EXHAUSTED, _why_exhausted(local, query, waiting, obstacle), cause, findings=findings
    )


def _why_not_exact(
    local: LocalState, query: AddressQuery, waiting: WaitingClient, reachable: Collection[Peer]
) -> Refusal | None:
    """
    Explains why a specific address, block or name cannot be allocated.

    Returns None if it is not known to be in use and has no unreachable owner, so it may simply not be free.
    """
    addresses, target = query.within[0], _describe_target(query, waiting)
    lent = next(iter(local.loans.meeting(query.ring, addresses)), None)
    if lent is not None:
        return _in_use(target, f"by key {lent.loan.key} at {lent.holder.name}")
    allocation = local.allocations.at(query.ring, addresses.start)
    if allocation is not None:
        return _in_use(target, f"by key {allocation.key} at this node")
    run = local.rings[query.ring].at(addresses.start)
    if any(search.in_use_at for search in waiting.failed.values()):
        where = "here" if run is None else f"at {run.owner.name}"
        return _in_use(target, where, _NAME_ADVICE if is_name_address(query.within) else IN_USE_ADVICE)
    if run is None or run.owner in reachable:
        return None
    detail = f"{target} is owned by {_describe_unreachable(run.owner, reachable)}"
    return Refusal(Reason.NOT_OWNER, with_advice(detail, local.advise((run.owner,))))


def _in_use(target: str, where: str, advice: str = IN_USE_ADVICE) -> Refusal:
    return Refusal(Reason.IN_USE, f"{target} is in use {where}. {advice}.")


def _describe_unreachable(owner: Peer, reachable: Collection[Peer]) -> str:
    """Describes an unreachable owner, which may be an earlier identity of a daemon that is running."""
    if any(peer.name == owner.name for peer in reachable):
        return f"{owner}, an earlier identity of {owner.name}"
    return f"{owner.name}, which is unreachable"


def _why_exhausted(local: LocalState, query: AddressQuery, waiting: WaitingClient, why: str) -> str:
    """Explains a shortage. `why` says why addresses that may be free are out of reach, or is empty."""
    largest = _largest_block(query.matching(local.pools))
    if query.size == 1 and not largest:
        return (
            f"{_subject(query)} {_verb(query, 'has', 'have')} no address for automatic allocation, because "
            "all are reserved, pre-allocated, excluded or beyond the pool's limit. Request a specific "
            "address, or add a range."
        )
    if largest < query.size:
        return (
            f"{_subject(query)} {_verb(query, 'has', 'have')} no block of {query.size} addresses: the "
            f"largest one has {largest}. Request a smaller block, or add a larger pool."
        )
    if query.size == 1:
        if not why:
            return _why_full(local, query)
        return f"{_subject(query)} {_verb(query, 'has', 'have')} no free address that can be reached: {why}"
    free = [
        addresses
        for pool_slice in query.slices
        for addresses in local.pools.spaces[pool_slice].space.free_ranges()
    ]
    why = why or _why_not_assembled(query, waiting)
    return (
        f"{_subject(query)} {_verb(query, 'has', 'have')} no free block of {query.size} addresses, and this "
        f"node's largest has {_largest_block(free)}: {why}"
    )


def _why_full(local: LocalState, query: AddressQuery) -> str:
    size = _count_matching(local, query)
    remedy = "Widen the range in the network configuration"
    if not query.within:
        remedy = f"Add a range to the definition of {'a' if query.slices[1:] else 'the'} pool"
    verb = _verb(query, "is", "are")
    also_full = "".join(f", so pool {pool} is full too" for pool in _covered_pools(local, query)[:1])
    return f"{_subject(query)} {verb} full ({size} of {size} in use){also_full}. {remedy}{RELEASE_ADVICE}."


def _covered_pools(local: LocalState, query: AddressQuery) -> list[str]:
    """Returns the pools whose allocatable addresses are all inside the ranges that a query specifies."""
    if not query.within:
        return []
    spaces = (
        (pool_slice.pool, local.pools.spaces[pool_slice].assignable)
        for pool_slice in query.slices
        if not pool_slice.reserved
    )
    return [pool for pool, ranges in spaces if ranges and not subtract(ranges, query.within)]


def _count_matching(local: LocalState, query: AddressQuery) -> int:
    """Returns the number of addresses that match a query, whether or not they are free."""
    return sum(addresses.size for addresses in query.matching(local.pools))


def _verb(query: AddressQuery, singular: str, plural: str) -> str:
    """Returns the form of a verb that agrees with the subject from `_subject`."""
    return plural if len(query.within or query.slices) > 1 else singular


def _subject(query: AddressQuery) -> str:
    """Describes the ranges that a query specifies, or else its pools, as the subject of a sentence."""
    texts = [describe_address_range(query.ring.family, addresses) for addresses in query.within] or [
        pool_slice.pool for pool_slice in query.slices
    ]
    kind = "range" if query.within else "pool"
    return f"{kind}{'s' if texts[1:] else ''} {listed(texts)}"


def why_blocked(local: LocalState, query: AddressQuery, key: str) -> Refusal | None:
    """
    Returns a `Refusal` if a query may not be served even from free addresses, and otherwise None.

    That is the case if the requested address is on hold because a backup that contains it is being restored,
    or if each of the query's pools is disabled or has reached its `node_limit`.
    """
    pools = local.pools
    # A hold only stops weaveipam's own controllers, which choose addresses automatically. A user may still
    # request the address explicitly.
    is_guarded = query.exact and key.startswith(OWN_PREFIXES)
    pool_range = pools.range_at(query.ring, query.within[0].start) if is_guarded else None
    if pool_range is not None and held_in(pool_range[1], query.within[0]):
        detail = (
            f"{format_range(query.ring.family, query.within[0])} is held for an allocation in a backup. "
            "Finish the restore. Abandon it only if no machine uses the held addresses: "
            f"weaveipam pool change {pool_range[0]} --clear hold"
        )
        return Refusal(Reason.NOT_READY, detail, Cause.HELD, pool_range[0])
    if any(local.can_allocate(query.size, pool_slice) for pool_slice in query.slices):
        return None
    disabled = [pool_slice.pool for pool_slice in query.slices if not pools.enabled(pool_slice)]
    if len(disabled) == len(query.slices):
        names = f"pools {listed(disabled)} are" if disabled[1:] else f"pool {disabled[0]} is"
        detail = f"{names} disabled. To enable {disabled[0]}: weaveipam pool enable {disabled[0]}"
        return Refusal(Reason.CONFLICT, detail)
    return _why_limited(local, [pool_slice.pool for pool_slice in query.slices if pools.enabled(pool_slice)])


def why_service_pool_unavailable(local: LocalState, query: AddressQuery, request: Allocate) -> Refusal | None:
    """
    Returns a `Refusal` if a query includes a Service pool that other clients may not use yet, or None.

    Before a client other than the Service controller can use such a pool, the daemon must register the pool
    as shared with the API server (see `state.service_guard`).
    """
    if not local.pools.for_services or request.dry_run or MANAGED_BY_SERVICES in request.labels:
        return None
    for name in (pool_slice.pool for pool_slice in query.slices):
        if name in local.pools.for_services and not local.service_guard.admit(name):
            detail = (
                f"only Services have used pool {name} so far, so its first other use needs the API server"
            )
            return Refusal(Reason.NOT_READY, detail, Cause.SERVICE_POOL, name)
    return None


def why_over_node_limit(local: LocalState, allocation: Allocation) -> Refusal | None:
    """Returns a `Refusal` if reusing a sticky name's addresses would exceed a `node_limit`, or None."""
    sizes: Counter[str] = Counter()
    for assigned in allocation.client_addresses:
        sizes[assigned.pool] += assigned.range.size
    full = [pool for pool, size in sizes.items() if not local.has_room(size, pool)]
    return _why_limited(local, full) if full else None


def _why_limited(local: LocalState, pools: Sequence[str]) -> Refusal:
    limits = [f"{pool} ({local.used_in(pool)} of {local.pools[pool].node_limit})" for pool in pools]
    detail = (
        f"this node has reached the node_limit of pool {listed(limits)}. Use another node, or raise "
        f"the limit: weaveipam pool change {pools[0]} --node-limit N"
    )
    return Refusal(Reason.EXHAUSTED, detail, Cause.NODE_LIMIT)


def format_allocation(allocation: Allocation) -> str:
    """Formats the addresses of an allocation, without the hidden name address."""
    return ", ".join(
        format_range(assigned.family, assigned.range) for assigned in allocation.client_addresses
    )


def _describe_target(query: AddressQuery, waiting: WaitingClient) -> str:
    """Describes the address, block or name that a query asks for."""
    if is_name_address(query.within):
        return _describe_name(waiting.request)
    return format_range(query.ring.family, query.within[0])


def _describe_name(request: Allocate) -> str:
    """Describes the sticky name or cluster-wide key of a request."""
    return f"key {request.key}" if request.cluster_wide else f"name {sticky_name_of(request)}"


def why_name_not_stored(waiting: WaitingClient, electors: str) -> str:
    """Explains that the electors did not store a name in time. `electors` is the rest of the sentence."""
    return f"{_describe_name(waiting.request)} {electors}."


def why_name_unreachable(
    local: LocalState, waiting: WaitingClient, holder: Peer, reachable: Iterable[Peer], *, is_certain: bool
) -> str:
    """
    Explains that a name is at the member `holder`, which did not respond in time.

    `is_certain` is true if the electors have confirmed that the name is in use.
    """
    has = "has its addresses" if is_certain else "may be in use"
    where = f"{holder.name}, which did not respond within {waiting.request.wait_s:g} s"
    if any(peer.name == holder.name and peer > holder for peer in reachable):
        where = f"{holder}, an earlier identity of {holder.name}"
    why = f"{_describe_name(waiting.request)} {has} at {where}"
    return with_advice(why, local.advise((holder,)))


def why_no_name_pool(request: Allocate) -> str:
    """Explains that a network's first name timed out waiting for the decision to create its name pool."""
    return (
        f"{_describe_name(request)} is the first of its kind in network {request.network}, which needs a "
        f"decision. The members did not reach one within {request.wait_s:g} s. Try again, or see which of "
        "them are down: weaveipam members"
    )


def why_not_from_reserve(local: LocalState, query: AddressQuery, request: Allocate) -> str:
    """Explains why the boot reserve cannot serve a query. The result is empty unless a container asks."""
    if not is_host_bound(request):
        return ""
    pools = ", ".join(dict.fromkeys(pool_slice.pool for pool_slice in query.slices))
    reserves = [part for it in query.slices for part in local.last_resort.of(local.pools, it).reserve]
    size = sum(part.size for span in query.matching(local.pools) for part in meeting(union(reserves), span))
    if query.exact:
        cause = (
            "the requested address is in use" if size else "no container here has had the requested address"
        )
    elif size:
        cause = f"its {size} matching addresses in pool {pools} are in use"
    else:
        cause = f"it has no matching address in pool {pools}, which only a container's earlier use would add"
    return f"containers get addresses only from this host's boot reserve, but {cause}"


def why_late(
    waiting: WaitingClient, search: Search | None, why_not_ready: str, *, is_absent: bool = False
) -> str:
    """
    Explains why a request got no address before its deadline.

    Args:
        waiting: The request.
        search: The search that the request was waiting for, if any.
        why_not_ready: Why this daemon may not request addresses from other members yet, or empty if it may.
        is_absent: Whether this daemon is marked as absent.
    """
    if why_not_ready:
        return f"the daemon is not ready: {why_not_ready}"
    if is_absent and search is not None:
        return (
            "this daemon is marked as absent, so it receives no addresses until it reaches a majority of the "
            "electors. Run `weaveipam check`."
        )
    searches = [*waiting.failed.values()]
    if search is not None:
        searches.append(search)
    silent = {peer.name for search in searches for peer in (*search.unresponsive, *search.tries)}
    suffix = f": no response from {listed(sorted(silent))}" if silent else ""
    return (
        f"no other daemon transferred addresses to this one within {waiting.request.wait_s:g} s{suffix}. Try "
        "again."
    )


def _largest_block(ranges: Iterable[Range]) -> int:
    """Returns the size of the largest aligned block in the ranges, or 0 if there are no ranges."""
    return max((largest_block(addresses).size for addresses in ranges), default=0)


def _why_not_assembled(query: AddressQuery, waiting: WaitingClient) -> str:
    """Explains why no block could be assembled from several owners, and mentions the best candidate."""
    candidates = [
        search.best_candidate for search in waiting.failed.values() if search.best_candidate is not None
    ]
    if not candidates:
        return "other nodes have none either. Request a smaller block, or release unused addresses."
    block, free = max(candidates, key=lambda candidate: candidate[1])
    text = format_range(query.ring.family, block)
    if free == block.size:
        return f"other nodes took addresses of {text} first. Try again."
    return (
        f"the best one, {text}, has {free} of {block.size} free. "
        "Request a smaller block, or release unused addresses in this one."
    )


def _why_withheld(local: LocalState, query: AddressQuery) -> str:
    """Explains that matching addresses are being removed from their pool. Returns "" if none are."""
    withheld = local.cooldowns.withheld(query.ring)
    count = sum(
        overlap.size for addresses in query.matching(local.pools) for overlap in meeting(withheld, addresses)
    )
    if not count:
        return ""
    return (
        f"{count} of {_count_matching(local, query)} addresses are being removed from their pool. Add a pool."
    )


def _why_unreachable(local: LocalState, query: AddressQuery, reachable: Collection[Peer]) -> str:
    """Explains that unreachable daemons own matching addresses, with advice. Returns "" if they own none."""
    sizes: Counter[Peer] = Counter()
    for addresses in query.matching(local.pools):
        for run in local.rings[query.ring].within(addresses):
            holder = local.current_holder(run)
            if holder not in reachable:
                sizes[holder] += run.size
    if not sizes:
        return ""
    owners = sorted(sizes, key=lambda owner: (-sizes[owner], owner))
    total = "1 address belongs" if sizes.total() == 1 else f"{sizes.total()} addresses belong"
    running = {peer.name for peer in reachable}
    why = f"{total} to {_describe_unreachable(owners[0], reachable)}"
    if owners[1:]:
        shares = [f"{owner if owner.name in running else owner.name} ({sizes[owner]})" for owner in owners]
        why = f"{total} to unreachable members: {listed(shares)}"
    if any(owner.name not in running for owner in owners):
        why += (
            ". An unreachable node keeps its share until it returns, because it may still be allocating "
            "behind a network partition"
        )
        if query.ranged:
            why += (
                ". To get addresses now, widen the range in the NetworkAttachmentDefinition or CNI "
                "configuration"
            )
    return with_advice(why, local.advise(owners))
