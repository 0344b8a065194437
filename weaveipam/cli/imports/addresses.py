"""
Claims the addresses that another IPAM has allocated, and prints the result for each address.

To *claim* an address is to request exactly that address from the daemon, for the key of the container or host
that already uses it.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from enum import StrEnum
from itertools import groupby
from operator import itemgetter
from typing import NotRequired, TypedDict

from cni.keys import attachment_key
from ring.address import Family, Range, format_address
from weaveipam.cli.common import Failure, stream_list
from weaveipam.cli.output import Row, Table, emit, with_progress
from weaveipam.cli.records import results
from weaveipam.cli.records.claimer import local_claimer
from weaveipam.cli.records.results import Result
from weaveipam.client import api
from weaveipam.core.protocol.durable_default import is_durable_by_default
from weaveipam.core.protocol.requests import Reason
from weaveipam.core.protocol.values import DEFAULT_NETWORK
from weaveipam.integrations.migration.allocation_records import AllocationRecord, RecordedRange, read_record
from weaveipam.integrations.migration.entries import Attachment, Findings, FreeRow, ImportClaim, claims_of
from weaveipam.integrations.migration.range_index import Ranges, as_range

COLUMNS = "address key reason detail where outcome"
POOL_COLUMNS = "name ranges outcome detail? network?"


class Outcome(StrEnum):
    """The result for an address."""

    CLAIMED = "taken"
    """The address was allocated to its key. In a dry run, it would have been requested."""
    ALREADY_ALLOCATED = "held"
    """The key already had the address."""
    FAILED = "failed"


_OUTCOMES: Mapping[results.Outcome, Outcome] = {
    results.Outcome.RESTORED: Outcome.CLAIMED,
    results.Outcome.PRESENT: Outcome.ALREADY_ALLOCATED,
    results.Outcome.FAILED: Outcome.FAILED,
}


_OUTCOME_WORDS: Mapping[str, str] = {Outcome.CLAIMED: "imported"}
"""The words with which tables show outcomes, where they differ from the JSON output."""


class AddressRow(TypedDict):
    """The output for one address."""

    address: str | None
    key: str | None
    outcome: str
    reason: str | None
    detail: str | None
    where: str


class PoolRow(TypedDict):
    """The output for one pool."""

    name: str
    ranges: list[str]
    outcome: str
    detail: str | None
    network: NotRequired[str]


@dataclass(frozen=True, slots=True)
class ImportOptions:
    """The options of an import."""

    cni_network: str
    """The name of the CNI network, which is part of each container's key."""
    ifname: str
    """The interface name to assume if the source does not record one."""
    network: str | None
    """The network to import into, or None for the default network."""
    pool: str | None
    """The pool that the addresses must be in, or None for any pool."""
    durable: bool | None
    """Whether the allocations are durable, or None for the default of each key."""
    dry_run: bool
    """Whether to only predict the results, without claiming anything."""


def claim_all(
    findings: Findings, options: ImportOptions, planned: Sequence[tuple[Family, Range]] = ()
) -> list[AddressRow]:
    """
    Claims the addresses that were found, and returns an output row for each one.

    Args:
        findings: The addresses that the other IPAM has allocated. If there are none, no daemon is needed.
        options: The options of the command.
        planned: In a dry run, the ranges of the pools that a real run would have created.

    Raises:
        Failure: the daemon is not ready or stopped responding, or the claims keep timing out.
    """

    def key_of(entry: Attachment) -> str:
        network = entry.network or options.cni_network
        if not network:
            raise ValueError("the name of the CNI network is not recorded. Add --cni-network NAME")
        return attachment_key(network, entry.container_id, entry.ifname or options.ifname)

    claims, faults = claims_of(with_progress(findings.entries, "addresses grouped by key"), key_of)
    rows = []
    for fault in (*findings.faults, *faults):
        address = None if fault.address is None else format_address(*fault.address)
        rows.append(result_row(address, None, Result.failed(Reason.INVALID, fault.detail), fault.where))
    if not claims:
        return rows
    claimer = local_claimer(dry_run=options.dry_run, only_pool=options.pool)
    existing = [replace(record, node=claimer.node) for record in _existing_records(claims)]
    records = [_as_record(claim, options) for claim in with_progress(claims, "keys prepared")]
    claimed = claimer.claim_addresses(records, existing, Ranges(planned))
    for claim, record in zip(with_progress(claims, "results collected"), records, strict=True):
        for recorded, (_, where) in zip(record.addresses, claim.places, strict=True):
            rows.append(result_row(str(recorded), claim.key, claimed[recorded], where))
    return rows


def _existing_records(claims: Sequence[ImportClaim]) -> Iterator[AllocationRecord]:
    """Yields the daemon's allocations that have a key of the claims, or an address between theirs."""
    keys = {claim.key for claim in claims}
    by_family = groupby(sorted(address for claim in claims for address in claim.addresses), key=itemgetter(0))
    numbers = ((family, [number for _, number in group]) for family, group in by_family)
    claimed = Ranges((family, Range(each[0], each[-1] + 1)) for family, each in numbers)
    for record in map(read_record, stream_list(api.allocations())):
        if record.key in keys or any(claimed.inside(it.family, it.range) for it in record.addresses):
            yield record


def _as_record(claim: ImportClaim, options: ImportOptions) -> AllocationRecord:
    addresses = tuple(RecordedRange(*as_range(address), pool="") for address in claim.addresses)
    network = options.network or DEFAULT_NETWORK
    durable = is_durable_by_default(claim.key, None) if options.durable is None else options.durable
    return AllocationRecord(claim.key, network, addresses, durable=durable, labels=claim.labels)


def result_row(address: str | None, key: str | None, result: Result, where: str) -> AddressRow:
    """Builds the output row for one address. `where` is the position of the address in the input."""
    return {
        "address": address,
        "key": key,
        "outcome": str(_OUTCOMES[result.outcome]),
        "reason": result.reason or None,
        "detail": result.detail or None,
        "where": where,
    }


def show(
    facts: Mapping[str, str],
    rows: list[AddressRow],
    *,
    dry_run: bool,
    pools: list[PoolRow] | None = None,
    free: Sequence[FreeRow] = (),
    **more: object,
) -> None:
    """
    Prints the results of an import.

    Args:
        facts: Labels and values to print above the tables.
        rows: One row for each address.
        dry_run: Whether this was a dry run, which lists all rows instead of only the failed ones.
        pools: One row for each pool, if the import creates pools.
        free: The rows of the input that were skipped, because they are marked as free.
        more: Additional fields for the JSON output.

    Raises:
        Failure: an address or a pool could not be imported.
    """
    counts = Counter(row["outcome"] for row in rows)
    totals = {str(outcome): counts[outcome] for outcome in Outcome}
    document = {"dry_run": dry_run, "addresses": rows, "facts": dict(facts), **totals, **more}
    failed = [row for row in rows if row["outcome"] == Outcome.FAILED]
    labels = ("imported", "held already", "failed")
    if dry_run:
        labels = ("would be imported", "held already", "would fail")
    summary = dict(zip(labels, totals.values(), strict=True))
    skipped = [
        {"address": row.addresses, "key": row.name or None, "where": row.where, "outcome": "free"}
        for row in free
    ]
    if skipped:
        document["free"] = skipped
        summary["skipped as free"] = len(skipped)
    shown: list[Row] = [
        {**row, "outcome": _OUTCOME_WORDS.get(row["outcome"], row["outcome"])}
        for row in (rows if dry_run else failed)
    ]
    shown += skipped if dry_run else ()
    tables = [Table(COLUMNS, shown)] if shown else []
    if pools is not None:
        document["pools"] = pools
        tables.insert(0, Table(POOL_COLUMNS, pools))
    emit(document, *tables, facts={**facts, **summary})
    refused = [pool["name"] for pool in pools or () if pool["outcome"] == Outcome.FAILED]
    errors = [f"{len(failed)} of {len(rows)} could not be imported"] if failed else []
    errors += [f"these pools were not created: {', '.join(refused)}"] if refused else []
    if errors:
        raise Failure(*errors)
