"""
Checks that daemons enforce pool policies, such as exclusions, reservations, selectors and node limits.

The module reimplements pool selection independently of the daemon, and compares the results in both
directions: an allocation must obey the policies, and a request that they allow must not be rejected as
impossible.

A request consists of `Want` objects, or *wants*, each of which asks for one address or block. A want can
specify pools by name or by label, an index into a pool, or the ranges `within` which the result must lie. If
it is `ranged`, any one address in those ranges will do.

After a pool has changed, any of its definitions may apply, because an unreachable daemon learns of the change
late. Only the first response for a key is checked, because the key may later be transferred to a node that
the pool does not select.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

from ring.address import Family, Range, subtract, union
from ring.ring import Peer
from simulations.checkers.base import Address, PendingRequests, format_address
from simulations.simulator.facts import (
    Fact,
    KeyAllocated,
    KeyRequested,
    PoolChangeRequested,
    PowerLost,
    RecordsLost,
    Refused,
    RunStarted,
)
from weaveipam.core.protocol.name_pools import is_name_pool
from weaveipam.core.protocol.requests.allocation import Allocate, Subject, Want
from weaveipam.core.protocol.selectors import parse_selector
from weaveipam.core.protocol.values import Pool, PoolRange, RingId

Labels = tuple[tuple[str, str], ...]

PERMANENT_REFUSALS = frozenset({"invalid", "no-such-pool"})
"""The refusal reasons for a request that the current pools can never serve."""
NO_ADDRESSES = "(0 of 0 in use)"
"""The text that a refusal contains if all addresses of the requested family are reserved."""


class Policies:
    """Checks that allocations obey the pool policies, and that no valid request is rejected as impossible."""

    name = "policies"

    def __init__(self) -> None:
        self._pending = PendingRequests()
        self._definitions: dict[str, list[Pool]] = {}
        """Every definition that each pool may have had, by pool name."""
        self._changed_networks: set[str] = set()
        """The networks in which a pool change was requested."""
        self._allocated: set[str] = set()
        """The keys that have received an allocation."""
        self._first_daemons: dict[str, Peer] = {}
        """The identity of the daemon at which each key was first requested."""
        self._released: set[str] = set()
        """The keys whose release was requested. They may hold nothing, even if a later response says so."""
        self._used: dict[Peer, dict[str, tuple[Address, ...]]] = {}
        """The guaranteed pod addresses, by the daemon that allocated them and then by key."""

    def on_fact(self, fact: Fact) -> Iterator[str]:
        request_fact = self._pending.on_fact(fact)
        match fact:
            case RunStarted():
                self._definitions = {pool.name: [pool] for pool in fact.pools if not is_name_pool(pool)}
            case PoolChangeRequested():
                self._record_change(fact)
            case KeyRequested():
                self._record_request(fact)
            case KeyAllocated() if request_fact is not None and request_fact.body is not None:
                yield from self._check_allocation(request_fact, request_fact.body, fact)
            case Refused() if request_fact is not None and request_fact.body is not None:
                yield from self._check_refusal(request_fact, request_fact.body, fact)
            case PowerLost() | RecordsLost():
                for identity in [peer for peer in self._used if peer.name == fact.machine]:
                    del self._used[identity]
            case _:
                pass

    def _record_change(self, fact: PoolChangeRequested) -> None:
        definitions = self._definitions.setdefault(fact.name, [])
        pools = [*definitions, *([] if fact.wanted is None else [fact.wanted])]
        self._changed_networks.update(pool.network for pool in pools)
        if fact.wanted is not None and fact.wanted not in definitions:
            definitions.append(fact.wanted)

    def _record_request(self, request_fact: KeyRequested) -> None:
        self._first_daemons.setdefault(request_fact.key, request_fact.identity)
        if not request_fact.is_allocation:
            self._released.add(request_fact.key)
            for used in self._used.values():
                used.pop(request_fact.key, None)

    # Allocations

    def _check_allocation(
        self, request_fact: KeyRequested, request: Allocate, response: KeyAllocated
    ) -> Iterator[str]:
        """Checks each address in a key's first allocation against the policies of its pool."""
        if request_fact.key in self._allocated:
            return
        self._allocated.add(request_fact.key)
        wants = request.wants or (Want(),) * len(response.addresses)
        if len(wants) != len(response.addresses):
            yield f"{request_fact.key} requested {len(wants)} addresses, but got {len(response.addresses)}"
            return
        for want, address in zip(wants, response.addresses, strict=True):
            description = f"{request_fact.machine} allocated {format_address(address)} to {request_fact.key}"
            problems = [
                _violated_policy(pool, pool_range, request, want, address, request_fact.node_labels)
                for pool, pool_range in self._pools_at(address)
            ]
            if problems and all(problems):
                yield f"{description}, but {problems[0]}"
            if request.routed and request.network not in self._changed_networks:
                serving = self._serving_pools(request, want, request_fact.node_labels)
                if not any(pool in serving for pool, _ in self._pools_at(address)):
                    yield f"{description}, although a pool with routes serves it"
            expected = self._selected_address(request, want, address[0].family, request_fact.node_labels)
            if expected is not None and address[1] != expected:
                yield f"{description}, which should have received {format_address((address[0], expected))}"
        yield from self._check_node_limit(request_fact, request, response)

    def _pools_at(self, address: Address) -> Iterator[tuple[Pool, PoolRange]]:
        """Yields each pool definition that contains an address, together with the matching pool range."""
        ring, span = address
        for pools in self._definitions.values():
            for pool in pools:
                for addresses in pool.ranges:
                    if RingId(pool.network, addresses.family) == ring and addresses.range.covers(span):
                        yield pool, addresses

    def _selected_address(
        self, request: Allocate, want: Want, family: Family, node_labels: Labels
    ) -> Range | None:
        """Returns the address that a want selects by index or by name, or None if there is no known one."""
        if request.network in self._changed_networks or want.prefix_length is not None:
            return None
        pools = self._serving_pools(request, want, node_labels)
        if want.index is not None:
            matching = (
                pool for pool in pools if any(addresses.family is family for addresses in pool.ranges)
            )
            return next((_address_at_index(pool, family, want.index) for pool in matching), None)
        preallocations = (preallocation for pool in pools for preallocation in pool.preallocations)
        preallocated = (
            preallocation.address
            for preallocation in preallocations
            if preallocation.name == request.name and preallocation.family is family
            if not want.within or any(preallocation.address in addresses for addresses in want.within)
        )
        return next((Range(address, address + 1) for address in preallocated), None)

    def _serving_pools(self, request: Allocate, want: Want, node_labels: Labels) -> list[Pool]:
        """Returns the pools that may serve a want, in the order tried. Assumes that no pool has changed."""
        pools = [
            definitions[0]
            for _, definitions in sorted(self._definitions.items())
            if definitions and definitions[0].network == request.network
        ]
        specified_pools = [pool for name in want.pools for pool in pools if pool.name == name]
        specified_pools = [
            pool for pool in specified_pools if not _why_not_served(pool, request, want, node_labels)
        ]
        if want.local_first:
            specified_pools.sort(key=lambda pool: not _selects(pool.node_selector, dict(node_labels)))
        if want.pools and not want.fallback:
            return specified_pools
        others = [
            pool for pool in pools if not _why_not_served(pool, request, _without_pools(want), node_labels)
        ]
        routed = [
            pool
            for pool in others
            if any((part.family, part.range) in request.routed for part in pool.ranges)
        ]
        others = routed or others
        if not want.selector or want.pools:
            others.sort(key=lambda pool: not any(_selectors(pool)))
        return [*specified_pools, *(pool for pool in others if pool not in specified_pools)]

    def _check_node_limit(
        self, request_fact: KeyRequested, request: Allocate, response: KeyAllocated
    ) -> Iterator[str]:
        """
        Reports if a daemon has allocated more addresses from a pool than its `node_limit` allows.

        Only pod allocations count, because durable allocations may have been transferred, and allocations
        with a TTL may have expired.
        """
        is_pod = not request.durable and response.guaranteed_s is None
        if (
            not is_pod
            or request_fact.key in self._released
            or self._first_daemons[request_fact.key] != request_fact.identity
        ):
            return
        used = self._used.setdefault(request_fact.identity, {})
        used[request_fact.key] = response.addresses
        for name in sorted(
            {pool.name for address in response.addresses for pool, _ in self._pools_at(address)}
        ):
            limits = [pool.node_limit for pool in self._definitions[name]]
            if None in limits:
                continue
            count = sum(
                address[1].size
                for addresses in used.values()
                for address in addresses
                if {pool.name for pool, _ in self._pools_at(address)} == {name}
            )
            highest = max(limit for limit in limits if limit is not None)
            if count > highest:
                yield (
                    f"{request_fact.machine} has allocated {count} addresses from {name}, "
                    f"whose node_limit is {highest}"
                )

    # Refusals

    def _check_refusal(
        self, request_fact: KeyRequested, request: Allocate, refused: Refused
    ) -> Iterator[str]:
        if refused.reason in PERMANENT_REFUSALS and self._is_possible(request, request_fact.node_labels):
            yield (
                f"{request_fact.machine} rejected {request_fact.key}, although the pools allow the request: "
                f"{refused.detail}"
            )
        if NO_ADDRESSES in refused.detail and self._has_unreserved_family(request, request_fact.node_labels):
            yield (
                f"{request_fact.machine} rejected {request_fact.key} because of a reserved address family: "
                f"{refused.detail}"
            )

    def _has_unreserved_family(self, request: Allocate, node_labels: Labels) -> bool:
        """Returns whether a request specifies no family, and its pools have unreserved addresses."""
        if request.wants or request.network in self._changed_networks:
            return False
        parts = (part for pool in self._serving_pools(request, Want(), node_labels) for part in pool.ranges)
        return any(subtract((part.range,), (*part.excluded, *part.reserved)) for part in parts)

    def _is_possible(self, request: Allocate, node_labels: Labels) -> bool:
        """Returns whether the pools can certainly serve the whole request. False if they may have changed."""
        wants = request.wants or (Want(),)
        return request.network not in self._changed_networks and all(
            self._is_want_possible(request, want, node_labels) for want in wants
        )

    def _is_want_possible(self, request: Allocate, want: Want, node_labels: Labels) -> bool:
        """Returns whether the pools can certainly serve a want. Blocks are not modelled, and give False."""
        if want.prefix_length is not None:
            return False
        pools = self._serving_pools(request, want, node_labels)
        # The pools that the want specifies determine the family, even if only a fallback pool has addresses
        # for this node.
        specified_pools = [
            pool for pool in pools if pool.name in want.pools and not (want.family or want.within)
        ]
        families = {addresses.family for pool in specified_pools or pools for addresses in pool.ranges}
        candidates = [
            (pool, addresses)
            for pool in pools
            for addresses in pool.ranges
            if want.family in {None, addresses.family} and addresses.family in families
            # A node that a `per_node` pool does not select has no block in it.
            if not pool.per_node or _selects(pool.node_selector, dict(node_labels))
        ]
        is_particular = request.sticky or request.name or want.within or want.index is not None
        if is_particular and any(pool.per_node for pool, _ in candidates):
            return False  # a node has only the addresses of its own block, and they cannot move
        if want.within:
            return any(
                not _violated_policy(
                    pool,
                    pool_range,
                    request,
                    want,
                    (RingId(pool.network, pool_range.family), addresses),
                    node_labels,
                )
                for pool, pool_range in candidates
                for addresses in _possible_results(want, pool_range.range)
                if pool_range.range.covers(addresses)
            )
        if want.index is None:
            return any(subtract((pool_range.range,), pool_range.excluded) for _, pool_range in candidates)
        indexed = (
            None if want.family is None else self._selected_address(request, want, want.family, node_labels)
        )
        return indexed is not None and any(
            pool_range.range.covers(indexed)
            and not _why_unavailable(pool, pool_range, request, want, indexed)
            for pool, pool_range in candidates
        )


def _possible_results(want: Want, pool_span: Range) -> Iterator[Range]:
    """
    Yields the results that a want with `within` can get.

    A ranged want can get any of its addresses that lie in `pool_span`. Any other want gets exactly the ranges
    that it specifies.
    """
    for addresses in want.within:
        if want.ranged:
            starts = range(max(addresses.start, pool_span.start), min(addresses.stop, pool_span.stop))
            yield from (Range(start, start + 1) for start in starts)
        else:
            yield addresses


def _without_pools(want: Want) -> Want:
    """Returns a copy of a want that specifies no pools, which is how its fallback pools are chosen."""
    return replace(want, pools=(), selector="" if want.pools else want.selector, fallback=False)


def _violated_policy(
    pool: Pool, pool_range: PoolRange, request: Allocate, want: Want, address: Address, node_labels: Labels
) -> str:
    """Returns why a client must not get an address from a pool range, or an empty string if it may."""
    ring, span = address
    if want.family not in {None, ring.family}:
        return f"IPv{want.family} was requested"
    if want.within and not any(addresses.covers(span) for addresses in want.within):
        return "a different address was requested"
    return _why_unavailable(pool, pool_range, request, want, span) or _why_not_served(
        pool, request, want, node_labels
    )


def _why_unavailable(pool: Pool, pool_range: PoolRange, request: Allocate, want: Want, span: Range) -> str:
    """Returns why a pool excludes or reserves an address for this request, or an empty string."""
    exact = want.index is not None or want.within == (span,)
    if any(addresses.meet(span) for addresses in pool_range.excluded):
        return f"pool {pool.name} excludes it"
    if not exact and pool_range.gateway is not None and pool_range.gateway in span:
        return f"it is a gateway of pool {pool.name}"
    preallocated = {
        preallocation.address for preallocation in pool.preallocations if preallocation.name == request.name
    }
    for preallocation in pool.preallocations:
        if (
            preallocation.family is pool_range.family
            and preallocation.address in span
            and preallocation.name != request.name
        ):
            return f"pool {pool.name} reserves it for {preallocation.name}"
    if (
        not exact
        and span.start not in preallocated
        and any(addresses.meet(span) for addresses in pool_range.reserved)
    ):
        return f"it is reserved in pool {pool.name}, and was not requested"
    return ""


def _why_not_served(pool: Pool, request: Allocate, want: Want, node_labels: Labels) -> str:
    """Returns why a pool does not serve a want, or an empty string if it does."""
    label_sets = _label_sets(request.subject, node_labels)
    selects = all(_selects(text, labels) for text, labels in zip(_selectors(pool), label_sets, strict=True))
    if pool.restricted and request.subject.name and not selects:
        return f"pool {pool.name} is restricted"
    if request.subject.name and not _selects(pool.namespace_selector, label_sets[1]):
        return f"pool {pool.name} is for other namespaces"
    if pool.name in want.pools:
        return ""
    if want.pools and not want.fallback:
        return f"the request did not specify pool {pool.name}"
    if want.selector and not want.pools:
        matches = parse_selector(want.selector).matches(dict(pool.labels))
        return "" if matches else f"pool {pool.name} was not selected"
    # A request for one specific address may use any pool, regardless of `manual` and selectors.
    if len(want.within) == 1 and want.within[0].size == 1:
        return ""
    is_inside = not subtract(
        union(want.within), [part.range for part in pool.ranges if part.family is want.family]
    )
    is_manual = pool.manual or (not pool.pods and (request.subject.name or request.subject.is_container))
    if is_manual and not (want.ranged and (pool.is_derived or is_inside)):
        return f"pool {pool.name} is manual"
    if selects:
        return ""
    return f"the selectors of pool {pool.name} do not match the client"


def _selects(text: str, labels: Mapping[str, str] | None) -> bool:
    """Returns whether a selector matches labels. Unknown labels (None) match only the empty selector."""
    return not text if labels is None else parse_selector(text).matches(labels)


def _selectors(pool: Pool) -> Sequence[str]:
    return pool.node_selector, pool.namespace_selector, pool.pod_selector


def _label_sets(subject: Subject, node_labels: Labels) -> Sequence[Mapping[str, str] | None]:
    """Returns the node, namespace and pod labels of a request, in the order of `_selectors`."""
    label_sets = (subject.namespace_labels, subject.labels)
    return dict(node_labels), *(None if labels is None else dict(labels) for labels in label_sets)


def _address_at_index(pool: Pool, family: Family, index: int) -> Range | None:
    """Returns the address at an index, counting through a pool's ranges of one family."""
    offset = index
    for addresses in pool.ranges:
        if addresses.family is family:
            if offset < addresses.range.size:
                return Range(addresses.range.start + offset, addresses.range.start + offset + 1)
            offset -= addresses.range.size
    return None
