"""Lists this daemon's allocations, for paginated listings and for history queries."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Iterator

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
from weaveipam.core.protocol.values import Allocation, RingId
from weaveipam.core.protocol.wording import did_you_mean
from weaveipam.core.requests.pool_choice import LIST_POOLS_HINT
from weaveipam.core.state.allocation_table import AllocationTable
from weaveipam.core.state.local_state import LocalState

PAGE_BYTES = 1 << 20
"""The total length of keys and labels after which a page ends, even if it has not reached its limit."""


class AllocationLister:
    """The handler for `GetAllocations` requests."""

    def __init__(self, local: LocalState) -> None:
        self._local = local
        self._sorted_keys: dict[str, list[str]] = {}
        """
        The sorted keys of each network, as of the first page of a listing.

        With this snapshot, the cost of a page depends only on its length. In return, later pages may omit
        allocations that were made after the first page.
        """

    def respond(self, query: GetAllocations, now: float) -> Allocations | Refusal:
        """Returns one page of matching allocations, or all of them if the query has no limit."""
        if query.pool is not None and query.pool not in self._local.pools:
            suggestion = did_you_mean(
                query.pool, (pool.name for pool in self._local.pools if not is_name_pool(pool))
            )
            return Refusal(
                Reason.NO_SUCH_POOL, f"there is no pool {query.pool}.{suggestion} {LIST_POOLS_HINT}"
            )
        matches = (held for held in self._candidates(query) if _matches(held, query))
        page, has_more = (tuple(matches), False) if query.limit is None else _take_page(matches, query.limit)
        expirations = self._local.allocations.expirations
        left_s = tuple(expirations.left_s(allocation, now) for allocation in page) if expirations else ()
        return Allocations(page, left_s, has_more, self._other_holders(query))

    def _candidates(self, query: GetAllocations) -> Iterable[Allocation]:
        """Returns the allocations that may match a query, sorted by network and key."""
        allocations = self._local.allocations
        if query.place is not None:
            candidates = allocations.within(*query.place)
        elif query.key is not None:
            networks = allocations.networks() if query.network is None else (query.network,)
            candidates = [
                allocation for network in networks if (allocation := allocations.get(network, query.key))
            ]
            candidates = candidates or self._allocations_of_pod(query.key, query.network)
        elif query.labels:
            candidates = allocations.with_labels(query.labels, query.network)
        else:
            return self._allocations_after(query)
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

    def _allocations_after(self, query: GetAllocations) -> Iterator[Allocation]:
        """Yields all allocations that follow the last allocation of the previous page."""
        allocations = self._local.allocations
        if query.after is None or not self._sorted_keys:
            self._sorted_keys = allocations.keys()
        first_network, last_key = query.after or ("", "")
        for network, keys in self._sorted_keys.items():
            if network < first_network or query.network not in {None, network}:
                continue
            start = bisect_right(keys, last_key) if network == first_network else 0
            for index in range(start, len(keys)):
                allocation = allocations.get(network, keys[index])
                if allocation is not None:
                    yield allocation
        self._sorted_keys = {}  # the listing is complete, so free the snapshot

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
    """Returns the allocations of a user, possibly with duplicates. Scans all of them."""
    candidates = allocations.with_labels((), None)
    if name != DOCKER_DYNAMIC:
        values = {name, name.partition("/")[2]}
        # Filter by label values and keys first, because that is much faster than `search_terms`.
        candidates = [
            *(allocation for allocation in candidates for _, text in allocation.labels if text in values),
            *(allocation for allocation in candidates if allocation.key.endswith(name)),
        ]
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


def _matches(allocation: Allocation, query: GetAllocations) -> bool:
    if query.pool is not None and all(address.pool != query.pool for address in allocation.addresses):
        return False
    return not query.labels or set(query.labels) <= set(allocation.labels)
