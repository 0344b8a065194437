"""
Checks and claims allocation records, for `weaveipam import` and `weaveipam backup restore`.

A *record* describes an allocation that should exist, and to *claim* it is to request exactly its addresses.
Each record is first compared with the cluster's allocations and pools. Only the missing ones are claimed, so
the commands are safe to repeat, and a dry run can predict their results.

A *sticky name* keeps its addresses after its key is released, and is *idle* while no key uses it. The API
cannot create an idle name directly. Such a record is therefore claimed with a temporary key, which is then
released.

A *prefetch* is a request that transfers a whole block of addresses to a daemon before its claims, so that
each claim does not need a transfer of its own.
"""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import replace

from ring.address import Family, Range, format_address, meeting, parse_range, subtract, union
from weaveipam.cli.common import ask
from weaveipam.cli.output import with_progress
from weaveipam.cli.records.listing import AllocationIndex, ready_status
from weaveipam.cli.records.prefetch import dense_blocks
from weaveipam.cli.records.results import Claim, Result
from weaveipam.client import api
from weaveipam.core.protocol.keys import CNI
from weaveipam.core.protocol.nesting import PrefixKind
from weaveipam.core.protocol.requests import Reason
from weaveipam.core.protocol.values import Pool, PoolRange, RingId, by_ring
from weaveipam.core.protocol.wording import OTHER_KEY_ADVICE
from weaveipam.core.state.range_map import RangeMap
from weaveipam.integrations.migration.allocation_records import AllocationRecord, RecordedRange
from weaveipam.integrations.migration.range_index import RangeIndex, Ranges

TEMPORARY_KEY_TTL_S = 60
"""Seconds after which a temporary key releases its sticky name, in case the command is interrupted."""


class RecordClaimer:
    """
    Claims the records that the cluster lacks, on the daemon that the command is connected to.

    `BackupClaimer` extends this class to claim records on other daemons.

    Args:
        node: The name of the connected daemon.
        pools: The cluster's pools.
        reachable: The name and incarnation of each reachable member.
        dry_run: Whether to only predict the results, without claiming anything.
        only_pool: The pool that all addresses must be in, or None for any pool.
    """

    def __init__(
        self,
        node: str,
        pools: Iterable[Pool],
        reachable: Collection[tuple[str, str]],
        *,
        dry_run: bool,
        only_pool: str | None = None,
    ) -> None:
        self.node = node
        self._reachable = reachable
        self._dry_run = dry_run
        self._only_pool = only_pool
        self._interrupted: dict[str, str] = {}
        """The node of each temporary key that an interrupted command left behind."""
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
        for run in ask(api.ring()):
            family, addresses = parse_range(run["range"])
            owners = self._owners.setdefault(RingId(run["network"], family), RangeMap())
            owners.put(addresses, (run["owner"], run["owner_incarnation"]))

    def claim_all(
        self, records: Sequence[AllocationRecord], existing: Sequence[AllocationRecord]
    ) -> list[tuple[AllocationRecord, Result]]:
        """
        Claims each missing record as a whole, and returns the results in the order of the records.

        `existing` are the cluster's allocations. A record is returned with a new key if another node's
        record has the same key.

        Raises:
            Failure: the daemon stopped responding, or the claims keep timing out.
        """
        allocations = AllocationIndex(existing)
        renamed = list(self._with_unique_keys(records))
        results: dict[int, Result] = {}
        missing: list[tuple[int, AllocationRecord]] = []
        by_address = sorted(enumerate(renamed), key=lambda pair: pair[1].addresses)
        for index, record in with_progress(by_address, "allocations checked"):
            result = self._compare(record, records[index], allocations)
            if result is None and not allocations.of_addresses(record):
                result = self._check(record)
            results[index] = result or Result.restored()
            if result is None:
                missing.append((index, record))
                allocations.add(replace(record, node=self.node_for(record)))
        if missing and not self._dry_run:
            sent = self._send([record for _, record in missing], existing)
            results |= {index: result for (index, _), result in zip(missing, sent, strict=True)}
        return [(record, results[index]) for index, record in enumerate(renamed)]

    def claim_addresses(
        self, records: Sequence[AllocationRecord], existing: Iterable[AllocationRecord], planned: Ranges
    ) -> dict[RecordedRange, Result]:
        """
        Claims as many addresses of each record as possible, and returns the result for each address.

        Unlike `claim_all`, this does not give up on a record if one of its addresses fails. A workload
        already uses the other addresses, so they must not remain available to other keys.

        Args:
            records: Keys with single addresses. No two records have the same key or address.
            existing: This daemon's allocations.
            planned: In a dry run, the ranges of the pools that a real run would have created.

        Raises:
            Failure: the daemon stopped responding, or the claims keep timing out.
        """
        allocations = AllocationIndex(existing)
        results: dict[RecordedRange, Result] = {}
        missing: list[AllocationRecord] = []
        for record in with_progress(records, "allocations checked"):
            for address in record.addresses:
                results[address] = self._predict_address(
                    replace(record, addresses=(address,)), allocations, planned
                )
            if claimable := tuple(
                address for address in record.addresses if results[address] == Result.restored()
            ):
                missing.append(replace(record, addresses=claimable))
        if missing and not self._dry_run:
            for record, result in zip(missing, self._send_addresses(missing), strict=True):
                if result.reason:
                    results |= dict.fromkeys(self._claim_all_but_one(record), result)
        return results

    def node_for(self, record: AllocationRecord) -> str:  # noqa: ARG002 - used by BackupClaimer
        """Returns the name of the daemon that claims a record."""
        return self.node

    def _predict_address(
        self, record: AllocationRecord, allocations: AllocationIndex, planned: Ranges
    ) -> Result:
        """Predicts the result of claiming one address. `record` has been reduced to that address."""
        (address,) = record.addresses
        same_key = allocations.of_key(record, self.node)
        if same_key and record.ranges <= same_key.ranges:
            return Result.present()
        for allocation in allocations.of_addresses(record):
            if allocation.key != record.key:
                return _in_use(allocation)
        if (address.family, address.range.start) not in planned:
            failure = (
                self._check_pools(record)
                or self._check_gateways(record)
                or self._check_enabled(record, Reason.INVALID)
                or self._check_owners(record)
            )
            if failure:
                return failure
        return _key_conflict(same_key) if same_key else Result.restored()

    def _claim_all_but_one(self, record: AllocationRecord) -> tuple[RecordedRange, ...]:
        """
        Retries a rejected record with one address left out, and returns the addresses that remain unclaimed.

        Each address is left out in turn until a claim succeeds. Claiming the addresses one by one is not
        possible, because addresses cannot be added to an existing key.
        """
        for omitted in record.addresses:
            others = tuple(address for address in record.addresses if address != omitted)
            if others and not self._send_addresses([replace(record, addresses=others)])[0].reason:
                return (omitted,)
        return record.addresses

    def _send_addresses(self, records: Sequence[AllocationRecord]) -> list[Result]:
        """
        Sends a claim for each record, and returns the results.

        The claims omit the `name` field, so that the daemon rejects an address that is preallocated to a
        name.
        """
        from weaveipam.cli.records.concurrent_claims import send_claims  # noqa: PLC0415 - slow to import

        claims = []
        for record in records:
            body: api.AllocationRequest = {"key": record.key, "network": record.network}
            body |= {"addresses": [*map(str, record.addresses)], "durable": record.durable}
            if record.labels:
                body["labels"] = dict(record.labels)
            claims.append(Claim(self.node, body, release=False))
        return send_claims(claims, prefetches=())

    def _send(
        self, records: Sequence[AllocationRecord], existing: Sequence[AllocationRecord]
    ) -> list[Result]:
        """Sends the claims for the records, preceded by prefetches, and returns their results."""
        from weaveipam.cli.records.concurrent_claims import send_claims  # noqa: PLC0415 - slow to import

        prefetches = [body for _, body in self._prefetches(records, existing)]
        return send_claims([self._claim(record) for record in records], prefetches)

    def _claim(self, record: AllocationRecord) -> Claim:
        body = self._request(record)
        return Claim(self._interrupted.get(body["key"]) or self.node_for(record), body, record.is_idle)

    def _prefetches(
        self, records: Sequence[AllocationRecord], existing: Sequence[AllocationRecord]
    ) -> Iterator[tuple[str, api.AllocationRequest]]:
        """
        Yields a node and a request for each block that the node should obtain before its claims.

        The `prefetch` module explains why, and chooses the blocks.
        """
        # The single addresses to claim, by pool range and then by node.
        addresses_by_part: dict[tuple[str, Family, Range], dict[str, list[int]]] = {}
        parts: dict[tuple[str, Family, Range], tuple[Pool, PoolRange]] = {}
        used = [
            (RingId(allocation.network, recorded.family), recorded.range)
            for allocation in existing
            for recorded in allocation.addresses
        ]
        for record in records:
            for recorded in record.addresses:
                if recorded.range.size > 1:
                    used.append((RingId(record.network, recorded.family), recorded.range))
                elif location := self._find_pool(record.network, recorded):
                    pool, part = location
                    part_id = pool.name, recorded.family, part.range
                    parts[part_id] = location
                    addresses_by_part.setdefault(part_id, {}).setdefault(self.node_for(record), []).append(
                        recorded.range.start
                    )
        used_by_ring = {ring: union(ranges) for ring, ranges in by_ring(used).items()}
        for part_id, by_node in addresses_by_part.items():
            pool, part = parts[part_id]
            in_use = meeting(used_by_ring.get(RingId(pool.network, part.family), ()), part.range)
            claimed = sorted(address for addresses in by_node.values() for address in addresses)
            for node, addresses in by_node.items():
                movable = self._transferable(pool, part, node)
                free = [span for piece in movable for span in subtract([piece], meeting(in_use, piece))]
                for block in dense_blocks(addresses, free, claimed):
                    fields = block_fields(part.family, block)
                    yield node, {"key": "prefetch", "network": pool.network, "pool": pool.name, **fields}

    def _transferable(self, pool: Pool, part: PoolRange, node: str) -> Sequence[Range]:  # noqa: ARG002 - used by BackupClaimer
        """Returns the parts of a pool range in which a node can obtain blocks, sorted and disjoint."""
        return subtract([part.range], [*part.excluded, *part.reserved])

    def _with_unique_keys(self, records: Sequence[AllocationRecord]) -> Iterator[AllocationRecord]:
        """
        Yields the records, with new keys for those that would collide on the same daemon.

        Two nodes can each have a key `web`. If both records are now claimed on one daemon, one of the keys
        becomes `web of NODE`, as in `weaveipam leave`.
        """
        slots = [(record.network, record.key, self.node_for(record)) for record in records]
        winning_node: dict[tuple[str, str, str], str] = {}
        # Decide which record keeps each key. A cluster-wide key has priority, followed by a record that is
        # claimed on its original node.
        by_priority = sorted(
            zip(records, slots, strict=True),
            key=lambda pair: (not pair[0].cluster_key, pair[0].node != pair[1][2]),
        )
        for record, slot in by_priority:
            winning_node.setdefault(slot, record.node)
        for record, slot in zip(records, slots, strict=True):
            if winning_node[slot] != record.node and not (record.cluster_key or record.is_idle):
                yield replace(record, key=keys_of(record)[1])
            else:
                yield record

    def _compare(
        self, record: AllocationRecord, original: AllocationRecord, allocations: AllocationIndex
    ) -> Result | None:
        """
        Compares a record with the existing allocations, and returns None if it still has to be claimed.

        Otherwise, the result says that the record is already present, or that it conflicts with another
        allocation. `original` is the record before `_with_unique_keys` renamed it.
        """
        target = self.node_for(record)
        for allocation in allocations.of_addresses(record):
            if allocation.ranges != record.ranges or allocation.unique_name != record.unique_name:
                return _in_use(allocation)
            if record.name and allocation.key == _temporary_key(record):
                self._interrupted[allocation.key] = allocation.node
                return None
            # The name already has these addresses, so the claim only attaches the record's key to it.
            if allocation.is_idle and not record.is_idle:
                return None
            if not record.is_idle and allocation.key not in keys_of(original):
                return _in_use(allocation)
            # Claiming again with the same key makes the existing allocation durable.
            if record.durable and not allocation.durable and not record.is_idle and allocation.node == target:
                return None if allocation.key == record.key else Result.present()
            return self._compare_node(record, allocation)
        same_key = allocations.of_key(record, target) or allocations.of_key(original, record.node)
        return _key_conflict(same_key) if same_key else None

    def _compare_node(self, record: AllocationRecord, allocation: AllocationRecord) -> Result | None:  # noqa: ARG002 - used by BackupClaimer
        """
        Returns the result for a record that already exists.

        A subclass returns None to move it to another node.
        """
        return Result.present()

    def _check(self, record: AllocationRecord) -> Result | None:
        """Returns a failure if a missing record cannot be claimed, otherwise None."""
        return (
            self._check_pools(record)
            or self._check_enabled(record, Reason.CONFLICT)
            or self._check_owners(record)
        )

    def _check_pools(self, record: AllocationRecord) -> Result | None:
        """Returns a failure unless every address is in a permitted pool that does not exclude it."""
        if record.addresses[1:] and any(address.range.size > 1 for address in record.addresses):
            return Result.failed(Reason.INVALID, "a block cannot be claimed together with other addresses")
        for address in record.addresses:
            location = self._find_pool(record.network, address)
            if location is None:
                detail = f"{address} is in no pool of network {record.network}"
                if others := self._pools.at((address.family, address.range.start)):
                    detail += f", but network {others[0][0].network} has a pool for it"
                return Result.failed(Reason.NOT_FOUND, detail)
            pool, part = location
            if self._only_pool not in {None, pool.name}:
                return Result.failed(Reason.INVALID, f"{address} is in pool {pool.name}")
            if meeting(part.excluded, address.range):
                return Result.failed(Reason.INVALID, f"{address} is excluded from pool {pool.name}")
        return None

    def _check_gateways(self, record: AllocationRecord) -> Result | None:
        """Returns a failure if a container's address is a gateway. Other clients may claim a gateway."""
        if not record.key.startswith(CNI):
            return None
        for address, pool in self._pools_of(record):
            if any(
                (part.family, part.gateway) == (address.family, address.range.start) for part in pool.ranges
            ):
                detail = f"{address} is the gateway of pool {pool.name}. Restart the pod"
                return Result.failed(Reason.INVALID, detail)
        return None

    def _check_enabled(self, record: AllocationRecord, reason: Reason) -> Result | None:
        """
        Returns a failure with the given `reason` if one of the record's pools is disabled.

        The reason is a parameter because the commands report different ones, on which scripts rely.
        """
        for _, pool in self._pools_of(record):
            if pool.disabled:
                detail = f"pool {pool.name} is disabled. To enable it: weaveipam pool enable {pool.name}"
                return Result.failed(reason, detail)
        return None

    def _check_owners(self, record: AllocationRecord) -> Result | None:
        """Returns a failure if an address belongs to an unreachable member, which cannot transfer it."""
        for address in record.addresses:
            for (name, incarnation), _ in self._owners_of(record.network, address):
                if (name, incarnation) in self._reachable:
                    continue
                is_replaced = any(name == other for other, _ in self._reachable)
                owner = f"an earlier identity of {name}" if is_replaced else f"{name}, which is unreachable"
                return Result.failed(Reason.NOT_OWNER, f"{address} is owned by {owner}. Run weaveipam check")
        return None

    def _owners_of(self, network: str, address: RecordedRange) -> list[tuple[tuple[str, str], Range]]:
        """Returns the name and incarnation of each owner of an address or block, with the owner's part."""
        owners = self._owners.get(RingId(network, address.family))
        return list(owners.within(address.range)) if owners else []

    def _pools_of(self, record: AllocationRecord) -> Iterator[tuple[RecordedRange, Pool]]:
        """Yields each address or block of a record with its pool, and skips those that are in no pool."""
        for address in record.addresses:
            if location := self._find_pool(record.network, address):
                yield address, location[0]

    def _find_pool(self, network: str, address: RecordedRange) -> tuple[Pool, PoolRange] | None:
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

    def _request(self, record: AllocationRecord) -> api.AllocationRequest:
        """Builds the body of the claim for a record whose addresses are all in pools."""
        first = record.addresses[0]
        pools = {pool.name: pool for _, pool in self._pools_of(record)}
        names = (
            self._preallocated.get((record.network, address.family, address.range.start))
            for address in record.addresses
        )
        body: api.AllocationRequest = {
            "key": record.key,
            "network": record.network,
            "pools": list(pools),
            "sticky": bool(record.name),
            "cluster_key": record.cluster_key,
            "durable": record.durable,
        }
        if name := record.name or next(filter(None, names), None):
            body["name"] = name
        if record.labels:
            body["labels"] = dict(record.labels)
        if record.ttl is not None:
            body["ttl"] = record.ttl
        if first.range.size > 1:
            body |= block_fields(first.family, first.range)
        else:
            body["addresses"] = [*map(str, record.addresses)]
            if any(pool.kind == PrefixKind.AGGREGATE for pool in pools.values()):
                body["kind"] = PrefixKind.POOL.value  # an aggregate rejects addresses without a kind
        if record.is_idle:
            body |= {"key": _temporary_key(record), "ttl": TEMPORARY_KEY_TTL_S}
        return body


def local_claimer(*, dry_run: bool, only_pool: str | None) -> RecordClaimer:
    """Creates the claimer for an import. Raises Failure unless the daemon is ready."""
    from weaveipam.config.pools import parse_pool  # noqa: PLC0415 - slow to import

    node = ready_status()["name"]
    pools = [parse_pool(pool["definition"]) for pool in ask(api.POOLS)]
    reachable = {
        (member["name"], member["incarnation"])
        for member in ask(api.MEMBERS)
        if member["state"] in {"alive", "suspect"}
    }
    return RecordClaimer(node, pools, reachable, dry_run=dry_run, only_pool=only_pool)


def block_fields(family: Family, block: Range) -> api.AllocationRequest:
    """Returns the fields of a request for exactly this block."""
    return {"address": format_address(family, block.start), "prefix_length": family.prefix_length(block.size)}


def _in_use(allocation: AllocationRecord) -> Result:
    addresses = ", ".join(map(str, allocation.addresses))
    return Result.failed(Reason.IN_USE, f"key {allocation.key} has {addresses} at {allocation.node}")


def _key_conflict(allocation: AllocationRecord) -> Result:
    addresses = ", ".join(map(str, allocation.addresses))
    detail = f"key {allocation.key} already has {addresses} at {allocation.node}. {OTHER_KEY_ADVICE}"
    return Result.failed(Reason.CONFLICT, detail)


def keys_of(record: AllocationRecord) -> tuple[str, str]:
    """Returns a record's key, and the key that replaces it on a daemon where the first is already in use."""
    from weaveipam.core.state.replicas import renamed_key  # noqa: PLC0415 - slow to import

    return record.key, renamed_key(record.key, record.node)


def _temporary_key(record: AllocationRecord) -> str:
    """Returns the key that claims an idle sticky name. The name is hashed, as it can be as long as a key."""
    return f"restoring/{hashlib.sha256(record.name.encode(errors='replace')).hexdigest()[:32]}"
