"""The pools and owners of a cluster's addresses, against which records are checked. It performs no I/O."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator

from ring.address import Range, meeting, parse_range
from weaveipam.cli.records.results import Result
from weaveipam.client import responses
from weaveipam.core.protocol.keys import CNI
from weaveipam.core.protocol.requests import Reason
from weaveipam.core.protocol.values import Pool, PoolRange, RingId
from weaveipam.core.state.range_map import RangeMap
from weaveipam.integrations.migration.allocation_records import AllocationRecord, RecordedRange
from weaveipam.integrations.migration.range_index import RangeIndex


class ClusterMap:
    """
    Looks up the pool and the owner of an address. Each `check_` method returns a failure, or else None.

    Args:
        pools: The cluster's pools.
        ring: The response to `GET /v1/ring`.
        reachable: The name and incarnation of each reachable member.
    """

    def __init__(
        self, pools: Iterable[Pool], ring: Iterable[responses.Run], reachable: Collection[tuple[str, str]]
    ) -> None:
        self._reachable = reachable
        self._pools: RangeIndex[tuple[Pool, PoolRange]] = RangeIndex()
        self._preallocated: dict[tuple[str, int, int], str] = {}
        """The name that each preallocated address is reserved for, by network, IP family and address."""
        for pool in pools:
            for part in pool.ranges:
                self._pools.add(part.family, part.range, (pool, part))
            for preallocation in pool.preallocations:
                self._preallocated[pool.network, preallocation.family, preallocation.address] = (
                    preallocation.name
                )
        self._owners: dict[RingId, RangeMap[tuple[str, str]]] = {}
        """The name and incarnation of the owner of each address."""
        for run in ring:
            family, addresses = parse_range(run["range"])
            owners = self._owners.setdefault(RingId(run["network"], family), RangeMap())
            owners.put(addresses, (run["owner"], run["owner_incarnation"]))

    def check_pools(self, record: AllocationRecord, only_pool: str | None = None) -> Result | None:
        """Returns a failure unless each address is in a pool that does not exclude it, and in `only_pool`."""
        if record.addresses[1:] and any(address.range.size > 1 for address in record.addresses):
            return Result.failed(Reason.INVALID, "a block cannot be claimed together with other addresses")
        for address in record.addresses:
            location = self.find_pool(record.network, address)
            if location is None:
                detail = f"{address} is in no pool of network {record.network}"
                if others := self._pools.at((address.family, address.range.start)):
                    detail += f", but network {others[0][0].network} has a pool for it"
                return Result.failed(Reason.NOT_FOUND, detail)
            pool, part = location
            if only_pool not in {None, pool.name}:
                return Result.failed(Reason.INVALID, f"{address} is in pool {pool.name}")
            if meeting(part.excluded, address.range):
                return Result.failed(Reason.INVALID, f"{address} is excluded from pool {pool.name}")
        return None

    def check_gateways(self, record: AllocationRecord) -> Result | None:
        """Returns a failure if a container's address is a gateway. Other clients may claim a gateway."""
        if not record.key.startswith(CNI) or (gateway := self.find_gateway(record)) is None:
            return None
        address, pool = gateway
        return Result.failed(Reason.INVALID, f"{address} is the gateway of pool {pool.name}. Restart the pod")

    def find_gateway(self, record: AllocationRecord) -> tuple[RecordedRange, Pool] | None:
        """Returns the first of a record's addresses that is a gateway, with its pool, or None."""
        for address, pool in self.pools_of(record):
            if any(
                (part.family, part.gateway) == (address.family, address.range.start) for part in pool.ranges
            ):
                return address, pool
        return None

    def check_enabled(self, record: AllocationRecord, reason: Reason) -> Result | None:
        """
        Returns a failure with the given `reason` if one of the record's pools is disabled.

        The reason is a parameter because the commands report different ones, on which scripts rely.
        """
        for _, pool in self.pools_of(record):
            if pool.disabled:
                detail = f"pool {pool.name} is disabled. To enable it: weaveipam pool enable {pool.name}"
                return Result.failed(reason, detail)
        return None

    def check_owners(self, record: AllocationRecord) -> Result | None:
        """Returns a failure if an address belongs to an unreachable member, which cannot transfer it."""
        for address in record.addresses:
            for (name, incarnation), _ in self.owners_of(record.network, address):
                if (name, incarnation) in self._reachable:
                    continue
                is_replaced = any(name == other for other, _ in self._reachable)
                owner = f"an earlier identity of {name}" if is_replaced else f"{name}, which is unreachable"
                return Result.failed(Reason.NOT_OWNER, f"{address} is owned by {owner}. Run weaveipam check")
        return None

    def owners_of(self, network: str, address: RecordedRange) -> list[tuple[tuple[str, str], Range]]:
        """Returns the name and incarnation of each owner of an address or block, with the owner's part."""
        owners = self._owners.get(RingId(network, address.family))
        return list(owners.within(address.range)) if owners else []

    def pools_of(self, record: AllocationRecord) -> Iterator[tuple[RecordedRange, Pool]]:
        """Yields each address or block of a record with its pool, and skips those that are in no pool."""
        for address in record.addresses:
            if location := self.find_pool(record.network, address):
                yield address, location[0]

    def find_pool(self, network: str, address: RecordedRange) -> tuple[Pool, PoolRange] | None:
        """
        Returns the innermost pool that contains an address or block, with the pool's matching range.

        The pool named in the record only breaks ties.
        """
        candidates = [
            (pool, part)
            for pool, part in self._pools.overlapping(address.family, address.range)
            if pool.network == network and address.range.start in part.range
        ]
        return min(
            candidates, key=lambda pair: (pair[1].range.size, pair[0].name != address.pool), default=None
        )

    def preallocated_name(self, record: AllocationRecord) -> str:
        """Returns the name that one of a record's addresses is preallocated to, or an empty string."""
        places = ((record.network, address.family, address.range.start) for address in record.addresses)
        return next(filter(None, map(self._preallocated.get, places)), "")
