"""Claims weaveipam's own allocation records again, from a backup or from `allocations -o json`."""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

from ring.address import Family, Range, format_address, meeting, subtract, union
from weaveipam.cli.records.listing import Holders
from weaveipam.cli.records.prefetch import dense_blocks
from weaveipam.cli.records.results import Result
from weaveipam.core.protocol.nesting import PrefixKind
from weaveipam.core.protocol.requests import Reason
from weaveipam.core.protocol.values import Pool, PoolRange, RingId, by_ring
from weaveipam.integrations.migration.allocation_records import AllocationRecord, RecordedRange
from weaveipam.integrations.migration.range_index import RangeIndex

TEMPORARY_KEY_TTL_S = 60
"""Seconds after which a temporary key releases its sticky name, in case the command is interrupted."""


class Claim(NamedTuple):
    """A request for an allocation."""

    node: str
    body: dict[str, Any]
    release: bool
    """Whether to release the key afterwards, which leaves its sticky name idle."""


class RecordClaimer:
    """Claims the records that the cluster lacks, at the daemon that the command talks to."""

    def __init__(
        self, node: str, pools: Iterable[Pool], *, dry_run: bool, only_pool: str | None = None
    ) -> None:
        """
        Prepares the claims.

        Args:
            node: The name of the daemon.
            pools: The cluster's pools.
            dry_run: Whether to predict the results, and claim nothing.
            only_pool: The pool that all addresses must be in; None for any.
        """
        self._node = node
        self._dry_run = dry_run
        self._only_pool = only_pool
        self._interrupted: dict[str, str] = {}
        """For each temporary key that an interrupted command has left: its node."""
        self._pools: RangeIndex[tuple[Pool, PoolRange]] = RangeIndex()
        self._preallocated: dict[tuple[str, int, int], str] = {}
        for pool in pools:
            for part in pool.ranges:
                self._pools.add(part.family, part.range, (pool, part))
            for kept in pool.preallocations:
                self._preallocated[pool.network, kept.family, kept.address] = kept.name

    def claim_all(
        self, records: Sequence[AllocationRecord], existing: Sequence[AllocationRecord]
    ) -> list[tuple[AllocationRecord, Result]]:
        """
        Claims the missing records, many at a time. Returns the result for each record, in the same order.

        `existing` are the cluster's allocations. A record is returned with a new key if another node's
        record has the same key.

        Raises:
            Failure: the daemon stopped responding, or the claims keep timing out.
        """
        holders = Holders(existing)
        renamed = list(self._with_unique_keys(records))
        results: dict[int, Result] = {}
        missing: list[tuple[int, AllocationRecord]] = []
        for index, record in sorted(enumerate(renamed), key=lambda pair: pair[1].addresses):
            result = self._compare(record, records[index], holders)
            if result is None and not holders.of_addresses(record):
                result = self._check(record)
            results[index] = result or Result.restored()
            if result is None:
                missing.append((index, record))
                holders.add(replace(record, node=self.target_of(record)))
        if missing and not self._dry_run:
            sent = self._send([record for _, record in missing], existing)
            results |= {index: result for (index, _), result in zip(missing, sent, strict=True)}
        return [(record, results[index]) for index, record in enumerate(renamed)]

    def target_of(self, record: AllocationRecord) -> str:  # noqa: ARG002 - a restore chooses by the record
        """The daemon that claims a record."""
        return self._node

    def _send(
        self, records: Sequence[AllocationRecord], existing: Sequence[AllocationRecord]
    ) -> list[Result]:
        from weaveipam.cli.records.concurrent_claims import send_claims  # noqa: PLC0415 - slow to import

        prefetches = [body for _, body in self._prefetches(records, existing)]
        return send_claims([self._claim(record) for record in records], prefetches)

    def _claim(self, record: AllocationRecord) -> Claim:
        body = self._request(record)
        return Claim(self._interrupted.get(body["key"]) or self.target_of(record), body, record.is_idle)

    def _prefetches(
        self, records: Sequence[AllocationRecord], existing: Sequence[AllocationRecord]
    ) -> Iterator[tuple[str, dict[str, Any]]]:
        """Requests for the blocks that a daemon should obtain as a whole before it claims in them."""
        wanted: dict[tuple[str, Family, Range], dict[str, list[int]]] = {}
        parts: dict[tuple[str, Family, Range], tuple[Pool, PoolRange]] = {}
        used = [(RingId(it.network, each.family), each.range) for it in existing for each in it.addresses]
        for record in records:
            for each in record.addresses:
                if each.range.size > 1:
                    used.append((RingId(record.network, each.family), each.range))
                elif found := self._find_pool(record.network, each):
                    place = found[0].name, each.family, found[1].range
                    parts[place] = found
                    wanted.setdefault(place, {}).setdefault(self.target_of(record), []).append(
                        each.range.start
                    )
        taken = {ring: union(ranges) for ring, ranges in by_ring(used).items()}
        for place, by_node in wanted.items():
            pool, part = parts[place]
            in_use = meeting(taken.get(RingId(pool.network, part.family), ()), part.range)
            claimed = sorted(address for addresses in by_node.values() for address in addresses)
            for node, addresses in by_node.items():
                movable = self._transferable(pool, part, node)
                free = [each for piece in movable for each in subtract([piece], meeting(in_use, piece))]
                for block in dense_blocks(addresses, free, claimed):
                    request = {"key": "prefetch", "network": pool.network, "pool": pool.name}
                    yield node, request | block_fields(part.family, block)

    def _transferable(self, pool: Pool, part: PoolRange, node: str) -> Sequence[Range]:  # noqa: ARG002 - as above
        """The ranges within which a daemon can obtain blocks of a pool's range; sorted and disjoint."""
        return subtract([part.range], [*part.excluded, *part.reserved])

    def _with_unique_keys(self, records: Sequence[AllocationRecord]) -> Iterator[AllocationRecord]:
        """Renames local keys that several nodes had and that one daemon gets, as `weaveipam leave` does."""
        places = [(record.network, record.key, self.target_of(record)) for record in records]
        keepers: dict[tuple[str, str, str], str] = {}
        by_priority = sorted(
            zip(records, places, strict=True), key=lambda it: (not it[0].cluster_key, it[0].node != it[1][2])
        )
        for record, place in by_priority:
            keepers.setdefault(place, record.node)
        for record, place in zip(records, places, strict=True):
            if keepers[place] != record.node and not (record.cluster_key or record.is_idle):
                yield replace(record, key=keys_of(record)[1])
            else:
                yield record

    def _compare(
        self, record: AllocationRecord, original: AllocationRecord, holders: Holders
    ) -> Result | None:
        """The result if existing allocations decide it; None if the record must be claimed."""
        target = self.target_of(record)
        for held in holders.of_addresses(record):
            if held.ranges != record.ranges or held.unique_name != record.unique_name:
                return _in_use(held)
            if record.name and held.key == _temporary_key(record):
                self._interrupted[held.key] = held.node
                return None
            if held.is_idle and not record.is_idle:
                return None
            if not record.is_idle and held.key not in keys_of(original):
                return _in_use(held)
            if record.durable and not held.durable and not record.is_idle and held.node == target:
                return None if held.key == record.key else Result.present()
            return self._compare_place(record, held)
        other = holders.of_key(record, target) or holders.of_key(original, record.node)
        if other is None:
            return None
        addresses = ", ".join(map(str, other.addresses))
        return Result.failed(
            Reason.CONFLICT, f"key {other.key} already has {addresses} at {other.node}. Release it first"
        )

    def _compare_place(self, record: AllocationRecord, held: AllocationRecord) -> Result | None:  # noqa: ARG002 - as above
        """As `_compare`, for a record that the cluster has, perhaps at another daemon."""
        return Result.present()

    def _check(self, record: AllocationRecord) -> Result | None:
        """The failure if a missing record cannot be claimed; otherwise None."""
        if failure := self._check_pools(record):
            return failure
        for found in (self._find_pool(record.network, each) for each in record.addresses):
            if found is not None and found[0].disabled:
                detail = (
                    f"pool {found[0].name} is disabled. To enable it: weaveipam pool enable {found[0].name}"
                )
                return Result.failed(Reason.CONFLICT, detail)
        return None

    def _check_pools(self, record: AllocationRecord) -> Result | None:
        """The failure if the pools cannot serve a record; otherwise None."""
        if record.addresses[1:] and any(each.range.size > 1 for each in record.addresses):
            return Result.failed(Reason.INVALID, "a block cannot be claimed together with other addresses")
        for each in record.addresses:
            found = self._find_pool(record.network, each)
            if found is None:
                return Result.failed(Reason.NOT_FOUND, f"{each} is in no pool of network {record.network}")
            pool, part = found
            if self._only_pool not in {None, pool.name}:
                return Result.failed(Reason.INVALID, f"{each} is in pool {pool.name}")
            if meeting(part.excluded, each.range):
                return Result.failed(Reason.INVALID, f"{each} is excluded from pool {pool.name}")
        return None

    def _find_pool(self, network: str, wanted: RecordedRange) -> tuple[Pool, PoolRange] | None:
        """The innermost pool that contains an address or block. Its name may differ from the recorded one."""
        candidates = [
            (pool, part)
            for pool, part in self._pools.overlapping(wanted.family, wanted.range)
            if pool.network == network and wanted.range.start in part.range
        ]
        return min(
            candidates, key=lambda pair: (pair[1].range.size, pair[0].name != wanted.pool), default=None
        )

    def _request(self, record: AllocationRecord) -> dict[str, Any]:
        """The body of the claim for a record whose addresses are all in pools."""
        first = record.addresses[0]
        found = (self._find_pool(record.network, each) for each in record.addresses)
        pools = {pair[0].name: pair[0] for pair in found if pair is not None}
        names = (
            self._preallocated.get((record.network, each.family, each.range.start))
            for each in record.addresses
        )
        body: dict[str, Any] = {
            "key": record.key,
            "network": record.network,
            "pools": list(pools),
            "name": record.name or next(filter(None, names), None),
            "sticky": bool(record.name),
            "cluster_key": record.cluster_key,
            "durable": record.durable,
            "labels": dict(record.labels),
            "ttl": record.ttl,
        }
        if first.range.size > 1:
            body |= block_fields(first.family, first.range)
        else:
            body["addresses"] = [*map(str, record.addresses)]
            if any(pool.kind == PrefixKind.AGGREGATE for pool in pools.values()):
                body["kind"] = PrefixKind.POOL.value  # an aggregate rejects addresses without a kind
        if record.is_idle:
            body |= {"key": _temporary_key(record), "ttl": TEMPORARY_KEY_TTL_S}
        return {name: value for name, value in body.items() if value not in (None, {})}


def block_fields(family: Family, block: Range) -> dict[str, Any]:
    """The fields of a request for exactly this block."""
    return {"address": format_address(family, block.start), "prefix_length": family.prefix_length(block.size)}


def _in_use(held: AllocationRecord) -> Result:
    addresses = ", ".join(map(str, held.addresses))
    return Result.failed(Reason.IN_USE, f"key {held.key} has {addresses} at {held.node}")


def keys_of(record: AllocationRecord) -> tuple[str, str]:
    """The key of a record, and the one that it gets at a daemon where that key is in use."""
    from weaveipam.core.state.replicas import renamed_key  # noqa: PLC0415 - slow to import

    return record.key, renamed_key(record.key, record.node)


def _temporary_key(record: AllocationRecord) -> str:
    """The key that claims an idle sticky name. It is a hash, because the name can be as long as a key."""
    return f"restoring/{hashlib.sha256(record.name.encode(errors='replace')).hexdigest()[:32]}"
