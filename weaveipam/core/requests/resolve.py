"""
Resolves an allocation request into queries, which specify the pools and ranges for each address.

A request contains one `Want` for each address or block that it asks for. Each want becomes an `AddressQuery`,
which lists the *pool slices* to try. A slice consists of either the reserved or the unreserved addresses of
one pool in one address family. Reserved addresses are allocated only on explicit request.

This module rejects requests that the configured pools can never satisfy. It does not consider which addresses
are free.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial

from ring.address import Family, Range, format_range, meeting
from weaveipam.core.access import has_selectors
from weaveipam.core.protocol.keys import CLUSTER, IDLE_NAME_PREFIX
from weaveipam.core.protocol.name_pools import automatic_name
from weaveipam.core.protocol.refusals import Cause
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.requests.allocation import Allocate, PoolChoice, Want
from weaveipam.core.protocol.values import (
    ADDRESSES_MAX,
    KEY_BYTES_MAX,
    LABEL_BYTES_MAX,
    LABELS_MAX,
    NAMES,
    TTL_MAX_S,
    Allocation,
    Assigned,
    RingId,
)
from weaveipam.core.protocol.wording import listed
from weaveipam.core.requests.pool_choice import (
    LIST_POOLS_HINT,
    candidates,
    in_no_pool,
    why_uncovered,
    why_unserved,
)
from weaveipam.core.requests.prefix_kinds import filter_by_kind
from weaveipam.core.requests.query_cache import cache_key, cached
from weaveipam.core.state.node_blocks import ranges_of
from weaveipam.core.state.pools import Pools, PoolSlice
from weaveipam.core.state.sticky_names import name_address


@dataclass(frozen=True, slots=True)
class AddressQuery:
    """A query for `size` aligned addresses from any of `slices`, limited to `within` unless that is empty."""

    ring: RingId
    slices: tuple[PoolSlice, ...]
    within: tuple[Range, ...]
    size: int
    ranged: bool = False
    """Whether `within` is a range to choose from, even if it contains a single address. See `Want`."""
    fallback_slices: frozenset[PoolSlice] = frozenset()
    """The fallback slices, which are used only if no member has a free address in the slices before them."""
    ordinary: AddressQuery | None = None
    """
    If the query is for a pre-allocated address, the query that would apply without the pre-allocation.

    A key or sticky name keeps an address that matches it, and a container's other interfaces use it.
    """

    def of(self, wanted: Callable[[PoolSlice], bool]) -> AddressQuery:
        """Returns this query with only the slices that `wanted` accepts."""
        slices = tuple([pool_slice for pool_slice in self.slices if wanted(pool_slice)])
        return self if slices == self.slices else replace(self, slices=slices)

    @property
    def exact(self) -> bool:
        """Whether the query asks for one specific address or block."""
        return len(self.within) == 1 and self.within[0].size == self.size

    def matching(self, pools: Pools) -> list[Range]:
        """Returns all addresses that match the query, whether or not they are free."""
        spaces = [pools.spaces[pool_slice] for pool_slice in self.slices]
        if not self.within:
            return [addresses for space in spaces for addresses in space.assignable]
        return [
            overlap
            for space in spaces
            for addresses in self.within
            for overlap in space.assignable_within(addresses)
        ]

    def accepts(self, assigned: Assigned) -> bool:
        """Returns whether an allocated address or block satisfies the query."""
        if self.ordinary is not None and self.ordinary.accepts(assigned):
            return True
        return (
            assigned.family is self.ring.family
            and assigned.range.size == self.size
            and assigned.pool in {pool_slice.pool for pool_slice in self.slices}
            and (not self.within or any(within.covers(assigned.range) for within in self.within))
        )


def resolve(
    request: Allocate, pools: Pools, node_labels: Mapping[str, str] | None = None
) -> tuple[AddressQuery, ...] | Refusal:
    """
    Returns one query for each requested address, or a `Refusal` if the request can never be satisfied.

    Args:
        request: The client's request.
        pools: All pools.
        node_labels: This node's labels, or None to ignore the pools' selectors because the key already has
            addresses.
    """
    problem = why_malformed(request)
    if problem:
        return Refusal(Reason.INVALID, problem)
    return _resolve_cached(request.choice, pools, node_labels)


def _resolve_cached(
    request: PoolChoice, pools: Pools, node_labels: Mapping[str, str] | None
) -> tuple[AddressQuery, ...] | Refusal:
    if not pools.names(request.network):
        return Refusal(Reason.NO_SUCH_POOL, _why_no_pools(request.network))
    compute = partial(_resolve_uncached, request, pools, node_labels)
    if any(addresses.size == 1 for want in request.wants for addresses in want.within):
        return compute()  # requests for a specific address rarely repeat
    return cached(pools, cache_key(request, pools, node_labels), compute)


def _resolve_uncached(
    request: PoolChoice, pools: Pools, node_labels: Mapping[str, str] | None
) -> tuple[AddressQuery, ...] | Refusal:
    """Resolves a well-formed request without the cache, in time linear in the network's number of pools."""
    queries: list[AddressQuery] = []
    for want in request.wants or (Want(),):
        names = candidates(request, want, pools, node_labels)
        if not isinstance(names, Refusal):
            names = filter_by_kind(want, request.network, names, pools)
        if isinstance(names, Refusal):
            return names
        choice = _Choice(request, want, names, pools, node_labels)
        families = choice.families()
        if not families:
            family = int(want.family or Family.V4)
            return Refusal(
                Reason.INVALID, f"no IPv{family} addresses in {_describe_pools(names)}. {LIST_POOLS_HINT}"
            )
        for family in families:
            query = choice.query(family)
            if isinstance(query, Refusal):
                return query
            if query.ordinary is not None and any(query.within == other.within for other in queries):
                query = query.ordinary  # an earlier want gets the pre-allocated address
            queries.append(query)
    if request.other_families:
        queries += _other_family_queries(
            request, {query.ring.family for query in queries}, pools, node_labels
        )
        queries.sort(key=lambda query: query.ring.family)
    return tuple(queries)


def _other_family_queries(
    request: PoolChoice,
    requested_families: Collection[Family],
    pools: Pools,
    node_labels: Mapping[str, str] | None,
) -> list[AddressQuery]:
    """
    Returns queries for the address families that the request does not specify, where a pool has them.

    The queries use `other_pools`, or else the pools that the request specifies. If there are none, they use
    the pools that would serve a request without wants.
    """
    pool_names = request.other_pools
    if pool_names is None:
        pool_names = next((want.pools for want in request.wants if want.pools), ())
    local_first = any(want.local_first for want in request.wants)
    families = (family for family in _families_of(pool_names, pools) if family not in requested_families)
    wants = tuple(Want(family, pool_names, local_first=local_first) for family in families)
    if pool_names and not wants:
        return []
    queries = _resolve_cached(request._replace(wants=wants, other_families=False), pools, node_labels)
    if isinstance(queries, Refusal):
        return []
    return [
        query
        for query in queries
        if query.ring.family not in requested_families and not _is_fully_reserved(query, pools)
    ]


def _is_fully_reserved(query: AddressQuery | Refusal, pools: Pools) -> bool:
    """Returns whether a query asks for any address in a family that all of its pools have fully reserved."""
    if isinstance(query, Refusal) or query.within:
        return False
    return all(pools.is_all_reserved(pool_slice.pool, query.ring.family) for pool_slice in query.slices)


def why_malformed(request: Allocate) -> str:
    """Explains why a request is invalid regardless of the pools. Returns "" if it is valid."""
    if not _is_text(request.key, KEY_BYTES_MAX) or not request.key:
        return f"a key must have 1 to {KEY_BYTES_MAX} bytes of text"
    if request.key.startswith(IDLE_NAME_PREFIX):
        return (
            f"keys that begin with {IDLE_NAME_PREFIX} are reserved for names. Request a sticky address with "
            "that name."
        )
    if request.cluster_wide and (request.sticky or request.ttl_s is not None):
        return "a cluster-wide key cannot be sticky or have a time to live"
    if request.sticky and (request.sticky_name or request.name or request.key).startswith(CLUSTER):
        return f"sticky names that begin with {CLUSTER} are reserved"
    name_bytes_max = KEY_BYTES_MAX - (len(IDLE_NAME_PREFIX) if request.sticky else 0)
    if not _is_text(request.name, name_bytes_max):
        return f"a name must have at most {name_bytes_max} bytes of text"
    if len(request.labels) > LABELS_MAX:
        return f"the request has {len(request.labels)} labels, and at most {LABELS_MAX} are allowed"
    if not all(_is_text(text, LABEL_BYTES_MAX) for label in request.labels for text in label):
        return f"the name and the value of a label must each have at most {LABEL_BYTES_MAX} bytes of text"
    if len(request.wants) > ADDRESSES_MAX:
        return f"the request asks for {len(request.wants)} addresses, and at most {ADDRESSES_MAX} are allowed"
    if request.ttl_s is not None and not 1 <= request.ttl_s <= TTL_MAX_S:
        return f"a time to live must be 1 to {TTL_MAX_S} whole seconds, not {request.ttl_s}"
    return ""


def _is_text(text: str, bytes_max: int) -> bool:
    """
    Returns whether a string can be encoded as UTF-8 in at most `bytes_max` bytes.

    A string from JSON can contain lone surrogates, which cannot be encoded or stored.
    """
    try:
        return len(text.encode()) <= bytes_max
    except UnicodeEncodeError:
        return False


def repeated(request: Allocate, existing: Allocation) -> Allocate:
    """
    Narrows a repeated request to the family and pool of each address that its key already has.

    The request then still matches its allocation if the pools have changed since. A want is not tied to the
    existing pool if it insists on certain pools (by name or selector, without `fallback`), or if it asks for
    a range or family that the existing address does not match.
    """
    if request.other_families:
        request = _with_existing_families(request, existing)
    if len(request.wants) != len(existing.client_addresses):
        return request
    wants: list[Want] = []
    for want, assigned in zip(request.wants, existing.client_addresses, strict=True):
        narrowed = replace(want, family=want.family or assigned.family)
        is_within = not want.within or any(within.covers(assigned.range) for within in want.within)
        may_change = want.fallback or not (want.pools or want.selector)
        if is_within and may_change and narrowed.family is assigned.family:
            narrowed = replace(narrowed, pools=(assigned.pool,), fallback=False)
        wants.append(narrowed)
    return replace(request, wants=tuple(wants))


def _with_existing_families(request: Allocate, existing: Allocation) -> Allocate:
    """Replaces `other_families` in a request with explicit wants for the families that its key has."""
    unmatched = list(request.wants)
    wants: list[Want] = []
    for assigned in existing.client_addresses:
        matching_want = next((want for want in unmatched if want.family in {None, assigned.family}), None)
        if matching_want is not None:
            unmatched.remove(matching_want)
        wants.append(matching_want or Want(assigned.family))
    return replace(request, wants=(*wants, *unmatched), other_families=False)


def satisfies(existing: Allocation, queries: Sequence[AddressQuery]) -> bool:
    """Returns whether each address of an allocation matches the corresponding query."""
    return len(existing.client_addresses) == len(queries) and all(
        query.accepts(assigned) for assigned, query in zip(existing.client_addresses, queries, strict=True)
    )


def _families_of(names: Sequence[str], pools: Pools) -> tuple[Family, ...]:
    """Returns the address families that occur in the given pools."""
    return tuple(family for family in Family if any(pools.has_family(name, family) for name in names))


def _default_families(names: Sequence[str], pools: Pools) -> tuple[Family, ...]:
    """
    Returns the address families that a client gets if its request specifies none.

    A cluster that was formed with one pool per family should be dual-stack, but an IPv6 pool that is created
    later for another purpose must not affect existing clients. So if any pool has IPv4, only the pools with
    IPv4 and the cluster's initial pools count. Otherwise all pools count. See `state.families`.
    """
    sources = [name for name in names if pools.has_family(name, Family.V4)]
    sources = (
        [*sources, *(name for name in names if name in pools.default_family_pools)] if sources else [*names]
    )
    return _families_of(sources, pools)


@dataclass(frozen=True, slots=True)
class _Choice:
    """One requested address or block, and the pools that may serve it."""

    request: PoolChoice
    want: Want
    names: tuple[str, ...]
    """The names of the candidate pools, in the order in which they are tried."""
    pools: Pools
    """All pools."""
    node_labels: Mapping[str, str] | None

    def families(self) -> tuple[Family, ...]:
        """Returns the families that need a query. Only a request without any wants can have several."""
        if not self.request.wants:
            return self._without_reserved(_default_families(self.names, self.pools))
        families = _families_of(self.names, self.pools)
        if self.want.family is not None:
            return (self.want.family,) if self.want.family in families else ()
        return () if self.want.within else self._without_reserved(families)[:1]

    def _without_reserved(self, families: tuple[Family, ...]) -> tuple[Family, ...]:
        """Omits fully reserved families, unless none would remain. This lets an operator retire a family."""
        if not families[1:]:
            return families
        return (
            tuple(family for family in families if not _is_fully_reserved(self.query(family), self.pools))
            or families
        )

    def query(self, family: Family) -> AddressQuery | Refusal:
        """Returns the query for this want in one family, or a `Refusal`."""
        want, ring = self.want, RingId(self.request.network, family)
        if any(addresses.stop > family.size for addresses in want.within):
            return Refusal(
                Reason.INVALID, f"the requested range ends after the last IPv{int(family)} address"
            )
        length = family.bits if want.prefix_length is None else want.prefix_length
        if not 0 <= length <= family.bits:
            return Refusal(Reason.INVALID, f"a prefix length must be 0 to {family.bits}, not {length}")
        size = 1 << (family.bits - length)
        within: Sequence[Range] | Refusal = want.within
        if want.index is not None:
            within = self._address_at_index(want.index, ring)
        if isinstance(within, Refusal):
            return within
        query = self._query_within(ring, within, size)
        preallocated = self._preallocated_address(family, within) if size == 1 else ()
        if not preallocated:
            return query
        fixed = self._query_within(ring, preallocated, size)
        if isinstance(fixed, Refusal):
            return fixed
        return replace(fixed, ranged=False, ordinary=None if isinstance(query, Refusal) else query)

    def _query_within(self, ring: RingId, within: Sequence[Range], size: int) -> AddressQuery | Refusal:
        """Returns the query for `size` addresses in `within`, or anywhere in the pools if that is empty."""
        want, pools, family = self.want, self.pools, ring.family
        slices = [PoolSlice(name, ring) for name in self.names]
        if len(within) == 1 and within[0].size == size:
            preallocated_to = pools.preallocated_to(ring, within[0])
            if preallocated_to not in {None, self.request.name}:
                text = format_range(family, within[0])
                detail = (
                    f"{text} is reserved for {preallocated_to}. Use that name, or request another address."
                )
                return Refusal(Reason.CONFLICT, detail)
            slices = [pools.slice_for(name, ring, within) for name in self.names]
        slices = [pool_slice for pool_slice in slices if self._has_any(pool_slice, within)]
        if not slices:
            return self._why_no_address(ring, within)
        fallback_slices = self._fallback_slices(slices)
        if want.ranged and not want.pools:  # the order of the ranges overrides the order of pool names
            slices.sort(key=lambda pool_slice: (pool_slice in fallback_slices, self._first_range(pool_slice)))
        return AddressQuery(ring, tuple(slices), tuple(within), size, want.ranged, fallback_slices)

    def _first_range(self, pool_slice: PoolSlice) -> int:
        """Returns the index of the first requested range in which a pool slice has addresses."""
        overlaps = map(self.pools.spaces[pool_slice].assignable_within, self.want.within)
        return next((index for index, addresses in enumerate(overlaps) if addresses), 0)

    def _fallback_slices(self, slices: Sequence[PoolSlice]) -> frozenset[PoolSlice]:
        """
        Returns the slices to use only when the preferred slices are exhausted.

        If the want lists pools, only the first is preferred. Otherwise `_is_preferred` decides.
        """
        if self.want.pools:
            return frozenset(slices[1:])
        if self.want.selector or self.node_labels is None:
            return frozenset()
        non_preferred = [pool_slice for pool_slice in slices if not self._is_preferred(pool_slice.pool)]
        return frozenset(non_preferred) if len(non_preferred) < len(slices) else frozenset()

    def _is_preferred(self, name: str) -> bool:
        """
        Returns whether to try a pool before the others.

        That applies to pools with selectors. If the want specifies ranges, it also applies to pools that are
        derived from NetworkAttachmentDefinitions.
        """
        pool = self.pools[name]
        return has_selectors(pool) or (self.want.ranged and pool.is_derived)

    def _has_any(self, pool_slice: PoolSlice, within: Sequence[Range]) -> bool:
        """Returns whether a pool slice exists, and has addresses in `within` unless that is empty."""
        space = self.pools.spaces.get(pool_slice)
        return space is not None and (not within or any(map(space.assignable_within, within)))

    def _address_at_index(self, index: int, ring: RingId) -> tuple[Range, ...] | Refusal:
        """Returns the address at position `index` in the first candidate pool that has the ring's family."""
        if self.want.within or self.want.prefix_length is not None:
            detail = "an index specifies one address. Omit the range and the prefix length."
            return Refusal(Reason.INVALID, detail)
        name = next(name for name in self.names if self.pools.has_family(name, ring.family))
        offset = index
        for addresses in ranges_of(self.pools[name], ring.family):
            if 0 <= offset < addresses.size:
                return (Range(addresses.start + offset, addresses.start + offset + 1),)
            offset -= addresses.size
        detail = (
            f"pool {name} has no address {index}: its IPv{int(ring.family)} addresses are "
            f"0 to {index - offset - 1}"
        )
        return Refusal(Reason.INVALID, detail)

    def _preallocated_address(self, family: Family, within: Sequence[Range]) -> tuple[Range, ...]:
        """
        Returns the first address that a candidate pool has preallocated to the request's name, if any.

        The address must be in `within`, unless that is empty.
        """
        if not self.request.name:
            return ()
        for pool in self.names:
            for preallocation in self.pools[pool].preallocations:
                if preallocation.name != self.request.name or preallocation.family is not family:
                    continue
                if not within or any(preallocation.address in addresses for addresses in within):
                    return (Range(preallocation.address, preallocation.address + 1),)
        return ()

    def _why_no_address(self, ring: RingId, within: Sequence[Range]) -> Refusal:
        """Explains why no candidate pool has an address in `within`, or in the family if that is empty."""
        if not within:
            detail = (
                f"every IPv{int(ring.family)} address in {_describe_pools(self.names)} is reserved. Specify "
                "another pool."
            )
            return Refusal(Reason.INVALID, detail)
        text = format_range(ring.family, within[0])
        overlaps = [overlap for addresses in within for overlap in meeting(self.pools.whole(ring), addresses)]
        if not overlaps:
            return Refusal(Reason.NOT_FOUND, in_no_pool(text, ring.network))
        pool_range = self.pools.range_at(ring, overlaps[0].start)
        pool = self.names[0] if pool_range is None else pool_range[0]
        if pool in self.names:
            detail = (
                f"{text} cannot be allocated from pool {pool}, which reserves it. Request another address."
            )
            return Refusal(Reason.INVALID, detail, Cause.UNUSABLE_ADDRESS, text)
        if not self.want.pools and (uncovered := why_uncovered(ring.network, self.want, self.pools)):
            return Refusal(Reason.INVALID, uncovered, Cause.UNUSABLE_ADDRESS, text)
        detail = f"{text} is in pool {pool}, not in {_describe_pools(self.names)}. Specify that pool."
        if why := why_unserved(self.request, self.want, self.pools, self.node_labels, pool):
            detail = f"{text} is in pool {pool}, which {why}"
        return Refusal(Reason.INVALID, detail, Cause.UNUSABLE_ADDRESS, text)


def _why_no_pools(network: str) -> str:
    create = f"weaveipam pool create NAME --range CIDR --network {network}"
    return f"network {network} has no pools. To create one: {create}"


def _describe_pools(names: Sequence[str]) -> str:
    return f"pool{'s' if names[1:] else ''} {listed(names)}"


def name_query(name: str, network: str, pools: Pools) -> AddressQuery | Refusal:
    """Returns the query for a name's hidden address, which a node must own before the name gets addresses."""
    ring, addresses = RingId(network, Family.V6), name_address(name)
    pool_range = pools.range_at(ring, addresses.start)
    # The name address is unusable if it is in no pool, or if it is excluded, for example by a limit.
    if pool_range is None or not any(pools.spaces_in(ring, addresses)):
        overlapping_pools = [pools.range_at(ring, part.start) for part in meeting(pools.whole(ring), NAMES)]
        pool = next((other[0] for other in overlapping_pools if other is not None), automatic_name(network))
        detail = (
            f"network {network} cannot store this name, because pool {pool} occupies the range of its name "
            f"list. You do not need a pool for names. To delete it: weaveipam pool delete {pool}"
        )
        return Refusal(Reason.NO_SUCH_POOL, detail)
    return AddressQuery(ring, (pools.slice_for(pool_range[0], ring, (addresses,)),), (addresses,), 1)
