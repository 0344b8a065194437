"""
Restricts requests to this node's own block in pools with `per_node`.

In such a pool, each node claims one aligned block per address family, such as a /24, and uses it as the
subnet of its pods. The pool is then called *divided*. This module narrows each `AddressQuery` to the block,
and explains why a request cannot be served from it.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from ring.address import Range, format_range, meeting
from weaveipam.core.protocol.findings import POOL_FULL, Reference
from weaveipam.core.protocol.refusals import Cause
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.values import Assigned, Pool, RingId
from weaveipam.core.protocol.wording import listed
from weaveipam.core.requests.resolve import AddressQuery
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.node_blocks import PodSubnet, block_size, pod_subnet, ranges_of
from weaveipam.core.state.pools import PoolSlice
from weaveipam.core.transfer.node_block_claims import NodeBlockClaims


class NodeBlockLimits:
    """The filter that restricts clients' queries to this node's blocks."""

    def __init__(self, local: LocalState, claims: NodeBlockClaims) -> None:
        self._local = local
        self._claims = claims

    @property
    def _divided(self) -> set[str]:
        return self._local.pools.per_node_pools

    def limit(
        self, queries: Sequence[AddressQuery], *, sticky: bool, restoring: bool = False
    ) -> tuple[AddressQuery, ...] | Refusal | None:
        """
        Restricts the queries of a request to this node's blocks.

        Args:
            queries: All queries of the request.
            sticky: Whether the request has a sticky name. Such a name can move to another node, so it cannot
                use a divided pool.
            restoring: Whether the request restores an earlier allocation. It may then get a specific address
                outside the block if this node owns it, for example because it was inherited from a removed
                member.

        Returns:
            The restricted queries, a `Refusal` if a query matches no usable address, or None while this node
            is still claiming a block.
        """
        if not self._divided:
            return tuple(queries)
        if sticky:
            queries = [query.of(lambda pool_slice: pool_slice.pool not in self._divided) for query in queries]
        if sticky and not all(query.slices for query in queries):
            detail = (
                "addresses of pools with per_node stay at their node and cannot be sticky. Use another pool."
            )
            return Refusal(Reason.INVALID, detail)
        limited: list[AddressQuery] = []
        for query in queries:
            is_owned = restoring and query.exact and self._local.rings.owns(query.ring, query.within[0])
            restricted = query if is_owned else self._limit(query)
            if restricted is None or isinstance(restricted, Refusal):
                return restricted
            limited.append(restricted)
        return tuple(limited)

    def _limit(self, query: AddressQuery) -> AddressQuery | Refusal | None:
        """Restricts a single query, with the same results as `limit`."""
        divided = [pool_slice for pool_slice in query.slices if pool_slice.pool in self._divided]
        if not divided:
            return query
        subnets = {
            pool_slice: subnet for pool_slice in divided if (subnet := self._subnet(pool_slice)) is not None
        }
        # A request for a specific address may get the gateway address, because that is how the gateway itself
        # is allocated.
        usable = [
            self._claims.blocks[_unreserved_slice(pool_slice)] if query.exact else subnet.usable
            for pool_slice, subnet in subnets.items()
        ]
        others = [pool_slice for pool_slice in query.slices if pool_slice not in divided]
        for pool_slice in others:
            usable += self._local.pools.spaces[pool_slice].assignable
        usable.sort()
        within = tuple(
            overlap for addresses in query.within or usable for overlap in meeting(usable, addresses)
        )
        restricted = query.of(lambda pool_slice: pool_slice in subnets or pool_slice in others)
        if within and restricted.slices:
            return replace(restricted, within=within)
        if any(self._claims.is_acquiring(_unreserved_slice(pool_slice)) for pool_slice in divided):
            return None
        return self._why_unusable(query, divided[0])

    def why_waiting(self) -> str:
        """Explains that this node cannot claim its block until it knows its `podCIDR`, or returns ""."""
        if self._local.pod_cidrs or not any(self._local.pools[name].pod_cidr for name in self._divided):
            return ""
        return (
            "the podCIDR of this node is not known yet. The daemon reads it from the Node object, if it runs "
            "with the option kubernetes and Kubernetes assigns podCIDRs."
        )

    def why_full(self, query: AddressQuery) -> Refusal | None:
        """Returns the `Refusal` for a query that found this node's block full, or None if it uses none."""
        if len(query.slices) != 1 or (block := self._claims.blocks.get(query.slices[0])) is None:
            return None
        (pool_slice,) = query.slices
        pool_space, text = self._local.pools.spaces[pool_slice], format_range(pool_slice.ring.family, block)
        free = sum(pool_space.space.free_within(addresses) for addresses in query.within)
        size = sum(addresses.size for addresses in query.within)
        detail = (
            f"{text}, this node's block of pool {pool_slice.pool}, has no matching free address ({free} of "
            f"{size} are free). Let the node use another pool too, or release unused addresses."
        )
        return Refusal(Reason.EXHAUSTED, detail)

    def assigned(self, ring: RingId, addresses: Range) -> Assigned:
        """Works like `Pools.assigned`, but uses the block's prefix and gateway in a divided pool."""
        assigned = self._local.pools.assigned(ring, addresses)
        for node_block in self._local.pools[assigned.pool].per_node:
            if node_block.family is ring.family:
                size = 1 << (ring.family.bits - node_block.prefix_length)
                start = addresses.start // size * size
                gateway = pod_subnet(Range(start, start + size), node_block).gateway
                return assigned._replace(prefix_length=node_block.prefix_length, gateway=gateway)
        return assigned

    def _subnet(self, pool_slice: PoolSlice) -> PodSubnet | None:
        """Returns this node's pod subnet in a pool, or None if the node has no block in that pool."""
        block = self._claims.blocks.get(_unreserved_slice(pool_slice))
        for node_block in self._local.pools[pool_slice.pool].per_node:
            if block is not None and node_block.family is pool_slice.ring.family:
                return pod_subnet(block, node_block)
        return None

    def _why_unusable(self, query: AddressQuery, pool_slice: PoolSlice) -> Refusal:
        """Explains why a query matches no usable address in a divided pool."""
        family, block = pool_slice.ring.family, self._claims.blocks.get(_unreserved_slice(pool_slice))
        if block is not None:
            requested_text = ", ".join(format_range(family, addresses) for addresses in query.within)
            detail = (
                f"{requested_text} is not in {format_range(family, block)}, this node's block of pool "
                f"{pool_slice.pool}, or is reserved there. Send the request to the node that has its block."
            )
            return Refusal(Reason.INVALID, detail, Cause.UNUSABLE_ADDRESS, requested_text)
        if not self._claims.serves(_unreserved_slice(pool_slice)):
            selector = self._local.pools[pool_slice.pool].node_selector
            detail = (
                f"pool {pool_slice.pool} has blocks only for nodes with {selector}. Use another pool here."
            )
            return Refusal(Reason.INVALID, detail)
        pool = self._local.pools[pool_slice.pool]
        if pool.pod_cidr:
            return self._why_not_assigned(pool, pool_slice.ring)
        length = family.prefix_length(block_size(pool, family))
        detail = (
            f"pool {pool_slice.pool} has no /{length} left for this node: each one belongs to another node, "
            "or its owner is unreachable. Run weaveipam check, or add a range to the pool."
        )
        return Refusal(Reason.EXHAUSTED, detail, findings=(Reference(POOL_FULL, pool.name),))

    def _why_not_assigned(self, pool: Pool, ring: RingId) -> Refusal:
        """Explains why this node's `podCIDR` has not become its block."""
        family, block = ring.family, self._local.pod_cidrs.get(ring.family)
        if block is None:
            detail = (
                f"this node has no podCIDR for IPv{int(family)}, and pool {pool.name} follows the podCIDRs. "
                "Use another pool, or configure Kubernetes for both families."
            )
            return Refusal(Reason.INVALID, detail)
        text, pool_ranges = format_range(family, block), ranges_of(pool, family)
        if not any(pool_range.covers(block) for pool_range in pool_ranges):
            ranges = ", ".join(format_range(family, pool_range) for pool_range in pool_ranges)
            detail = (
                f"{text}, the podCIDR of this node, is in no range of pool {pool.name} ({ranges}). "
                "Add it to the ranges of the pool."
            )
            return Refusal(Reason.INVALID, detail)
        if block.size != (size := block_size(pool, family)):
            detail = (
                f"{text}, the podCIDR of this node, is not a /{family.prefix_length(size)}, as per_node of "
                f"pool {pool.name} requires. Set per_node to the prefix length of your podCIDRs."
            )
            return Refusal(Reason.INVALID, detail)
        owners = {run.owner.name for run in self._local.rings[ring].within(block)}
        others = listed(sorted(owners.difference((self._local.me.name,)))) or "no daemon yet"
        detail = (
            f"{text}, the podCIDR of this node, belongs to {others}. It is unreachable, or has "
            "pods there. Run weaveipam check, or move these pods."
        )
        return Refusal(Reason.EXHAUSTED, detail)


def _unreserved_slice(pool_slice: PoolSlice) -> PoolSlice:
    """Returns the unreserved slice of the same pool and ring, from which nodes claim their blocks."""
    return pool_slice._replace(reserved=False)
