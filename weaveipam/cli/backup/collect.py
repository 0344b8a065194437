"""
Collects the contents of a backup from a running cluster.

Allocations are normally listed by the members that have them. The electors (voting members) also store
replicas of durable allocations, which can stand in for a member that is unreachable.
"""

from __future__ import annotations

from collections.abc import Sequence
from datetime import UTC, datetime
from itertools import filterfalse, groupby
from operator import attrgetter
from typing import TYPE_CHECKING

from weaveipam import __version__
from weaveipam.cli.backup.file import Backup
from weaveipam.cli.common import Failure, ask
from weaveipam.cli.memory_budget import MemoryBudget
from weaveipam.cli.records.listing import LIST_WAIT_S, AllocationIndex, stream_records
from weaveipam.client import api
from weaveipam.client.silent_members import advice_for, names_of
from weaveipam.core.protocol.keys import is_node_key
from weaveipam.integrations.migration.allocation_records import AllocationRecord, read_records

if TYPE_CHECKING:
    from weaveipam.client import responses

REPLICAS_WAIT_S = 120.0
"""How many seconds the daemon may take to read all replicas of one member."""
RECORD_BYTES = 2_000
"""The memory that a backup needs for each allocation."""
_KEY = attrgetter("network", "key")


def collect_backup(cluster_id: str, *, from_replicas: bool) -> Backup:
    """
    Reads the networks, pools, durable allocations and sticky names of the whole cluster.

    With `from_replicas`, the allocations of unreachable members are read from the electors' replicas.

    Raises:
        Failure: a member did not respond or, with `from_replicas`, too few electors responded.
    """
    created = f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%SZ}"
    # Members are listed one after another, so a single pass can miss an allocation that moves from one member
    # to another.
    budget = MemoryBudget()
    first, _ = _list_durable((), budget, from_replicas=from_replicas)
    second, unreachable = _list_durable(first, budget, from_replicas=from_replicas)
    live = merge_passes(first, second)
    replicas = [record for node in unreachable for record in _list_replicas(node)]
    pools = [pool["definition"] for pool in ask(api.POOLS)]
    networks = [network["name"] for network in ask(api.NETWORKS)]
    names = {pool["name"] for pool in pools}
    records = [
        record
        for record in (merge_passes(replicas, live) if replicas else live)
        if all(address.pool in names for address in record.addresses)  # otherwise it was released since
    ]
    return Backup(created, cluster_id, __version__, networks, pools, records, unreachable)


def merge_passes(
    first: Sequence[AllocationRecord], second: Sequence[AllocationRecord]
) -> list[AllocationRecord]:
    """
    Merges two consecutive listings of the cluster's allocations, and sorts the result by key.

    The second listing is newer, so a record from the first is included only if the second has no record with
    the same key or addresses.
    """
    # Usually nothing has changed, and the index, which needs more memory than the records, is unnecessary.
    missed = list(filterfalse(set(second).__contains__, first))
    if missed:
        index = AllocationIndex(second)
        missed = [it for it in missed if not index.of_addresses(it) and not index.of_key(it, it.node)]
    merged: list[AllocationRecord] = []
    for _, same_key in groupby(sorted((*missed, *second), key=_KEY), key=_KEY):
        unique = {("" if record.unique_name else record.node, record.ranges): record for record in same_key}
        merged += sorted(unique.values(), key=attrgetter("node"))
    return merged


def _list_durable(
    earlier: Sequence[AllocationRecord], budget: MemoryBudget, *, from_replicas: bool
) -> tuple[list[AllocationRecord], list[str]]:
    """
    Returns the records that belong in a backup, and the names of the members that did not respond.

    A record that equals one in `earlier` is returned as that object, which saves memory.
    """
    known = {record: record for record in earlier}
    unanswered: list[responses.SilentMember] = []
    stored = filter(None, map(_record_to_store, stream_records(unanswered)))
    fitting = budget.limit(stored, RECORD_BYTES, "the backup", "allocations")
    records = [known.get(record, record) for record in fitting]
    if unanswered and not from_replicas:
        raise Failure(
            f"the backup would be incomplete, because these members did not respond: {names_of(unanswered)}",
            "nothing was written. To take their allocations from the electors' replicas, add --from-replicas",
            f"otherwise, {advice_for(unanswered)}",
        )
    return records, sorted({member["name"] for member in unanswered})


def _list_replicas(node: str) -> list[AllocationRecord]:
    """Returns the allocations of an unreachable node, as recorded in the electors' replicas."""
    return read_records(ask(api.replicas(node, LIST_WAIT_S).allowing(REPLICAS_WAIT_S)))


def _record_to_store(record: AllocationRecord) -> AllocationRecord | None:
    """
    Returns what a backup should store for an allocation, or None if it should store nothing.

    A backup contains durable allocations and sticky names. A sticky name is a name that keeps its addresses
    after its key has been released.
    """
    if is_node_key(record.key, record.node):  # a node allocates its tunnel addresses again when it starts
        return None
    # If the key that currently uses a sticky name is not durable, or several keys share the name, store only
    # the name and its addresses, as if those keys had been released.
    if record.is_shared or (record.name and not record.durable and not record.is_idle):
        return record.as_idle()
    return record if record.durable else None
