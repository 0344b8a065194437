"""Lists this daemon's allocations, for paginated listings and for history queries."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import islice, takewhile

from ring.address import Range
from ring.ring import Peer
from weaveipam.core.protocol.name_pools import is_name_pool
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.requests.allocation import Allocations, GetAllocations
from weaveipam.core.protocol.requests.history import (
    DOCKER_DYNAMIC,
    GetHistory,
    HistoryEntry,
    search_terms,
)
from weaveipam.core.protocol.search import text_filter
from weaveipam.core.protocol.values import Allocation, RingId
from weaveipam.core.protocol.wording import did_you_mean
from weaveipam.core.requests.pool_choice import LIST_POOLS_HINT
from weaveipam.core.state.allocation_table import SORTED_MAX, AllocationTable
from weaveipam.core.state.local_state import LocalState

PAGE_BYTES = 1 << 20
"""The total length of keys and labels after which a page ends, even if it has not reached its limit."""
SEARCHED_MAX = 10_000
"""The most allocations that are searched for a text on one page, which takes about 10 ms."""


class AllocationLister:
    """The handler for `GetAllocations` requests."""

    def __init__(self, local: LocalState) -> None:
        self._local = local

    def respond(self, query: GetAllocations, now: float) -> Allocations | Refusal:
        """Returns one page of matching allocations, or all of them if the query has no limit."""
        if query.pool is not None and query.pool not in self._local.pools:
            suggestion = did_you_mean(
                query.pool, (pool.name for pool in self._local.pools if not is_name_pool(pool))
            )
            return Refusal(
                Reason.NO_SUCH_POOL, f"there is no pool {query.pool}.{suggestion} {LIST_POOLS_HINT}"
            )
        candidates, searched_to = self._candidates(query), None
        if query.text and query.limit is not None:
            candidates = [*islice(candidates, SEARCHED_MAX)]
            searched_to = _sort_key(candidates[-1]) if len(candidates) == SEARCHED_MAX else None
        matches = _filter(candidates, query)
        page, is_full = (tuple(matches), False) if query.limit is None else _take_page(matches, query.limit)
        expirations = self._local.allocations.expirations
        left_s = tuple(expirations.left_s(allocation, now) for allocation in page) if expirations else ()
        has_more = is_full or searched_to is not None
        return Allocations(
            page, left_s, has_more, self._other_holders(query), None if is_full else searched_to
        )

    def _candidates(self, query: GetAllocations) -> Iterable[Allocation]:
        """Returns the allocations that may match a query, sorted by network and key."""
        allocations = self._local.allocations
        if query.place is not None:
            ring, addresses = query.place
            if addresses.size > SORTED_MAX and allocations.count_starting_in(ring, addresses) > SORTED_MAX:
                return (it for it in self._ascending(query, ring.network) if _overlaps(it, ring, addresses))
            candidates = allocations.within(ring, addresses)
        elif query.key is not None:
            networks = allocations.networks() if query.network is None else (query.network,)
            candidates = [
                allocation for network in networks if (allocation := allocations.get(network, query.key))
            ]
            candidates = candidates or self._allocations_of_pod(query.key, query.network)
        else:
            return self._ascending(query, query.network)
        return sorted(
            (allocation for allocation in candidates if _sort_key(allocation) > (query.after or ("", ""))),
            key=_sort_key,
        )

    def _allocations_of_pod(self, name: str, network: str | None) -> list[Allocation]:
        """Returns the allocations of a pod, if `name` has the form `NAMESPACE/POD`."""
        namespace, slash, pod = name.partition("/")
        if not slash or "/" in pod:
            return []
        return self._local.allocations.with_labels((("pod", pod), ("namespace", namespace)), network)

    def _ascending(self, query: GetAllocations, only_network: str | None) -> Iterator[Allocation]:
        """Yields the candidates that follow the previous page, in one network or in all."""
        allocations = self._local.allocations
        first_network, last_key = query.after or ("", "")
        for network in allocations.networks() if only_network is None else (only_network,):
            if network < first_network:
                continue
            successor = f"{last_key}\0" if network == first_network else ""
            listed = allocations.ascending(network, max(successor, query.prefix), query.labels, query.pool)
            yield from (
                takewhile(lambda it: it.key.startswith(query.prefix), listed) if query.prefix else listed
            )

    def _other_holders(self, query: GetAllocations) -> tuple[Peer, ...]:
        """Returns the other members that own or use the addresses in a query."""
        if query.place is None:
            return ()
        ring, addresses = query.place
        holders = {loan.holder for loan in self._local.loans.meeting(ring, addresses)}
        owners = {run.owner for run in self._local.rings[ring].within(addresses)}
        return tuple(sorted((holders | owners) - {self._local.me}))


def present_entries(allocations: AllocationTable, query: GetHistory) -> tuple[HistoryEntry, ...]:
    """Returns history entries for the current allocations that match a history query."""
    if query.address is not None:
        family, address = query.address
        candidates = [allocations.at(RingId(network, family), address) for network in allocations.networks()]
    else:
        user = query.user or ""
        candidates = [allocations.get(network, user) for network in allocations.networks()]
        candidates += _search_by_name(allocations, user)
    in_use = {
        _sort_key(allocation): allocation
        for allocation in candidates
        if allocation and not allocation.is_idle and allocation.since <= query.end
    }
    return tuple(map(HistoryEntry, in_use.values()))


def _search_by_name(allocations: AllocationTable, name: str) -> list[Allocation]:
    """Returns the allocations of a user, possibly with duplicates."""
    is_dynamic = name == DOCKER_DYNAMIC
    candidates = [*allocations.of_user(name), *(allocations.starting_with(None, name) if is_dynamic else ())]
    return [allocation for allocation in candidates if name in search_terms(allocation)]


def _take_page(allocations: Iterable[Allocation], limit: int) -> tuple[tuple[Allocation, ...], bool]:
    """Returns the allocations that fit on one page, and whether more follow."""
    page: list[Allocation] = []
    size = 0
    for allocation in allocations:
        if len(page) >= limit or size >= PAGE_BYTES:
            return tuple(page), True
        page.append(allocation)
        size += len(allocation.key) + sum(len(name) + len(value) for name, value in allocation.labels)
    return tuple(page), False


def _sort_key(allocation: Allocation) -> tuple[str, str]:
    return allocation.network, allocation.key


def _overlaps(allocation: Allocation, ring: RingId, addresses: Range) -> bool:
    return any(it.family is ring.family and it.range.meet(addresses) for it in allocation.addresses)


def _filter(candidates: Iterable[Allocation], query: GetAllocations) -> Iterable[Allocation]:
    """Applies the filters that the choice of candidates does not guarantee."""
    if query.pool is not None:
        candidates = (it for it in candidates if any(address.pool == query.pool for address in it.addresses))
    if labels := set(query.labels):
        candidates = (it for it in candidates if labels.issubset(it.labels))
    if query.prefix:
        candidates = (it for it in candidates if it.key.startswith(query.prefix))
    return filter(text_filter(query.text), candidates) if query.text else candidates
