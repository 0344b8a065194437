"""Collects the contents of a backup from a running cluster."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import UTC, datetime

from weaveipam import __version__
from weaveipam.cli.backup.file import Backup
from weaveipam.cli.cluster_requests import names_of
from weaveipam.cli.common import Failure, ask, require_daemon
from weaveipam.cli.records.listing import Holders, list_records, ready_status
from weaveipam.client.unanswered import advice_for
from weaveipam.core.protocol.keys import is_of_node
from weaveipam.integrations.migration.allocation_records import AllocationRecord


def collect_backup() -> Backup:
    """
    Reads the networks, pools, durable allocations and sticky names of the whole cluster.

    Raises:
        Failure: the daemon is not ready, or a member did not respond.
    """
    require_daemon()
    status = ready_status()
    created = f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%SZ}"
    # Members are listed one after another, so a single pass misses an allocation that moves between two.
    first, second = _list_durable(), _list_durable()
    pools = [pool["definition"] for pool in ask("GET", "/v1/pools")]
    networks = [network["name"] for network in ask("GET", "/v1/networks")]
    names = {pool["name"] for pool in pools}
    records = [
        record
        for record in merge_passes(first, second)
        if all(each.pool in names for each in record.addresses)  # otherwise it was released since
    ]
    return Backup(created, status["cluster_id"], __version__, networks, pools, records)


def merge_passes(
    first: Sequence[AllocationRecord], second: Sequence[AllocationRecord]
) -> list[AllocationRecord]:
    """The records of the second pass, and those of the first that nothing has replaced. Sorted by key."""
    later = Holders(second)
    missed = (
        record for record in first if not later.of_addresses(record) and not later.of_key(record, record.node)
    )
    unique = {
        (record.network, record.key, "" if record.unique_name else record.node, record.ranges): record
        for record in (*missed, *second)
    }
    return sorted(unique.values(), key=lambda record: (record.network, record.key, record.node))


def _list_durable() -> list[AllocationRecord]:
    records, unanswered = list_records()
    if unanswered:
        raise Failure(
            f"the backup would be incomplete, because these members did not respond: {names_of(unanswered)}",
            f"nothing was written. To fix this, {advice_for(unanswered)}",
        )
    return [durable for record in records if (durable := _durable_part(record)) is not None]


def _durable_part(record: AllocationRecord) -> AllocationRecord | None:
    """The part of an allocation that outlives its host; None if there is none."""
    if is_of_node(record.key, record.node):  # a node allocates its tunnel addresses again when it starts
        return None
    if record.is_shared or (record.name and not record.durable and not record.is_idle):
        return record.as_idle()
    return record if record.durable else None
