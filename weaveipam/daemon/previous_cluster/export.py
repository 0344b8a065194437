"""
Saves the durable allocations of a previous cluster before the daemon stops using that cluster's store.

When a Kubernetes cluster is rebuilt, the daemon *sets aside* its old store and starts with an empty one (see
`set_aside.py`). The old pods are gone, but machines outside Kubernetes may still use their
addresses. So their allocations, and any sticky names, are first written to an *export*, which is a partial
backup in the format that `weaveipam backup restore` reads.
"""

from __future__ import annotations

import json
import time
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Any

from ring.ring import Peer, Ring
from weaveipam import __version__
from weaveipam.config.backup_format import FORMAT, VERSION
from weaveipam.config.config import Config
from weaveipam.config.pool_printer import pool_table
from weaveipam.core.protocol import keys
from weaveipam.core.protocol.codec import cluster_id
from weaveipam.core.protocol.records import Born, ConfigRecord, Leased, Owned, PendingGrant, Record
from weaveipam.core.protocol.values import (
    GUEST_LABEL,
    MANAGED_BY_SERVICES,
    NAME_CHARACTERS_MAX,
    STATEFUL_POD_LABEL,
    Allocation,
    Pool,
    by_ring,
)
from weaveipam.core.state.name_store import NameStore
from weaveipam.daemon.documents import allocation_document, time_text
from weaveipam.daemon.storage.identity import identity_record
from weaveipam.errors import StorageError
from weaveipam.system import files

PREFIX, SUFFIX = "previous-cluster-", ".json"
"""The export's file name consists of this prefix, the cluster ID, and this suffix."""
_RENAMED = "-previous"
"""The suffix that is appended to an exported pool's name if a different configured pool has the same name."""


def export_allocations(config: Config, records: Sequence[Record]) -> None:
    """
    Writes the export to the data directory, unless the store has no allocation that may still be in use.

    Raises:
        StorageError: the file cannot be written.
    """
    if (backup := build_backup(records, config.pools, int(time.time()))) is None:
        return
    path = config.data_dir / f"{PREFIX}{backup['cluster_id']}{SUFFIX}"
    try:
        files.replace(path, json.dumps(backup).encode() + b"\n", 0o600)
    except OSError as error:
        raise StorageError(
            f"cannot save the durable allocations of the previous cluster to {path} ({error.strerror}). "
            f"Make sure that {config.data_dir} is writable and has free space"
        ) from error


def build_backup(records: Sequence[Record], configured: Sequence[Pool], now_s: int) -> dict[str, Any] | None:
    """
    Returns the content of the export, or None if it would have no allocations.

    Args:
        records: All records in the store.
        configured: The pools of the new installation, which a restore must not change.
        now_s: The current Unix time in seconds.
    """
    # The genesis is the record of how the cluster was formed, including its initial pools.
    genesis = next((record.genesis for record in records if isinstance(record, Born)), None)
    if genesis is None:
        return None
    stored = (record.config.pools for record in records if isinstance(record, ConfigRecord))
    previous_pools = next(stored, genesis.pools)
    # Later entries are more reliable, so they replace earlier ones that have the same addresses.
    latest = {
        (item.network, item.client_addresses): (item, node) for item, node in _list_allocations(records)
    }
    survivors = [(durable, node) for item, node in latest.values() if (durable := _surviving_part(item))]
    if not survivors:
        return None
    names = {address.pool for allocation, _ in survivors for address in allocation.client_addresses}
    used_pools = [pool for pool in previous_pools if pool.name in names]
    needed_pools = (
        pool
        for pool in previous_pools
        if pool.name in names or any(_encloses(pool, item) for item in used_pools)
    )
    pools = (_fit_pool(pool, configured) for pool in needed_pools)
    return {
        "format": FORMAT,
        "version": VERSION,
        "created": time_text(now_s),
        "cluster_id": cluster_id(genesis).hex(),
        "release": __version__,
        "partial": True,
        "networks": sorted({allocation.network for allocation, _ in survivors}),
        "pools": [pool_table(pool) for pool in pools if pool is not None],
        "allocations": [_document(allocation, node) for allocation, node in survivors],
    }


def _list_allocations(records: Sequence[Record]) -> Iterator[tuple[Allocation, str]]:
    """
    Yields each allocation in the store, with the name of the node that holds it.

    Replicas of other nodes' allocations come first, then allocations that were being transferred to another
    node, and finally this daemon's own.
    """
    runs = by_ring((record.ring, record.run) for record in records if isinstance(record, Owned))
    rings = {ring: Ring.of(ring_runs) for ring, ring_runs in runs.items()}
    for replica in NameStore.restore(records).all():
        if replica.kept is not None:
            run = rings[replica.ring].at(replica.address.start) if replica.ring in rings else None
            yield replica.kept, replica.origin or (run.owner.name if run else "")
    for grant in (record for record in records if isinstance(record, PendingGrant)):
        yield from ((allocation, grant.receiver.name) for allocation in grant.allocations)
    identity = identity_record(records)
    name = "" if identity is None else identity.peer.name
    yield from ((record.allocation, name) for record in records if isinstance(record, Leased))


def _surviving_part(allocation: Allocation) -> Allocation | None:
    """
    Returns the allocation or sticky name that outlives the Kubernetes cluster, or None if there is none.

    The allocations of nodes, pods and Services end with their cluster.
    """
    belongs_to_kubernetes = (
        allocation.key.startswith((keys.NODE, keys.GATEWAY))
        or allocation.name.startswith(keys.CLAIM)
        or MANAGED_BY_SERVICES in allocation.labels
        or STATEFUL_POD_LABEL in dict(allocation.labels)
        or GUEST_LABEL in dict(allocation.labels)
    )
    if belongs_to_kubernetes or not allocation.client_addresses:
        return None
    if allocation.durable and not allocation.shared:
        return allocation
    return allocation.as_idle() if allocation.name and not allocation.cluster_wide else None


def _encloses(outer: Pool, inner: Pool) -> bool:
    """Returns whether the pool `inner` is nested in `outer`, and so cannot be created without it."""
    if not (outer.kind and inner.kind) or outer.network != inner.network:
        return False
    whole, part = outer.ranges[0], inner.ranges[0]
    return whole.family is part.family and whole.range.covers(part.range)


def _fit_pool(pool: Pool, configured: Sequence[Pool]) -> Pool | None:
    """Adapts a pool so that it can coexist with the configured pools. Returns None if they overlap it."""
    others = [part for other in configured if other.network == pool.network for part in other.ranges]
    if not pool.kind and any(
        part.family is other.family and part.range.start < other.range.stop
        for part in pool.ranges
        for other in others
        if other.range.start < part.range.stop
    ):
        return None
    if any(other.name == pool.name and other.ranges != pool.ranges for other in configured):
        # Make the renamed pool manual, so that new pods do not get addresses from the previous CIDR.
        name = pool.name[: NAME_CHARACTERS_MAX - len(_RENAMED)] + _RENAMED
        return replace(pool, name=name, manual=pool.manual or not pool.services)
    return pool


def _document(allocation: Allocation, node: str) -> dict[str, Any]:
    full = allocation_document(allocation, node=Peer(node, 0) if node else None)
    fields = ("key", "network", "name", "cluster_key", "durable", "labels", "ttl", "node")
    addresses = [{"range": address["range"], "pool": address["pool"]} for address in full["addresses"]]
    return {
        **{name: value for name, value in full.items() if name in fields and value},
        "addresses": addresses,
    }
