"""Claims the records of `weaveipam import`, all on the daemon that the command is connected to."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace
from functools import partial
from typing import NamedTuple

from ring.address import subtract
from weaveipam.cli.common import ask
from weaveipam.cli.output import with_progress
from weaveipam.cli.records.cluster_map import ClusterMap
from weaveipam.cli.records.listing import AllocationIndex, ready_status
from weaveipam.cli.records.predict import Prediction, fulfil, predict, predict_address
from weaveipam.cli.records.prefetch import wanted_addresses
from weaveipam.cli.records.requests import address_request
from weaveipam.cli.records.results import Claim, Result
from weaveipam.client import api
from weaveipam.core.protocol.requests import Reason
from weaveipam.integrations.migration.allocation_records import AllocationRecord, RecordedRange
from weaveipam.integrations.migration.range_index import Ranges


class LocalClaimer(NamedTuple):
    """Claims the records that the cluster lacks. Its methods raise Failure if the daemon stops responding."""

    node: str
    """The name of the connected daemon."""
    cluster: ClusterMap
    dry_run: bool
    """Whether to only predict the results."""
    only_pool: str | None
    """The pool that all addresses must be in, or None for any pool."""

    def claim_all(
        self, records: Sequence[AllocationRecord], existing: Sequence[AllocationRecord]
    ) -> list[tuple[AllocationRecord, Result]]:
        """Claims each missing record as a whole, and returns all records with their results, in order."""
        predictions = predict(records, existing, lambda _: self.node, self._check_record)
        if not self.dry_run:
            predictions = fulfil(predictions, partial(self._send, existing))
        return [(prediction.record, prediction.result) for prediction in predictions]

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
        """
        allocations, check = AllocationIndex(existing), partial(self._check_address, planned)
        results: dict[RecordedRange, Result] = {}
        missing: list[AllocationRecord] = []
        for record in with_progress(records, "allocations checked"):
            for address in record.addresses:
                single = replace(record, addresses=(address,))
                results[address] = predict_address(single, self.node, allocations, check)
            if claimable := tuple(it for it in record.addresses if results[it] == Result.restored()):
                missing.append(replace(record, addresses=claimable))
        if missing and not self.dry_run:
            for record, result in zip(missing, self._send_addresses(missing), strict=True):
                if result.reason:
                    results |= dict.fromkeys(self._claim_all_but_one(record), result)
        return results

    def _check_record(self, record: AllocationRecord) -> Result | None:
        return (
            self.cluster.check_pools(record, self.only_pool)
            or self.cluster.check_enabled(record, Reason.CONFLICT)
            or self.cluster.check_owners(record)
        )

    def _check_address(self, planned: Ranges, record: AllocationRecord) -> Result | None:
        (address,) = record.addresses
        if (address.family, address.range.start) in planned:
            return None
        return (
            self.cluster.check_pools(record, self.only_pool)
            or self.cluster.check_gateways(record)
            or self.cluster.check_enabled(record, Reason.INVALID)
            or self.cluster.check_owners(record)
        )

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
        from weaveipam.cli.records.concurrent_claims import send_claims  # noqa: PLC0415 - slow to import

        return send_claims([Claim(self.node, address_request(it), release=False) for it in records], ())

    def _send(self, existing: Sequence[AllocationRecord], missing: Sequence[Prediction]) -> list[Result]:
        from weaveipam.cli.records.concurrent_claims import send_claims  # noqa: PLC0415 - slow to import

        prefetches: list[api.AllocationRequest] = []
        for wanted in wanted_addresses(missing, existing, self.cluster):
            part = wanted.part
            prefetches += wanted.prefetches(subtract([part.range], [*part.excluded, *part.reserved]))
        return send_claims([prediction.claim(self.cluster) for prediction in missing], prefetches)


def local_claimer(*, dry_run: bool, only_pool: str | None) -> LocalClaimer:
    """Creates the claimer for an import. Raises Failure unless the daemon is ready."""
    from weaveipam.config.pools import parse_pool  # noqa: PLC0415 - slow to import

    node = ready_status()["name"]
    pools = [parse_pool(pool["definition"]) for pool in ask(api.POOLS)]
    reachable = {
        (member["name"], member["incarnation"])
        for member in ask(api.MEMBERS)
        if member["state"] in {"alive", "suspect"}
    }
    return LocalClaimer(node, ClusterMap(pools, ask(api.ring()), reachable), dry_run, only_pool)
